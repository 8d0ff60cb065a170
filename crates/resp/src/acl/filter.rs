//! Enforces the command rules of a user that ACL SETUSER has made, in addition to its grants.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::DenialReason;
use kvorum_core::{Action, Identity, Op};

use super::rules::Rules;
use crate::call::Call;
use crate::error::ErrorReply;
use crate::introspection::every_command;
use crate::principal::Principal;
use crate::table::Command;

/// What the ACL rules of a user forbid, whatever its grants allow.
#[derive(Default)]
pub(crate) struct CommandFilter {
    has_rules: bool,
    denied: BTreeSet<&'static str>,
    /// Those of them that a script can call, separated by spaces.
    denied_in_scripts: Bytes,
    /// For each set of rules without `&*`, its channel prefixes.
    channels: Vec<BTreeSet<String>>,
}

impl CommandFilter {
    /// The filter of a user. It is empty unless one of its roles stores rules.
    pub(crate) fn of(identity: &Identity) -> CommandFilter {
        let grants = identity.permissions().into_iter().flat_map(|all| all.grants());
        let mut all: Vec<Rules> = grants.filter_map(Rules::stored_in).collect();
        if all.is_empty() {
            return CommandFilter::default();
        }
        let is_denied = |command: &&Command| !all.iter().all(|rules| rules.allow(command));
        let denied: Vec<&Command> = every_command().filter(is_denied).collect();
        let in_scripts = denied.iter().filter_map(|command| {
            let inquiry =
                kvorum_commands::INQUIRIES.contains(&command.name).then_some(command.name);
            command.spec.map(|spec| spec.name).or(inquiry)
        });
        all.retain(|rules| !rules.channels.contains(""));
        CommandFilter {
            has_rules: true,
            denied: denied.iter().map(|command| command.name).collect(),
            denied_in_scripts: Vec::from_iter(in_scripts).join(" ").into(),
            channels: all.into_iter().map(|rules| rules.channels).collect(),
        }
    }

    pub(crate) fn denies(&self, command: &str) -> bool {
        self.denied.contains(command)
    }

    /// Whether the user has ACL rules.
    pub(crate) const fn has_rules(&self) -> bool {
        self.has_rules
    }

    /// Sends the denied commands along with the scripts of an admitted operation.
    pub(crate) fn attach(&self, op: &mut Op) {
        let Op::Txn(txn) = op else { return };
        if self.denied_in_scripts.is_empty() {
            return;
        }
        for step in &mut txn.then {
            if let Action::Command(command) = &mut step.action
                && command.is_script()
                && let Some(access) = &mut Arc::make_mut(command).access
            {
                Arc::make_mut(access).denied_commands = self.denied_in_scripts.clone();
            }
        }
    }

    /// Redis allows PSUBSCRIBE only with the very patterns of the rules.
    fn allows_pattern(&self, pattern: &[u8]) -> bool {
        let prefix = pattern.strip_suffix(b"*").and_then(|prefix| str::from_utf8(prefix).ok());
        self.channels.iter().all(|prefixes| prefix.is_some_and(|own| prefixes.contains(own)))
    }
}

/// Refuses a command that the user's rules forbid.
pub(crate) fn check(call: &mut Call<'_, '_>) -> Result<(), ErrorReply> {
    call.calls.principal.recorder.in_transaction = call.client.transaction.is_some();
    let principal = &*call.calls.principal;
    check_name(principal, call.command.name)?;
    let patterns = if call.command.name == "psubscribe" { call.args_from(1) } else { &[] };
    let Some(pattern) =
        patterns.iter().find(|one| !principal.filter.allows_pattern(one.as_slice()))
    else {
        return Ok(());
    };
    principal.refuse(DenialReason::Channel, &pattern.text(), "the ACL rules forbid a pattern");
    Err(no_permission("access one of the channels used as arguments"))
}

/// Refuses a command by its name alone.
pub(crate) fn check_name(principal: &Principal, name: &str) -> Result<(), ErrorReply> {
    if !principal.filter.denied.contains(name) {
        return Ok(());
    }
    principal.refuse(DenialReason::Command, name, &format!("the ACL rules forbid {name}"));
    Err(no_permission(&format!("run the '{name}' command")))
}

fn no_permission(action: &str) -> ErrorReply {
    let text = format!("this user has no permissions to {action}; nothing was executed");
    ErrorReply::new("NOPERM", text)
}
