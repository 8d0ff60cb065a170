//! AUTH and HELLO: authentication and protocol negotiation.
//!
//! A password may be a token. Both are verified off the shard thread; later commands wait for the result.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use kvorum_auth::{Authenticator, HeldToken, Login, UnverifiedPassword};
use kvorum_core::{Error, Outcome, Reply};
use kvorum_node::NodeView;

use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::client::Client;
use crate::connection::{REDIS_VERSION, valid_name};
use crate::encoder::{Encoder, Version};
use crate::error::ErrorReply;
use crate::principal::Principal;
use crate::queue::{Calls, Finish, Job};
use crate::role::Role;
use crate::server::Server;

/// The user of logins that name none.
const DEFAULT_USER: &str = "default";

/// The presented credentials.
struct LoginArgs {
    /// `user` or `user@keyspace`.
    login: String,
    password: Vec<u8>,
}

/// The kind of reply to a login.
enum Answer {
    /// `AUTH`: OK.
    Ok,
    /// `HELLO`: a greeting, in this version.
    Greeting { version: Option<Version>, name: Option<Arg> },
}

/// `AUTH [user[@keyspace]] password`
pub(crate) fn auth(call: &mut Call<'_, '_>) -> Handled {
    let required = call.calls.principal.authenticator.is_required();
    let shown = match call.args_from(1) {
        [_] if !required => {
            return Err(ErrorReply::err(
                "AUTH <password> called without any password configured for the default user. Are \
                 you sure your configuration is correct?",
            ));
        }
        [password] => LoginArgs::new(&Arg::copy(DEFAULT_USER.as_bytes()), password),
        [login, password] => LoginArgs::new(login, password),
        _ => return Err(ErrorReply::syntax()),
    };
    log_in(call, shown, Answer::Ok)
}

/// `HELLO [version [AUTH user password] [SETNAME name]]`
pub(crate) fn hello(call: &mut Call<'_, '_>) -> Handled {
    let version = match call.args.get(1).map(Arg::integer) {
        None => None,
        Some(Some(2)) => Some(Version::Resp2),
        Some(Some(3)) => Some(Version::Resp3),
        Some(Some(_)) => {
            let text = "unsupported protocol version";
            return Err(ErrorReply { code: "NOPROTO", text: text.into() });
        }
        Some(None) => {
            return Err(ErrorReply::err("Protocol version is not an integer or out of range"));
        }
    };
    let mut name = None;
    let mut login = None;
    let mut at = 2;
    while let Some(word) = call.args.get(at) {
        match call.args_from(at + 1) {
            [user, password, ..] if word.is("AUTH") => {
                login = Some(LoginArgs::new(user, password));
                at += 3;
            }
            [given, ..] if word.is("SETNAME") => {
                name = Some(valid_name(given.clone())?);
                at += 2;
            }
            _ => {
                let word = word.text();
                return Err(ErrorReply::err(format!("Syntax error in HELLO option '{word}'")));
            }
        }
    }
    let answer = Answer::Greeting { version, name };
    match login {
        Some(shown) => log_in(call, shown, answer),
        None if call.calls.principal.is_unauthenticated() => {
            if let Some(suspension) = call.calls.principal.suspension() {
                return Err(suspension.into());
            }
            let text = "HELLO must be called with the client already authenticated, otherwise the \
                        HELLO <proto> AUTH <user> <pass> option can be used to authenticate the \
                        client and select the RESP protocol version at the same time";
            Err(ErrorReply { code: "NOAUTH", text: text.into() })
        }
        None => {
            answer.say(call.reply, call.client, call.server, call.calls.node());
            Ok(Step::Replied)
        }
    }
}

impl LoginArgs {
    fn new(login: &Arg, password: &Arg) -> LoginArgs {
        LoginArgs { login: login.text(), password: password.as_slice().to_owned() }
    }

    /// The user and the keyspace. This needs the users, because a name may itself contain an `@`,
    /// as e-mail addresses do.
    fn split(&self, authenticator: &Authenticator) -> (String, Option<String>) {
        let is_user = authenticator.policy().user(&self.login).is_some();
        match self.login.rsplit_once('@').filter(|_| !is_user) {
            Some((user, keyspace)) => (user.to_owned(), Some(keyspace.to_owned())),
            None => (self.login.clone(), None),
        }
    }
}

fn log_in(call: &mut Call<'_, '_>, args: LoginArgs, answer: Answer) -> Handled {
    let principal = &mut *call.calls.principal;
    let authenticator = principal.authenticator.clone();
    let from = principal.address();
    // Before the password is checked: who is removed meanwhile does not stay.
    let generation = authenticator.generation();
    if authenticator.is_required() && authenticator.suspension().is_some() {
        let verification = verify_after_suspension(authenticator, args, from);
        return Ok(offload(principal, verification, generation, answer));
    }
    let (user, keyspace) = args.split(&authenticator);
    let names = Names { whole: args.login, user: user.clone() };
    let cached = if authenticator.is_required() {
        authenticator.cached_password(user, args.password, Some(from))
    } else if user == DEFAULT_USER {
        // Without users the default one may give any password.
        Ok(authenticator.unauthenticated())
    } else {
        return Err(wrong_password());
    };
    match cached {
        Ok(login) => {
            select(keyspace.as_deref(), call.client, call.calls.node())?;
            call.calls
                .principal
                .enter(login, generation)
                .map_err(|full| ErrorReply::from(&full))?;

            answer.say(call.reply, call.client, call.server, call.calls.node());
            Ok(Step::Replied)
        }
        Err(unverified) => {
            let verification = verify(authenticator, *unverified, names, keyspace);
            Ok(offload(principal, verification, generation, answer))
        }
    }
}

