//! Role-based access control (RBAC): permissions by operation, keyspace and key prefix.
//!
//! Access is denied by default. Grants are additive: the permissions on a key are the union of all
//! grants that cover it.

use std::fmt;
use std::iter::successors;
use std::ops::{BitOr, BitOrAssign};
use std::sync::Arc;

use bytes::Bytes;

use crate::{Access, Action, CHANNELS, Cursor, Error, Item, Op, Outcome, Slot, Step, Txn, Want};

/// A set of operation kinds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verbs(u8);

impl Verbs {
    /// None.
    pub const NONE: Verbs = Verbs(0);
    /// To read values.
    pub const READ: Verbs = Verbs(1);
    /// To store values.
    pub const WRITE: Verbs = Verbs(1 << 1);
    /// To delete keys.
    pub const DELETE: Verbs = Verbs(1 << 2);
    /// To list and count keys.
    pub const SCAN: Verbs = Verbs(1 << 3);
    /// To compare or read, and write, in one step.
    pub const TXN: Verbs = Verbs(1 << 4);
    /// To change how a cluster or a keyspace works, and to empty a keyspace.
    pub const ADMIN: Verbs = Verbs(1 << 5);
    /// Read metrics and cluster status.
    pub const METRICS: Verbs = Verbs(1 << 6);
    /// All of them.
    pub const ALL: Verbs = Verbs((1 << 7) - 1);

    /// Their names, in the order of the bits.
    pub const NAMES: [&'static str; 7] =
        ["read", "write", "delete", "scan", "txn", "admin", "metrics"];

    /// The kind with a name.
    #[must_use]
    pub fn named(name: &str) -> Option<Verbs> {
        let at = Verbs::NAMES.iter().position(|known| *known == name)?;
        Some(Verbs(1 << at))
    }

    /// One bit for each of [`Verbs::NAMES`].
    #[must_use]
    pub const fn bits(self) -> u8 {
        self.0
    }

    /// The inverse of [`Verbs::bits`]; unknown bits are dropped.
    #[must_use]
    pub const fn from_bits(bits: u8) -> Verbs {
        Verbs(bits & Verbs::ALL.0)
    }

    /// These and `other`.
    #[must_use]
    pub const fn and(self, other: Verbs) -> Verbs {
        Verbs(self.0 | other.0)
    }

    /// Whether all of `other` are among them.
    #[must_use]
    pub const fn contains(self, other: Verbs) -> bool {
        self.0 & other.0 == other.0
    }
}

impl BitOr for Verbs {
    type Output = Verbs;

    fn bitor(self, other: Verbs) -> Verbs {
        self.and(other)
    }
}

impl BitOrAssign for Verbs {
    fn bitor_assign(&mut self, other: Verbs) {
        *self = *self | other;
    }
}

impl fmt::Display for Verbs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut between = "";
        for (at, name) in Verbs::NAMES.iter().enumerate() {
            if self.contains(Verbs(1 << at)) {
                write!(f, "{between}{name}")?;
                between = " ";
            }
        }
        Ok(())
    }
}

/// Before a keyspace pattern, this excludes [`CHANNELS`] from it. Releases that do not know it match
/// no keyspace, and so deny.
pub const KEYS_ONLY: &str = "@keys:";

/// Permits a set of operations on a key prefix in matching keyspaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The keyspaces by name, with `*` for any characters.
    pub keyspaces: Box<str>,
    /// What the keys begin with; empty for all keys.
    pub prefix: Bytes,
    /// What is allowed.
    pub verbs: Verbs,
}

impl Grant {
    fn covers(&self, keyspace: &str) -> bool {
        match self.keyspaces.strip_prefix(KEYS_ONLY) {
            Some(pattern) => keyspace != CHANNELS && matches(pattern, keyspace),
            None => &*self.keyspaces == "*" || matches(&self.keyspaces, keyspace),
        }
    }
}

/// Whether a name fits a pattern in which `*` stands for any characters.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((head, tail)) = pattern.split_once('*') else { return pattern == name };
    let Some(rest) = name.strip_prefix(head) else { return false };
    tail.is_empty()
        || (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|rest| matches(tail, rest))
}

/// The effective permissions of a user.
///
/// Every request asks, and a user may have many grants, so those that cover a key are found without
/// looking at the others: they are sorted by prefix, and each knows the one around it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    grants: Vec<Grant>,
    /// For each grant the place of the last one before it whose prefix its own begins with.
    around: Vec<Option<usize>>,
}

