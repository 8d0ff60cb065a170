//! Values that wait for an answer of the shard, by ticket.

use kvorum_replication::Ticket;
use slotmap::{DefaultKey, Key, KeyData, SlotMap};

/// A slot map whose keys are tickets. A ticket that was removed never resolves to a new value.
#[derive(Debug)]
pub(crate) struct Tickets<T>(SlotMap<DefaultKey, T>);

impl<T> Tickets<T> {
    pub(crate) fn new() -> Tickets<T> {
        Tickets(SlotMap::new())
    }

    pub(crate) fn insert(&mut self, value: T) -> Ticket {
        Ticket(self.0.insert(value).data().as_ffi())
    }

    pub(crate) fn remove(&mut self, ticket: Ticket) -> Option<T> {
        self.0.remove(KeyData::from_ffi(ticket.0).into())
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_ticket_misses_the_reused_slot() {
        let mut tickets = Tickets::new();
        let first = tickets.insert("first");
        assert_eq!(tickets.remove(first), Some("first"));
        let second = tickets.insert("second");
        assert_eq!(tickets.remove(first), None);
        assert_eq!(tickets.remove(second), Some("second"));
    }
}
