//! The arguments of ACL SETUSER, and their effect on a user and on the role that stores its rules.

use std::fmt;

use kvorum_auth::password::Hash;
use kvorum_auth::{Authenticator, Author, EditError, Editor, Policy};

use super::manage::failure;
use super::rules::{Refusal, Rules};
use super::{acl_role, grants, is_unedited, stored_rules};
use crate::arg::Arg;
use crate::error::ErrorReply;

/// The most rules in one command.
const MAX_RULES: usize = 512;
/// The most rules with a password in one command; each is hashed.
const MAX_PASSWORD_RULES: usize = 4;

/// A parsed command. `Display` shows it without passwords.
#[derive(Default)]
pub(super) struct Request {
    user: String,
    enabled: Option<bool>,
    /// `reset`: the user loses its roles before `permissions` apply.
    resets: bool,
    /// The user loses its password before `passwords` apply.
    resets_password: bool,
    passwords: Vec<PasswordRule>,
    /// The rules on keys, channels and commands.
    permissions: Vec<String>,
}

/// `>password` or `<password`.
struct PasswordRule {
    adds: bool,
    password: String,
}

impl Request {
    pub(super) fn parse(user: &[u8], rules: &[Arg]) -> Result<Request, ErrorReply> {
        if rules.len() > MAX_RULES {
            let text = format!("ACL SETUSER takes at most {MAX_RULES} rules; nothing was executed");
            return Err(ErrorReply::err(text));
        }
        let user = String::from_utf8_lossy(user).into_owned();
        let mut request = Request { user, ..Request::default() };
        for rule in rules {
            let text = str::from_utf8(rule.as_slice())
                .map_err(|_| Refusal::new(redacted(&rule.text()), "it is not valid UTF-8"))?;
            request.add(text)?;
        }
        Ok(request)
    }

    fn add(&mut self, rule: &str) -> Result<(), Refusal> {
        let refuse = |why: &str| Err(Refusal::new(redacted(rule), why));
        match (&*rule.to_ascii_lowercase(), rule.split_at_checked(1)) {
            // There are no selectors, and no payloads to sanitize.
            ("" | "clearselectors" | "sanitize-payload" | "skip-sanitize-payload", _) => {}
            (word @ ("on" | "off"), _) => self.enabled = Some(word == "on"),
            ("reset", _) => {
                let user = std::mem::take(&mut self.user);
                let enabled = Some(false);
                *self = Request { user, enabled, resets: true, ..Request::default() };
                self.resets_password = true;
            }
            ("resetpass", _) => {
                self.resets_password = true;
                self.passwords.clear();
            }
            ("nopass", _) => return refuse("no user can log in without a credential"),
            (_, Some(("#" | "!", _))) => {
                return refuse("passwords are stored as argon2id, not SHA-256; use >password");
            }
            (_, Some((sign @ (">" | "<"), password))) => {
                if self.passwords.len() == MAX_PASSWORD_RULES {
                    return refuse(&format!(
                        "a command has at most {MAX_PASSWORD_RULES} passwords"
                    ));
                }
                let password = password.to_owned();
                self.passwords.push(PasswordRule { adds: sign == ">", password });
            }
            _ => {
                Rules::default().apply(rule)?;
                self.permissions.push(rule.to_owned());
            }
        }
        Ok(())
    }

    const fn changes_password(&self) -> bool {
        self.resets_password || !self.passwords.is_empty()
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = [
            (self.resets, "reset"),
            (self.enabled == Some(true), "on"),
            (self.enabled == Some(false), "off"),
            (self.resets_password, "resetpass"),
        ];
        let words = words.into_iter().filter_map(|(is_set, word)| is_set.then_some(word));
        let passwords = self.passwords.iter().map(|rule| if rule.adds { ">..." } else { "<..." });
        let permissions = self.permissions.iter().map(String::as_str);
        write!(f, "ACL SETUSER {}", self.user)?;
        words.chain(passwords).chain(permissions).try_for_each(|word| write!(f, " {word}"))
    }
}

/// A request whose passwords are verified and hashed, so that it can be applied at once.
pub(super) struct Update {
    request: Request,
    /// The hashes that the passwords were compared with.
    before: Vec<Hash>,
    /// The hashes afterwards, if the request changes the passwords; the newer one first.
    after: Vec<Hash>,
}