impl Permissions {
    /// What these grants allow together.
    #[must_use]
    pub fn new(mut grants: Vec<Grant>) -> Permissions {
        grants.sort_by(|one, other| one.prefix.cmp(&other.prefix));
        let mut permissions = Permissions { around: Vec::with_capacity(grants.len()), grants };
        for (place, grant) in permissions.grants.iter().enumerate() {
            let around = permissions.covering(place, &grant.prefix).next().map(|(place, _)| place);
            permissions.around.push(around);
        }
        permissions
    }

    /// The grants whose prefix a key begins with, the longest first, and their places. They are
    /// among the first `end`, behind which all prefixes are greater than the key.
    fn covering(&self, end: usize, key: &[u8]) -> impl Iterator<Item = (usize, &Grant)> {
        // Whatever stands between a prefix and a key that begins with it begins with it too: so all
        // that cover the key lie around the last one that is not greater.
        let outwards = |place: &usize| self.around.get(*place).copied().flatten();
        let places = successors(end.checked_sub(1), outwards);
        let grants = places.filter_map(|place| Some((place, self.grants.get(place)?)));
        grants.filter(move |(_, grant)| key.starts_with(&grant.prefix))
    }

    /// The grants, sorted by prefix.
    #[must_use]
    pub fn grants(&self) -> &[Grant] {
        &self.grants
    }

    /// Whether these operations are allowed on every key of a keyspace; for a right over the
    /// whole cluster, on every keyspace (`*`).
    #[must_use]
    pub fn all_of(&self, keyspace: &str, verbs: Verbs) -> bool {
        self.allow(keyspace, b"", verbs)
    }

    /// Whether these operations are allowed on a key.
    #[must_use]
    pub fn allow(&self, keyspace: &str, key: &[u8], verbs: Verbs) -> bool {
        let mut allowed = Verbs::NONE;
        let end = self.grants.partition_point(|grant| *grant.prefix <= *key);
        self.covering(end, key).any(|(_, grant)| {
            if grant.covers(keyspace) {
                allowed |= grant.verbs;
            }
            allowed.contains(verbs)
        })
    }

    /// Leaves in a page of a scan what may be seen.
    pub fn hide(&self, keyspace: &str, want: Want, items: &mut Vec<Item>) {
        items.retain(|item| self.allow(keyspace, &item.key, needed_to_list(want)));
    }

    /// Where a scan goes on that stopped at `next`. A place tells the name of the key there, so one among
    /// hidden keys is left for the next one behind it at which keys may be seen.
    #[must_use]
    pub fn past_hidden(&self, keyspace: &str, want: Want, next: Cursor) -> Option<Cursor> {
        let needed = needed_to_list(want);
        if next.key.is_empty() || self.allow(keyspace, &next.key, needed) {
            return Some(next);
        }
        // What is seen begins with the prefix of a grant, and this key does not begin with that one.
        let behind = self.grants.partition_point(|grant| grant.prefix <= next.key);
        let mut behind = self.grants.get(behind..).unwrap_or_default().iter();
        match behind.find(|grant| self.allow(keyspace, &grant.prefix, needed)) {
            Some(grant) => Some(Cursor { slot: next.slot, key: grant.prefix.clone() }),
            None => Slot::new(next.slot.get() + 1).map(Cursor::start_of),
        }
    }

    /// Lets an operation pass, or narrows it to what may be seen.
    pub(crate) fn admit(&self, user: &str, keyspace: &str, op: &mut Op) -> Outcome<()> {
        let allowed = match op {
            Op::Get { key, .. } => self.allow(keyspace, key, Verbs::READ),
            Op::Put { key, .. } => self.allow(keyspace, key, Verbs::WRITE),
            Op::Delete { key } => self.allow(keyspace, key, Verbs::DELETE),
            Op::Txn(txn) => {
                self.attach(keyspace, txn, &mut None);
                self.allow_txn(keyspace, txn)
            }
            Op::Flush { .. } => self.all_of(keyspace, Verbs::SCAN | Verbs::DELETE),
            Op::Batch(ops) => {
                return Arc::make_mut(ops)
                    .iter_mut()
                    .try_for_each(|op| self.admit(user, keyspace, op));
            }
            Op::Count { .. } => self.all_of(keyspace, Verbs::SCAN),
            // They are unfiltered, so only the server itself sends them.
            Op::Feed(_) | Op::Dump(_) | Op::Load(_) => false,
            Op::Scan { prefix, want, .. } => match self.narrowed(keyspace, prefix, *want) {
                Some(narrowed) => {
                    *prefix = narrowed;
                    true
                }
                None => false,
            },
        };
        if allowed { Ok(()) } else { Err(forbidden(user, keyspace, op)) }
    }

