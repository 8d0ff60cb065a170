//! A reader's positions in the feed, by slot range.
//!
//! Ranges only ever divide, when a page shows that a partition is narrower. So a reader needs no
//! layout, and has one range to poll for each partition.

use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};

use crate::codec::{DecodeError, get_size, get_slot, get_varint, put_size, put_slot, put_varint};
use crate::{Hlc, Slot};

/// Divides a reader's range into the part that the partition of its first slot has, and the rest. After a
/// split, the rest is read from the same position.
#[must_use]
pub fn divide_slots(
    slots: &RangeInclusive<Slot>,
    partition: &RangeInclusive<Slot>,
) -> (RangeInclusive<Slot>, Option<RangeInclusive<Slot>>) {
    let last = *slots.end().min(partition.end());
    let rest = Slot::new(last.get() + 1).map(|first| first..=*slots.end());
    (*slots.start()..=last, rest.filter(|rest| !rest.is_empty()))
}

/// Positions for a contiguous range of slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedCursor {
    /// The first slot and the position of each range, ascending; never empty.
    starts: Vec<(Slot, Hlc)>,
    last: Slot,
}

impl FeedCursor {
    /// One position for all of `slots`.
    #[must_use]
    pub fn new(slots: &RangeInclusive<Slot>, position: Hlc) -> FeedCursor {
        FeedCursor { starts: vec![(*slots.start(), position)], last: *slots.end() }
    }

    /// All its slots.
    #[must_use]
    pub fn slots(&self) -> RangeInclusive<Slot> {
        self.starts.first().map_or(self.last, |(first, _)| *first)..=self.last
    }

    /// The ranges with their positions, ascending.
    pub fn ranges(&self) -> impl Iterator<Item = (RangeInclusive<Slot>, Hlc)> {
        let ends = self.starts.iter().skip(1).filter_map(|(next, _)| Slot::new(next.get() - 1));
        self.starts
            .iter()
            .zip(ends.chain([self.last]))
            .map(|(&(first, at), last)| (first..=last, at))
    }

    /// The position of a slot, if it has the slot.
    #[must_use]
    pub fn position(&self, slot: Slot) -> Option<Hlc> {
        let after = self.starts.partition_point(|(first, _)| *first <= slot);
        self.starts.get(after.checked_sub(1)?).filter(|_| slot <= self.last).map(|(_, at)| *at)
    }

    /// Moves those of `slots` that it has forward to `through`. The caller has consumed their changes.
    pub fn advance(&mut self, slots: &RangeInclusive<Slot>, through: Hlc) {
        for boundary in
            [Some(*slots.start()), Slot::new(slots.end().get() + 1)].into_iter().flatten()
        {
            if let Err(at) = self.starts.binary_search_by_key(&boundary, |(first, _)| *first)
                && let Some(position) = self.position(boundary)
            {
                self.starts.insert(at, (boundary, position));
            }
        }
        let from = self.starts.partition_point(|(first, _)| first < slots.start());
        for (_, at) in
            self.starts.iter_mut().skip(from).take_while(|(first, _)| first <= slots.end())
        {
            *at = through.max(*at);
        }
    }

    /// Moves every slot forward to its position in another cursor.
    pub fn merge(&mut self, other: &FeedCursor) {
        for (slots, position) in other.ranges() {
            self.advance(&slots, position);
        }
    }

    /// Appends its encoding, in which positions are distances from the oldest.
    pub fn encode(&self, out: &mut BytesMut) {
        let oldest = self.starts.iter().map(|(_, at)| at.0).min().unwrap_or_default();
        put_varint(out, oldest);
        put_slot(out, self.last);
        put_size(out, self.starts.len());
        for (first, at) in &self.starts {
            put_slot(out, *first);
            put_varint(out, at.0 - oldest);
        }
    }

    /// Reads what [`FeedCursor::encode`] wrote.
    ///
    /// # Errors
    /// [`DecodeError`] if it is truncated or its ranges are out of order.
    pub fn decode(input: &mut Bytes) -> Result<FeedCursor, DecodeError> {
        const INVALID: DecodeError = DecodeError("invalid feed cursor");
        let oldest = get_varint(input)?;
        let last = get_slot(input)?;
        let mut starts: Vec<(Slot, Hlc)> = Vec::new();
        for _ in 0..get_size(input)? {
            let first = get_slot(input)?;
            let at = oldest.checked_add(get_varint(input)?);
            if first > last || starts.last().is_some_and(|(before, _)| *before >= first) {
                return Err(INVALID);
            }
            starts.push((first, Hlc(at.ok_or(INVALID)?)));
        }
        if starts.is_empty() { Err(INVALID) } else { Ok(FeedCursor { starts, last }) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn slots(one: u16, other: u16) -> RangeInclusive<Slot> {
        Slot::new(one.min(other)).unwrap()..=Slot::new(one.max(other)).unwrap()
    }

    proptest! {
        #[test]
        fn each_slot_has_its_furthest_position(
            own in (0..20u16, 0..20u16),
            steps in prop::collection::vec((0..20u16, 0..20u16, 0..50u64), 0..12),
        ) {
            let own = slots(own.0, own.1);
            let mut cursor = FeedCursor::new(&own, Hlc(5));
            for &(first, last, through) in &steps {
                cursor.advance(&slots(first, last), Hlc(through));
            }
            for slot in (0..21).filter_map(Slot::new) {
                let covering = steps.iter().filter(|step| slots(step.0, step.1).contains(&slot));
                let expected = own.contains(&slot).then(|| Hlc(covering.map(|step| step.2).fold(5, u64::max)));
                prop_assert_eq!(cursor.position(slot), expected);
                let listed = cursor.ranges().find(|(range, _)| range.contains(&slot));
                prop_assert_eq!(listed.map(|(_, at)| at), expected);
            }
            let mut encoded = BytesMut::new();
            cursor.encode(&mut encoded);
            prop_assert_eq!(FeedCursor::decode(&mut encoded.freeze()), Ok(cursor));
        }
    }
}
