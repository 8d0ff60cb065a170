//! Forwards calls of scripts and functions without their source.
//!
//! The first attempt of a request leaves long sources out. A receiver that lacks one redirects the
//! request to itself, and remembers the source that the next attempt carries. So the sender keeps no
//! state, and a restart or a new leader costs one round trip for each script.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::{Action, Command, Op, Step};

/// Stands for a source that was left out. It is not valid Lua, so no client can run it.
const OMITTED: Bytes = Bytes::from_static(b"\0");
/// A shorter source costs less to send than to leave out.
const MIN_OMITTED_BYTES: usize = 512;
/// When the remembered sources exceed this, all are forgotten.
const MAX_BYTES: usize = 8 << 20;

/// The SHA-1 of a source in hex, with which the first argument of a call begins.
type Sha = [u8; 40];

/// The sources that peers have sent.
#[derive(Debug, Default)]
pub(super) struct Sources {
    by_sha: BTreeMap<Sha, Bytes>,
    bytes: usize,
}

/// A copy of an operation without its long sources, if it has any.
pub(super) fn without_sources(op: &Op) -> Option<Op> {
    let is_long = |source: &Bytes| source.len() >= MIN_OMITTED_BYTES;
    let mut op = calls(op).any(|(_, source)| is_long(source)).then(|| op.clone())?;
    replace_sources(&mut op, |_, source| is_long(source).then_some(OMITTED));
    Some(op)
}

impl Sources {
    /// Remembers the sources of a forwarded operation, and fills in those that were left out. Returns
    /// whether it has them all.
    pub(super) fn complete(&mut self, op: &mut Op) -> bool {
        let mut has_omissions = false;
        for (sha, source) in calls(op) {
            has_omissions |= *source == OMITTED;
            if source.len() >= MIN_OMITTED_BYTES && !self.by_sha.contains_key(sha) {
                self.remember(*sha, source);
            }
        }
        if has_omissions {
            let known = |sha: &Sha| self.by_sha.get(sha).cloned();
            replace_sources(op, |sha, source| known(sha).filter(|_| *source == OMITTED));
        }
        !has_omissions || calls(op).all(|(_, source)| *source != OMITTED)
    }

    fn remember(&mut self, sha: Sha, source: &[u8]) {
        if self.bytes + source.len() > MAX_BYTES {
            *self = Sources::default();
        }
        self.bytes += source.len();
        // A slice would keep its whole frame alive.
        self.by_sha.insert(sha, Bytes::copy_from_slice(source));
    }
}

fn calls(op: &Op) -> impl Iterator<Item = (&Sha, &Bytes)> {
    let steps = op.parts().iter().flat_map(|part| match part {
        Op::Txn(txn) => txn.then.as_slice(),
        _ => &[],
    });
    steps.filter_map(|step| match &step.action {
        Action::Command(command) => script_of(command),
        _ => None,
    })
}

fn script_of(command: &Command) -> Option<(&Sha, &Bytes)> {
    let source = command.script.as_ref()?;
    Some((command.args.get(1)?.first_chunk()?, source))
}

/// Gives each of the [`calls`] the source that `replacement` returns for it, if any.
fn replace_sources(op: &mut Op, replacement: impl Fn(&Sha, &Bytes) -> Option<Bytes>) {
    for part in op.parts_mut() {
        let Op::Txn(txn) = part else { continue };
        for Step { action, .. } in &mut txn.then {
            if let Action::Command(command) = action
                && let Some(new) = script_of(command).and_then(|(sha, old)| replacement(sha, old))
            {
                Arc::make_mut(command).script = Some(new);
            }
        }
    }
}
