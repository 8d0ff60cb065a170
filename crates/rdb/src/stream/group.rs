//! The consumers and pending entries of one consumer group.
//!
//! The file has the deliveries of all pending entries first, and then each consumer with the ids
//! that it owns. The deliveries are held in memory to join the two.

use std::io::Read;

use bytes::Bytes;

use crate::error::Error;
use crate::input::Input;
use crate::item::{Element, StreamId};

/// The unread part of a group.
#[derive(Debug)]
pub(super) struct Group {
    version: u8,
    next: Step,
    /// Sorted by id. `None` if they exceed the limit, and then no pending entry is returned.
    deliveries: Option<Vec<Delivery>>,
    consumers_left: u64,
    /// The owner of the next `ids_left` ids.
    consumer: Option<Bytes>,
    ids_left: u64,
}

/// What follows the ids of the current owner.
#[derive(Clone, Copy, Debug)]
enum Step {
    Deliveries,
    Consumers,
    End,
}

#[derive(Debug)]
struct Delivery {
    id: StreamId,
    at_ms: u64,
    count: u64,
    owned: bool,
}

impl Group {
    /// A group whose name and position have been read.
    pub(super) fn new(version: u8) -> Group {
        let next = Step::Deliveries;
        Group { version, next, deliveries: None, consumers_left: 0, consumer: None, ids_left: 0 }
    }

    pub(super) fn next(&mut self, input: &mut Input<impl Read>) -> Result<Option<Element>, Error> {
        loop {
            let element = match self.next {
                _ if self.ids_left > 0 => self.read_pending(input)?,
                Step::Deliveries => self.read_deliveries(input)?,
                Step::Consumers if self.consumers_left > 0 => Some(self.read_consumer(input)?),
                Step::Consumers => {
                    self.next = Step::End;
                    self.consumer = None;
                    self.ids_left = if self.version >= 5 { input.number()? } else { 0 };
                    None
                }
                Step::End if self.deliveries.iter().flatten().all(|delivery| delivery.owned) => {
                    return Ok(None);
                }
                Step::End => {
                    return Err(Error::damaged(input.offset(), "a pending entry has no consumer"));
                }
            };
            if element.is_some() {
                return Ok(element);
            }
        }
    }

    fn read_deliveries(&mut self, input: &mut Input<impl Read>) -> Result<Option<Element>, Error> {
        let count = input.number()?;
        let bytes = count.saturating_mul(size_of::<Delivery>() as u64);
        self.deliveries = (bytes <= input.limit()).then(Vec::new);
        let mut previous = None;
        for _ in 0..count {
            let offset = input.offset();
            let id = StreamId::from_be_bytes(input.array()?);
            if previous.replace(id) >= Some(id) {
                return Err(Error::damaged(offset, "pending entries out of order"));
            }
            let at_ms = i64::from_le_bytes(input.array()?).max(0).unsigned_abs();
            let delivery = Delivery { id, at_ms, count: input.number()?, owned: false };
            if let Some(deliveries) = &mut self.deliveries {
                deliveries.push(delivery);
            }
        }
        self.consumers_left = input.number()?;
        self.next = Step::Consumers;
        Ok(self.deliveries.is_none().then_some(Element::Oversized { bytes }))
    }

    fn read_consumer(&mut self, input: &mut Input<impl Read>) -> Result<Element, Error> {
        self.consumers_left -= 1;
        let name = input.name()?;
        let seen_at_ms = input.expiry()?.unwrap_or(0);
        let active_at_ms = if self.version >= 3 { input.expiry()? } else { Some(seen_at_ms) };
        self.ids_left = input.number()?;
        self.consumer = Some(name.clone());
        Ok(Element::Consumer { name, seen_at_ms, active_at_ms })
    }

    fn read_pending(&mut self, input: &mut Input<impl Read>) -> Result<Option<Element>, Error> {
        self.ids_left -= 1;
        let offset = input.offset();
        let id = StreamId::from_be_bytes(input.array()?);
        let Some(deliveries) = &mut self.deliveries else {
            return Ok(None);
        };
        let found = deliveries.binary_search_by_key(&id, |delivery| delivery.id).ok();
        let delivery = found.and_then(|at| deliveries.get_mut(at)).filter(|found| !found.owned);
        let delivery = delivery
            .ok_or(Error::damaged(offset, "a pending entry is unknown or has two consumers"))?;
        delivery.owned = true;
        Ok(Some(Element::Pending {
            id,
            consumer: self.consumer.clone(),
            delivered_at_ms: delivery.at_ms,
            deliveries: delivery.count,
        }))
    }
}
