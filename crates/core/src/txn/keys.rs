//! The keys of a transaction. Routing and permissions ask for them several times per request.

use std::slice::Iter;

use bytes::Bytes;

use super::{Action, Compare, Step, Txn};
use crate::Verbs;

/// The keys of the comparisons, then those of each step.
pub(super) struct Keys<'a> {
    compared: Iter<'a, Compare>,
    then: Iter<'a, Step>,
    otherwise: Iter<'a, Step>,
    skips_inspected: bool,
    further: Further<'a>,
}

/// What the last step names beside its own key.
enum Further<'a> {
    None,
    Source(&'a Bytes),
    Declared { own: &'a Bytes, all: Iter<'a, (Bytes, Verbs)> },
    Inner(Box<Keys<'a>>),
}

impl<'a> Keys<'a> {
    #[inline]
    pub(super) fn new(txn: &'a Txn, skips_inspected: bool) -> Keys<'a> {
        Keys {
            compared: txn.compare.iter(),
            then: txn.then.iter(),
            otherwise: txn.otherwise.iter(),
            skips_inspected,
            further: Further::None,
        }
    }
}

impl<'a> Iterator for Keys<'a> {
    type Item = &'a Bytes;

    fn next(&mut self) -> Option<&'a Bytes> {
        if let Some(compare) = self.compared.next() {
            return Some(&compare.key);
        }
        if let Some(key) = self.further.next() {
            return Some(key);
        }
        let counts = |step: &&Step| !(self.skips_inspected && step.only_inspects());
        let step = self.then.find(counts).or_else(|| self.otherwise.find(counts))?;
        self.further = match &step.action {
            Action::Copy { from } => Further::Source(from),
            Action::Command(command) => {
                Further::Declared { own: &step.key, all: command.keys.iter() }
            }
            Action::Txn(inner) => Further::Inner(Box::new(Keys::new(inner, false))),
            _ => Further::None,
        };
        Some(&step.key)
    }
}

impl<'a> Further<'a> {
    fn next(&mut self) -> Option<&'a Bytes> {
        match self {
            Further::None => None,
            &mut Further::Source(key) => {
                *self = Further::None;
                Some(key)
            }
            Further::Declared { own, all } => all.map(|(key, _)| key).find(|key| key != own),
            Further::Inner(keys) => keys.next(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Command, Condition};

    #[test]
    fn keys_come_in_the_order_in_which_they_are_named() {
        let keys = vec![("d".into(), Verbs::READ), ("e".into(), Verbs::READ)];
        let command = Action::Command(Arc::new(Command { keys, ..Command::default() }));
        let inner = Action::Txn(Box::new(Txn::always(Step::read("g".into()))));
        let txn = Txn {
            compare: vec![Compare { key: "a".into(), condition: Condition::Absent }],
            then: vec![
                Step::new("b".into(), Action::Copy { from: "c".into() }),
                Step::new("d".into(), command),
                Step::new("x".into(), Action::Read),
            ],
            otherwise: vec![Step::new("f".into(), inner)],
            ..Txn::default()
        };
        assert_eq!(Vec::from_iter(txn.keys()), ["a", "b", "c", "d", "e", "x", "f", "g"]);
        assert_eq!(Vec::from_iter(txn.used_keys()), ["a", "b", "c", "d", "e", "f", "g"]);
    }
}