/// Runs a verification off the shard thread, and holds up later commands until it ends.
fn offload(
    principal: &mut Principal,
    verification: impl Future<Output = Outcome<Option<Verified>>> + Send + 'static,
    generation: u64,
    answer: Answer,
) -> Step {
    let found = Arc::new(OnceLock::new());
    let place = Arc::clone(&found);
    principal.offloaded_task = Some(Box::pin(async move {
        // Nobody else fills the place.
        let _ = place.set(verification.await);
    }));
    Step::Barrier(Box::new(PendingLogin { found, generation, answer }))
}

/// The readings of a login as a user's name.
struct Names {
    whole: String,
    /// Without what may be a keyspace.
    user: String,
}

async fn verify(
    authenticator: Authenticator,
    unverified: UnverifiedPassword,
    Names { whole, user }: Names,
    keyspace: Option<String>,
) -> Outcome<Option<Verified>> {
    // A provider's user is not among the cluster's, so only its token shows that an `@` is part of its name.
    let is_named = |name: &str| user == DEFAULT_USER || name == user || name == whole;
    let found = authenticator.verify_password_or_token(unverified, is_named).await?;
    Ok(found.map(|(login, token)| {
        let keyspace = keyspace.filter(|_| login.identity.user() != Some(&whole));
        Verified { login, token, keyspace }
    }))
}

async fn verify_after_suspension(
    authenticator: Authenticator,
    args: LoginArgs,
    from: IpAddr,
) -> Outcome<Option<Verified>> {
    authenticator.await_users().await?;
    let (user, keyspace) = args.split(&authenticator);
    let names = Names { whole: args.login, user: user.clone() };
    match authenticator.cached_password(user, args.password, Some(from)) {
        Ok(login) => Ok(Some(Verified { login, token: None, keyspace })),
        Err(unverified) => verify(authenticator, *unverified, names, keyspace).await,
    }
}

/// Selects the keyspace that a login names.
fn select(
    keyspace: Option<&str>,
    client: &mut Client,
    node: &dyn NodeView,
) -> Result<(), ErrorReply> {
    keyspace.map_or(Ok(()), |name| client.select_named(name, node))
}

fn wrong_password() -> ErrorReply {
    let text = "invalid username-password pair or user is disabled.";
    ErrorReply { code: "WRONGPASS", text: text.into() }
}

/// A login whose password was right.
#[derive(Clone)]
struct Verified {
    login: Login,
    /// Set if the password was a token.
    token: Option<HeldToken>,
    keyspace: Option<String>,
}

/// A login whose password is being checked.
struct PendingLogin {
    found: Arc<OnceLock<Outcome<Option<Verified>>>>,
    /// That of the policy when the check began.
    generation: u64,
    answer: Answer,
}

impl Job for PendingLogin {
    /// It makes no calls.
    fn answer(&mut self, _: u32, _: Outcome<Reply>, _: &mut Calls<'_, '_>) -> bool {
        true
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        let Verified { login, token, keyspace } = match self.found.get() {
            Some(Ok(Some(verified))) => verified.clone(),
            Some(Err(error)) => {
                // The rest of a pipeline must not run as the previous user when logins resume.
                let had_login =
                    finish.principal.welcomed || finish.principal.suspension().is_some();
                finish.must_close = had_login && matches!(error, Error::NotServing(_));
                return Err(ErrorReply::from(error));
            }
            Some(Ok(None)) | None => return Err(wrong_password()),
        };
        select(keyspace.as_deref(), finish.client, finish.node)?;
        finish.principal.enter(login, self.generation).map_err(|full| ErrorReply::from(&full))?;
        finish.principal.hold(token);

        self.answer.say(finish.out, finish.client, finish.server, finish.node);
        Ok(())
    }
}

impl Answer {
    fn say(self, out: &mut Encoder, client: &Client, server: &Server, node: &dyn NodeView) {
        let Answer::Greeting { version, name } = self else { return out.simple("OK") };
        if let Some(version) = version {
            out.version = version;
        }
        let number = out.version.number();
        client.entry.edit(|profile| {
            profile.protocol = number;
            if let Some(name) = name {
                profile.name = name;
            }
        });
        greet(out, client.entry.id, server.mode_name(), &Role::of(server, client.keyspace, node));
    }
}

fn greet(reply: &mut Encoder, id: u64, mode: &str, role: &Role) {
    reply.map(7);
    reply.bulk(b"server");
    reply.bulk(b"redis");
    reply.bulk(b"version");
    reply.bulk(REDIS_VERSION.as_bytes());
    reply.bulk(b"proto");
    reply.integer(reply.version.number());
    reply.bulk(b"id");
    reply.count(id);
    reply.bulk(b"mode");
    reply.bulk(mode.as_bytes());
    reply.bulk(b"role");
    reply.bulk(if role.is_replica() { b"replica" } else { b"master" });
    reply.bulk(b"modules");
    reply.array(0);
}
