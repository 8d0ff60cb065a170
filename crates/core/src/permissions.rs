//! Role-based access control (RBAC): permissions by operation, keyspace and key prefix.
//!
//! Access is denied by default. Grants are additive: the permissions on a key are the union of all
//! grants that cover it.

mod denial;

use std::fmt;
use std::iter::successors;
use std::ops::{BitOr, BitOrAssign};
use std::sync::Arc;

use bytes::Bytes;

use self::denial::Scope;
pub use self::denial::{Denial, DeniedCall, DeniedObject};
use crate::{Access, Action, CHANNELS, Cursor, Item, Op, Slot, Step, Txn, Want};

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
    /// To write from a script, or from a transaction of several operations that also reads.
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
    /// Whether it applies to a keyspace.
    #[must_use]
    pub fn covers(&self, keyspace: &str) -> bool {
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

    /// Whether the verbs are allowed on some key of a keyspace.
    #[must_use]
    pub fn any_of(&self, keyspace: &str, verbs: Verbs) -> bool {
        self.grants().iter().any(|grant| grant.verbs.contains(verbs) && grant.covers(keyspace))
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

    /// Checks operations on a key.
    ///
    /// # Errors
    /// The verbs that are not granted.
    pub fn check_key(&self, keyspace: &str, key: &[u8], verbs: Verbs) -> Result<(), Denial> {
        self.check(keyspace, Scope::Key, key, verbs)
    }

    /// Checks operations on all keys with a prefix, which may be empty.
    ///
    /// # Errors
    /// The verbs that are not granted.
    pub fn check_prefix(&self, keyspace: &str, prefix: &[u8], verbs: Verbs) -> Result<(), Denial> {
        let scope = if prefix.is_empty() { Scope::All } else { Scope::Prefix };
        self.check(keyspace, scope, prefix, verbs)
    }

    fn check(&self, keyspace: &str, scope: Scope, key: &[u8], verbs: Verbs) -> Result<(), Denial> {
        if self.allow(keyspace, key, verbs) {
            return Ok(());
        }
        let each = (0..Verbs::NAMES.len()).map(|at| Verbs(1 << at));
        let missing =
            each.filter(|verb| verbs.contains(*verb) && !self.allow(keyspace, key, *verb));
        Err(Denial::new(missing.fold(Verbs::NONE, Verbs::and), keyspace, scope, key))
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
    pub(crate) fn admit(
        &self,
        keyspace: &str,
        op: &mut Op,
        check_txn: fn(&Permissions, &str, &Txn) -> Result<(), Denial>,
    ) -> Result<(), Denial> {
        match op {
            Op::Get { key, .. } => self.check_key(keyspace, key, Verbs::READ),
            Op::Put { key, .. } => self.check_key(keyspace, key, Verbs::WRITE),
            Op::Delete { key } => self.check_key(keyspace, key, Verbs::DELETE),
            Op::Txn(txn) => {
                self.attach(keyspace, txn, &mut None);
                check_txn(self, keyspace, txn)
            }
            Op::Flush { .. } => self.check_prefix(keyspace, b"", Verbs::SCAN | Verbs::DELETE),
            Op::Batch(ops) => {
                Arc::make_mut(ops).iter_mut().try_for_each(|op| self.admit(keyspace, op, check_txn))
            }
            Op::Count { .. } => self.check_prefix(keyspace, b"", Verbs::SCAN),
            // It touches no keys. The command that sends it is for administrators.
            Op::Kill { .. } => Ok(()),
            // They are unfiltered, so only the server itself sends them.
            Op::Feed(_) | Op::Dump(_) | Op::Load(_) => {
                Err(Denial::new(Verbs::ALL, keyspace, Scope::All, b""))
            }
            Op::Scan { prefix, want, .. } => match self.narrowed(keyspace, prefix, *want) {
                Some(narrowed) => {
                    *prefix = narrowed;
                    Ok(())
                }
                None => self.check_prefix(keyspace, prefix, needed_to_list(*want)),
            },
        }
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
        Access { keyspace: keyspace.to_owned(), permissions, denied_commands: Bytes::new() }
    }

    /// Checks a transaction that a client has composed. Unless it is one operation on one key, it
    /// needs [`Verbs::TXN`] where its writes may depend on what is stored.
    ///
    /// # Errors
    /// What is missing on the first key that lacks something.
    pub fn check_transaction(&self, keyspace: &str, txn: &Txn) -> Result<(), Denial> {
        let is_single = txn.then.len() <= 1
            && txn.otherwise.len() <= 1
            && txn.keys().is_sorted_by(|one, other| one == other);
        self.check_steps(keyspace, txn, if is_single { Verbs::NONE } else { Verbs::TXN })
    }

    /// Checks the plan of one Redis command, which never needs [`Verbs::TXN`].
    ///
    /// # Errors
    /// What is missing on the first key that lacks something.
    pub fn check_command(&self, keyspace: &str, txn: &Txn) -> Result<(), Denial> {
        self.check_steps(keyspace, txn, Verbs::NONE)
    }

    fn check_steps(&self, keyspace: &str, txn: &Txn, dependent: Verbs) -> Result<(), Denial> {
        let mut denied: Option<(&Bytes, Verbs)> = None;
        for_each_need(txn, dependent, &mut |key, verbs| {
            if let Some((first, all)) = &mut denied {
                if *first == key {
                    *all |= verbs;
                }
            } else if verbs != Verbs::NONE && !self.allow(keyspace, key, verbs) {
                denied = Some((key, verbs));
            }
        });
        denied.map_or(Ok(()), |(key, verbs)| self.check_key(keyspace, key, verbs))
    }
}

/// Visits the keys of a transaction with the verbs that each use needs, plus `dependent` where a
/// write may depend on what is stored.
fn for_each_need<'t>(txn: &'t Txn, dependent: Verbs, visit: &mut impl FnMut(&'t Bytes, Verbs)) {
    let together = if is_conditional(txn) { dependent } else { Verbs::NONE };
    for compare in &txn.compare {
        visit(&compare.key, Verbs::READ | together);
    }
    for step in txn.then.iter().chain(&txn.otherwise) {
        // The key of a command's step may only route it.
        if !matches!(step.action, Action::Command(_)) {
            visit(&step.key, needed(step) | together);
        }
        match &step.action {
            Action::Copy { from } => visit(from, Verbs::READ),
            Action::Txn(inner) => for_each_need(inner, dependent, visit),
            Action::Command(command) => {
                for (key, verbs) in &command.keys {
                    visit(key, *verbs | if *verbs == BUILDS { dependent } else { together });
                }
            }
            _ => {}
        }
    }
}

/// Whether what a transaction writes may depend on what is stored.
fn is_conditional(txn: &Txn) -> bool {
    let plain = |step: &Step| !step.previous && needed(step) != BUILDS;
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
fn needed(step: &Step) -> Verbs {
    let verbs = match &step.action {
        Action::Read | Action::ReadRange { .. } | Action::Recall { .. } | Action::Watch => {
            Verbs::READ
        }
        Action::Put { expiry: Some(_), .. } => Verbs::WRITE,
        Action::Delete => Verbs::DELETE,
        // The transaction says itself what it needs.
        Action::Txn(_) | Action::Command(_) | Action::Unblock(_) => Verbs::NONE,
        _ => BUILDS,
    };
    if step.previous { verbs | Verbs::READ } else { verbs }
}

#[cfg(test)]
mod tests;
