//! Redis's ACL rules on keys, channels and commands, and their canonical text.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use kvorum_auth::RoleGrant;
use kvorum_core::{Grant, Verbs, glob, limits};

use super::CATEGORIES;
use crate::error::ErrorReply;
use crate::introspection::{categories, every_command};
use crate::table::Command;

/// The most key and channel patterns of a user.
const MAX_PATTERNS: usize = 256;
/// Characters of a rule that its error repeats.
const EXCERPT: usize = 128;

/// The permissions of a Redis user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rules {
    /// Key prefixes, each with `READ`, `WRITE` or both.
    pub(super) keys: BTreeMap<String, Verbs>,
    /// Channel prefixes.
    pub(super) channels: BTreeSet<String>,
    /// In order: the last one that applies to a command decides.
    commands: Vec<CommandRule>,
}

/// `+name` or `-name`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CommandRule {
    pub(super) allows: bool,
    /// A command, `command|subcommand` or `@category`, in lower case.
    pub(super) name: String,
}

/// A rule that is invalid, or that kvorum cannot express.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Error in ACL SETUSER modifier '{rule:.EXCERPT$}': {why}")]
pub(super) struct Refusal {
    rule: String,
    why: String,
}

impl Refusal {
    pub(super) fn new(rule: impl fmt::Display, why: impl Into<String>) -> Refusal {
        Refusal { rule: rule.to_string(), why: why.into() }
    }
}

impl From<Refusal> for ErrorReply {
    fn from(refusal: Refusal) -> ErrorReply {
        ErrorReply::err(format!("{refusal}; nothing was executed"))
    }
}

impl Rules {
    /// The rules that a grant stores, if it is one on [`RoleGrant::ACL_RULES`]. Unreadable rules allow nothing.
    pub(super) fn stored_in(grant: &Grant) -> Option<Rules> {
        if &*grant.keyspaces != RoleGrant::ACL_RULES {
            return None;
        }
        let mut rules = Rules::default();
        let text = String::from_utf8_lossy(&grant.prefix);
        let read = text.split(' ').try_for_each(|rule| rules.apply(rule));
        Some(if read.is_ok() { rules } else { Rules::default() })
    }

    /// Applies one rule.
    pub(super) fn apply(&mut self, rule: &str) -> Result<(), Refusal> {
        let applied = match &*rule.to_ascii_lowercase() {
            "allkeys" => self.add_keys("~*"),
            "allchannels" => self.add_channels("*"),
            "allcommands" => self.add_command(true, "@all"),
            "nocommands" => self.add_command(false, "@all"),
            "resetkeys" => {
                self.keys.clear();
                Ok(())
            }
            "resetchannels" => {
                self.channels.clear();
                Ok(())
            }
            lower => match (lower.split_at_checked(1), rule.get(1..)) {
                (Some(("~" | "%", _)), _) => self.add_keys(rule),
                (Some(("&", _)), Some(pattern)) => self.add_channels(pattern),
                (Some((sign @ ("+" | "-"), name)), _) => self.add_command(sign == "+", name),
                (Some(("(", _)), _) => Err("selectors are not supported".to_owned()),
                _ => Err("Syntax error".to_owned()),
            },
        };
        applied.map_err(|why| Refusal::new(rule, why))?;
        if self.keys.len() + self.channels.len() > MAX_PATTERNS {
            return Err(Refusal::new(rule, format!("a user has at most {MAX_PATTERNS} patterns")));
        }
        Ok(())
    }

    /// The rule that decides about a command, if one applies.
    pub(super) fn deciding(&self, command: &Command) -> Option<&CommandRule> {
        self.commands.iter().rfind(|rule| rule.applies_to(command))
    }

    /// Whether the user may run a command, given the right keys and channels.
    pub(super) fn allow(&self, command: &Command) -> bool {
        self.deciding(command).is_some_and(|rule| rule.allows)
    }

    pub(super) fn keys_text(&self) -> String {
        let patterns = self.keys.iter().map(|(prefix, verbs)| key_rule(prefix, *verbs));
        Vec::from_iter(patterns).join(" ")
    }

    pub(super) fn channels_text(&self) -> String {
        Vec::from_iter(self.channels.iter().map(|prefix| format!("&{prefix}*"))).join(" ")
    }

    pub(super) fn commands_text(&self) -> String {
        let has_base = self.commands.first().is_some_and(|rule| rule.name == "@all");
        let base = (!has_base).then(|| "-@all".to_owned());
        let rules = self.commands.iter().map(CommandRule::to_string);
        Vec::from_iter(base.into_iter().chain(rules)).join(" ")
    }

    fn add_keys(&mut self, rule: &str) -> Result<(), String> {
        let (flags, pattern) = rule.split_once('~').ok_or("Syntax error")?;
        let verbs = match &*flags.to_ascii_uppercase() {
            "" | "%RW" | "%WR" => Verbs::READ | Verbs::WRITE,
            "%R" => Verbs::READ,
            "%W" => Verbs::WRITE,
            _ => return Err("Syntax error".to_owned()),
        };
        *self.keys.entry(prefix_of(pattern)?).or_default() |= verbs;
        Ok(())
    }

    fn add_channels(&mut self, pattern: &str) -> Result<(), String> {
        self.channels.insert(prefix_of(pattern)?);
        Ok(())
    }

    fn add_command(&mut self, allows: bool, name: &str) -> Result<(), String> {
        let exists = match name.strip_prefix('@') {
            Some(category) => category == "all" || CATEGORIES.contains(&category),
            None => every_command().any(|command| command.name == name),
        };
        if !exists {
            return Err("Unknown command or category name in ACL".to_owned());
        }
        // The rules that this one overrides are dropped, which bounds the list.
        self.commands.retain(|earlier| name != "@all" && earlier.name != name);
        if allows || name != "@all" {
            self.commands.push(CommandRule { allows, name: name.to_owned() });
        }
        Ok(())
    }
}

impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [self.keys_text(), self.channels_text(), self.commands_text()];
        f.write_str(&Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" "))
    }
}

impl CommandRule {
    fn applies_to(&self, command: &Command) -> bool {
        if self.name.starts_with('@') {
            return self.name == "@all" || categories(command).any(|name| name == self.name);
        }
        let parent = command.name.split_once('|').map(|(parent, _)| parent);
        command.name == self.name || parent == Some(&self.name)
    }
}

impl fmt::Display for CommandRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.allows { '+' } else { '-' }, self.name)
    }
}

/// The rule for a key prefix.
pub(super) fn key_rule(prefix: &str, verbs: Verbs) -> String {
    let flags = match verbs {
        Verbs::READ => "%R",
        Verbs::WRITE => "%W",
        _ => "",
    };
    format!("{flags}~{prefix}*")
}

/// The prefix that a pattern stands for.
fn prefix_of(pattern: &str) -> Result<String, String> {
    if pattern.contains(|one: char| one.is_whitespace() || one.is_control()) {
        return Err("a pattern cannot contain spaces or control characters".to_owned());
    }
    let is_literal = |text: &&str| glob::literal_prefix(text.as_bytes()).len() == text.len();
    let prefix = pattern.strip_suffix('*').filter(is_literal).ok_or(
        "permissions are granted by prefix, so a pattern must end in * and contain no other *, ?, \
         [ or \\",
    )?;
    if prefix.len() > limits::MAX_KEY {
        return Err(format!("a prefix has at most {} bytes", limits::MAX_KEY));
    }
    Ok(prefix.to_owned())
}
