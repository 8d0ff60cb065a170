//! Requests and replicas' messages that wait for values or index leaves from the disk.
//!
//! A parked input has had no effect. To its group, and to its sender, it is as if the input had been
//! delayed on its way.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_core::{ColdRead, Mono, PartitionId};
use kvorum_replication::leaderless::CatchUpMessage;
use kvorum_replication::{Input, Message};

/// What a parked input occupies besides its keys and values.
const OVERHEAD: usize = size_of::<Parked>() + size_of::<Input>();

/// The parked inputs, by the reads that they wait for.
#[derive(Debug, Default)]
pub(crate) struct ParkedInputs {
    inputs: BTreeMap<ColdRead, Parked>,
    deadlines: BTreeSet<(Mono, ColdRead)>,
    /// Those of messages. Requests count as pending.
    bytes: usize,
}

#[derive(Debug)]
pub(crate) struct Parked {
    pub(crate) read: ColdRead,
    pub(crate) partition: PartitionId,
    pub(crate) input: Box<Input>,
    pub(crate) since: Mono,
    /// It has been parked before.
    pub(crate) is_repeated: bool,
}

impl Parked {
    /// When its sender stops waiting.
    fn deadline(&self) -> Mono {
        match &*self.input {
            Input::Request { request, .. } => request.deadline,
            Input::Message {
                message:
                    Message::Read { timeout, .. }
                    | Message::Scan { timeout, .. }
                    | Message::Write { timeout, .. },
                ..
            } => self.since + *timeout,
            Input::Message { message: Message::CatchUp { .. }, .. } => {
                self.since + CatchUpMessage::TIMEOUT
            }
            _ => self.since,
        }
    }

    pub(crate) fn weight(&self) -> usize {
        match &*self.input {
            Input::Message { message: Message::Read { key, .. }, .. } => OVERHEAD + key.len(),
            Input::Message { message: Message::Scan { from, prefix, .. }, .. } => {
                OVERHEAD + from.key.len() + prefix.len()
            }
            Input::Message { message: Message::Write { record, .. }, .. } => {
                OVERHEAD + record.weight()
            }
            Input::Message { message: Message::CatchUp { body, .. }, .. } => {
                OVERHEAD + body.weight()
            }
            _ => 0,
        }
    }
}

impl ParkedInputs {
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn next_deadline(&self) -> Option<Mono> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    pub(crate) fn insert(&mut self, parked: Parked) {
        let read = parked.read;
        self.bytes += parked.weight();
        self.deadlines.insert((parked.deadline(), read));
        self.inputs.insert(read, parked);
    }

    /// The input that waits for a read, if any does.
    pub(crate) fn take(&mut self, read: ColdRead) -> Option<Parked> {
        let parked = self.inputs.remove(&read)?;
        self.bytes -= parked.weight();
        self.deadlines.remove(&(parked.deadline(), read));
        Some(parked)
    }

    /// The inputs whose senders wait no longer.
    pub(crate) fn take_overdue(&mut self, now: Mono) -> Vec<Parked> {
        let overdue = self.deadlines.iter().take_while(|(deadline, _)| *deadline <= now);
        let reads: Vec<_> = overdue.map(|(_, read)| *read).collect();
        reads.into_iter().filter_map(|read| self.take(read)).collect()
    }

    /// The inputs that `wanted` accepts. Looks at all of them.
    pub(crate) fn take_if(&mut self, wanted: impl Fn(&Input) -> bool) -> Vec<Parked> {
        let matching = self.inputs.iter().filter(|(_, parked)| wanted(&parked.input));
        let reads: Vec<_> = matching.map(|(read, _)| *read).collect();
        reads.into_iter().filter_map(|read| self.take(read)).collect()
    }
}