    /// What the keys of a scan must begin with so that it sees as little as possible of what is
    /// hidden afterwards; nothing if it may see nothing.
    fn narrowed(&self, keyspace: &str, prefix: &Bytes, want: Want) -> Option<Bytes> {
        let needed = needed_to_list(want);
        if self.allow(keyspace, prefix, needed) {
            return Some(prefix.clone());
        }
        let inside = self.grants.iter().filter(|grant| {
            let within = grant.covers(keyspace) && grant.prefix.starts_with(prefix);
            within && self.allow(keyspace, &grant.prefix, needed)
        });
        inside.map(|grant| grant.prefix.clone()).reduce(|one, other| {
            let same = one.iter().zip(&other).take_while(|(one, other)| one == other).count();
            one.slice(..same)
        })
    }

    /// Sends these permissions along with each command, which may touch keys it does not declare.
    fn attach(&self, keyspace: &str, txn: &mut Txn, access: &mut Option<Arc<Access>>) {
        for step in txn.then.iter_mut().chain(&mut txn.otherwise) {
            match &mut step.action {
                Action::Txn(inner) => self.attach(keyspace, inner, access),
                Action::Command(command) => {
                    let access = access.get_or_insert_with(|| Arc::new(self.access(keyspace)));
                    Arc::make_mut(command).access = Some(Arc::clone(access));
                }
                _ => {}
            }
        }
    }

    fn access(&self, keyspace: &str) -> Access {
        let relevant = |grant: &&Grant| grant.covers(keyspace) || grant.covers(CHANNELS);
        let permissions = Permissions::new(self.grants.iter().filter(relevant).cloned().collect());
        Access { keyspace: keyspace.to_owned(), permissions }
    }

    /// Whether all comparisons and steps of a transaction are allowed.
    #[must_use]
    pub fn allow_txn(&self, keyspace: &str, txn: &Txn) -> bool {
        let together = if is_conditional(txn) { Verbs::TXN } else { Verbs::NONE };
        let compared = txn.compare.iter().map(|compare| (&compare.key, Verbs::READ));
        let steps = txn.then.iter().chain(&txn.otherwise);
        // The key of a command's step may only route it.
        let steps = steps.filter(|step| !matches!(step.action, Action::Command(_)));
        let mut compared = compared.chain(steps.map(needed));
        compared.all(|(key, verbs)| self.allow(keyspace, key, verbs | together))
            && txn.then.iter().chain(&txn.otherwise).all(|step| match &step.action {
                Action::Copy { from } => self.allow(keyspace, from, Verbs::READ),
                Action::Txn(inner) => self.allow_txn(keyspace, inner),
                Action::Command(command) => {
                    let mut keys = command.keys.iter();
                    keys.all(|(key, verbs)| self.allow(keyspace, key, *verbs | together))
                }
                _ => true,
            })
    }
}

/// Whether what a transaction writes may depend on what is stored.
fn is_conditional(txn: &Txn) -> bool {
    let plain = |step: &Step| !step.previous && needed(step).1 != BUILDS;
    txn.is_write() && !(txn.compare.is_empty() && txn.then.iter().chain(&txn.otherwise).all(plain))
}

fn needed_to_list(want: Want) -> Verbs {
    match want {
        Want::Value => Verbs::SCAN | Verbs::READ,
        Want::Header => Verbs::SCAN,
    }
}

/// What a step needs that builds on the present value.
const BUILDS: Verbs = Verbs::READ.and(Verbs::WRITE);

/// What a step needs on its own key.
fn needed(step: &Step) -> (&Bytes, Verbs) {
    let verbs = match &step.action {
        Action::Read | Action::Watch => Verbs::READ,
        Action::Put { expiry: Some(_), .. } => Verbs::WRITE,
        Action::Delete => Verbs::DELETE,
        // The transaction says itself what it needs.
        Action::Txn(_) | Action::Command(_) | Action::Unblock(_) => Verbs::NONE,
        _ => BUILDS,
    };
    (&step.key, if step.previous { verbs | Verbs::READ } else { verbs })
}

fn forbidden(user: &str, keyspace: &str, op: &Op) -> Error {
    let what = match op {
        Op::Get { .. } => "read this key",
        Op::Put { .. } => "write this key",
        Op::Delete { .. } => "delete this key",
        Op::Txn(_) => "do all steps of this transaction",
        Op::Scan { .. } => "list these keys",
        Op::Count { .. } => "count the keys",
        Op::Flush { .. } => "delete all keys",
        Op::Batch(_) => "run this batch",
        Op::Feed(_) | Op::Dump(_) | Op::Load(_) => "transfer records",
    };
    Error::Forbidden(format!("user {user} may not {what} in keyspace {keyspace}"))
}

#[cfg(test)]
mod tests;