/// One of a user's passwords, while the rules are applied.
#[derive(PartialEq)]
enum Password<'a> {
    Stored(&'a Hash),
    New(&'a str),
}

impl Update {
    pub(super) async fn prepare(
        request: Request,
        authenticator: &Authenticator,
        author: &Author,
    ) -> Result<Update, ErrorReply> {
        let mut before = Vec::new();
        if !request.resets_password && !request.passwords.is_empty() {
            authenticator.read_users().await?;
            before = passwords_of(&authenticator.policy(), &request.user);
        }
        let mut passwords = Vec::from_iter(before.iter().map(Password::Stored));
        for PasswordRule { adds, password } in &request.passwords {
            let mut named = Password::New(password);
            for hash in &before {
                if authenticator.verify(hash.clone(), password.clone()).await.map_err(failure)? {
                    named = Password::Stored(hash);
                }
            }
            match (adds, passwords.contains(&named)) {
                (true, true) => {}
                (true, false) => passwords.insert(0, named),
                (false, true) => passwords.retain(|one| *one != named),
                (false, false) => {
                    return Err(Refusal::new("<...", "the user does not have this password").into());
                }
            }
        }
        let is_own = author.identity.user() == Some(request.user.as_str());
        if passwords.is_empty() && is_own && request.changes_password() {
            let rule = if request.passwords.is_empty() { "resetpass" } else { "<..." };
            let why = "you cannot remove your own password without setting another";
            return Err(Refusal::new(rule, why).into());
        }
        if passwords.len() > 2 {
            let why = "a user has at most two passwords; remove one with <password";
            return Err(Refusal::new(">...", why).into());
        }
        let mut after = Vec::new();
        for password in passwords {
            after.push(match password {
                Password::Stored(hash) => hash.clone(),
                Password::New(text) => {
                    authenticator.hash(text.to_owned()).await.map_err(failure)?
                }
            });
        }
        Ok(Update { request, before, after })
    }

    pub(super) fn apply(&self, editor: &mut Editor, now_ms: i64) -> Result<(), EditError> {
        let Update { request, before, after } = self;
        let name = &request.user;
        let policy = editor.policy()?;
        if policy.user(name).is_none() {
            editor.add_user(name, None, &[])?;
            editor.set_created(name, now_ms)?;
            editor.set_disabled(name, true)?;
        }
        if let Some(enabled) = request.enabled {
            editor.set_disabled(name, !enabled)?;
        }
        if request.changes_password() {
            if !request.resets_password && passwords_of(&policy, name) != *before {
                let text = format!("the password of {name} was changed concurrently");
                return Err(EditError::Refused(text));
            }
            editor.set_passwords(name, after)?;
        }
        if request.resets || !request.permissions.is_empty() {
            self.set_permissions(editor, &policy)?;
        }
        Ok(())
    }

    fn set_permissions(&self, editor: &mut Editor, policy: &Policy) -> Result<(), EditError> {
        let Request { user, resets, permissions, .. } = &self.request;
        let refused = |refusal: Refusal| EditError::Refused(refusal.to_string());
        let first = permissions.first().map_or("reset", String::as_str);
        let role = acl_role(user);
        let stored = stored_rules(policy, &role);
        let exists = policy.role(&role).is_some();
        if exists && stored.is_none() {
            let why = format!("the role {role} exists, and was not made by ACL SETUSER");
            return Err(refused(Refusal::new(first, why)));
        }
        let roles = policy.user(user).filter(|_| !resets).map_or(&[][..], |user| &user.roles);
        // A rule could not take away what another role grants.
        if let Some(other) = roles.iter().find(|other| **other != role) {
            let why = format!(
                "{user} has the role {other}, which rules cannot change; begin with reset to \
                 replace its roles"
            );
            return Err(refused(Refusal::new(first, why)));
        }
        let stored = stored.filter(|_| roles.contains(&role));
        // The rules would bring back a grant that was revoked.
        if stored.as_ref().is_some_and(|rules| !is_unedited(policy, &role, rules)) {
            let why = format!("the grants of the role {role} were edited; begin with reset");
            return Err(refused(Refusal::new(first, why)));
        }
        let sharer = policy.users().find(|(name, one)| name != user && one.roles.contains(&role));
        let mut rules = stored.unwrap_or_default();
        permissions.iter().try_for_each(|rule| rules.apply(rule)).map_err(refused)?;
        // Even a grant without verbs lets its user list the nodes.
        if rules == Rules::default() {
            editor.set_roles(user, &[])?;
            return if exists && sharer.is_none() { editor.remove_role(&role) } else { Ok(()) };
        }
        if let Some((other, _)) = sharer {
            let why = format!("it would also change {other}, who has the role {role}");
            return Err(refused(Refusal::new(first, why)));
        }
        let grants = grants::of(&rules).map_err(refused)?;
        if exists {
            editor.set_grants(&role, &grants)?;
        } else {
            editor.add_role(&role, &grants)?;
        }
        editor.set_roles(user, &[role])
    }
}

fn passwords_of(policy: &Policy, user: &str) -> Vec<Hash> {
    policy.user(user).map(|user| user.passwords.clone()).unwrap_or_default()
}

/// A rule without its password or hash.
fn redacted(rule: &str) -> String {
    match rule.split_at_checked(1) {
        Some((sign @ (">" | "<" | "#" | "!"), _)) => format!("{sign}..."),
        _ => rule.to_owned(),
    }
}
