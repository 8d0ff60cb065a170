//! Divides the evaluation time of a turn among a node's queues of commands.
//!
//! A turn has two slices. One is for the queues that have not had to wait, so short commands pass
//! long ones. The other goes to the queue that has waited longest, so none starves.

use std::time::Duration;

use kvorum_core::Mono;

/// How long an evaluation runs before it is suspended.
pub(crate) const SLICE: Duration = Duration::from_millis(3);

/// The evaluation time that the current turn has spent, and who is next.
#[derive(Debug, Default)]
pub struct TimeShare {
    /// The start of the current turn, and its number.
    now: Option<Mono>,
    turn: u64,
    /// The time spent by queues that have not waited, and by those that have.
    fresh: Duration,
    backlog: Duration,
    /// Whether the queue admitted last has waited.
    serves_backlog: bool,
    /// The earliest [`Place::since`] that was turned away in the last turn, and in this one.
    head: Option<u64>,
    next_head: Option<u64>,
}

/// The place of one queue in the line for evaluation time.
#[derive(Debug, Default)]
pub struct Place {
    /// The turn since which it waits.
    since: Option<u64>,
    /// It need not ask again before this time.
    until: Mono,
    /// The turn in which its last wait ended.
    served: u64,
}

impl TimeShare {
    /// Admits a queue's next command in the turn that began at `now`, or says when to ask again.
    pub fn wait(&mut self, place: &mut Place, now: Mono) -> Option<Mono> {
        if self.now != Some(now) {
            let head = self.next_head;
            *self = TimeShare { now: Some(now), turn: self.turn + 1, head, ..TimeShare::default() };
        }
        if let Some(since) = place.since {
            if now < place.until {
                return Some(place.until);
            }
            let is_next = since < self.turn && self.head.is_none_or(|head| since <= head);
            if !is_next || self.backlog >= SLICE {
                return Some(self.defer(place, Duration::ZERO));
            }
            place.since = None;
            place.served = self.turn;
        }
        self.serves_backlog = place.served == self.turn;
        (self.spent() >= SLICE).then(|| self.defer(place, Duration::ZERO))
    }

    /// Makes a queue wait for a later turn, and at least for `pause`. Returns when to ask again.
    pub fn defer(&mut self, place: &mut Place, pause: Duration) -> Mono {
        let since = *place.since.get_or_insert(self.turn);
        self.next_head = Some(self.next_head.map_or(since, |head| head.min(since)));
        // This turn has already taken that long, so the next begins at once.
        let spent = (self.fresh + self.backlog).max(Duration::from_micros(1));
        place.until = self.now.unwrap_or_default() + spent.max(pause);
        place.until
    }

    /// Whether a batch must end. It may overdraw by a slice, since its rest costs a round trip.
    #[must_use]
    pub fn is_overdrawn(&self) -> bool {
        self.spent() >= 2 * SLICE
    }

    /// Charges the queue that was admitted last.
    pub(crate) fn charge(&mut self, spent: Duration) {
        *if self.serves_backlog { &mut self.backlog } else { &mut self.fresh } += spent;
    }

    const fn spent(&self) -> Duration {
        if self.serves_backlog { self.backlog } else { self.fresh }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_queues_alternate_and_short_commands_pass() {
        let mut share = TimeShare::default();
        let mut slow: [Place; 5] = Default::default();
        let mut short = Place::default();
        let mut slices = [0; 5];
        let mut now = Mono(0);
        for turn in 0..100 {
            let mut spent = 0;
            for (place, slices) in slow.iter_mut().zip(&mut slices) {
                while share.wait(place, now).is_none() {
                    share.charge(SLICE);
                    *slices += 1;
                    spent += 1;
                }
            }
            assert_eq!(spent, 1, "turn {turn}");
            assert!(turn == 0 || share.wait(&mut short, now).is_none(), "turn {turn}");
            now = now + SLICE;
        }
        assert!(slices.iter().all(|count| (19..=21).contains(count)), "{slices:?}");
    }

    #[test]
    fn emptied_queue_blocks_the_line_for_one_turn() {
        let mut share = TimeShare::default();
        let [mut emptied, mut next] = [Place::default(), Place::default()];
        let turn = |number| Mono(0) + SLICE * number;
        for (number, place) in [(0, &mut emptied), (1, &mut next)] {
            assert_eq!(share.wait(place, turn(number)), None);
            share.defer(place, Duration::ZERO);
        }
        share.defer(&mut emptied, Duration::ZERO);
        assert!(share.wait(&mut next, turn(2)).is_some());
        assert_eq!(share.wait(&mut next, turn(3)), None);
    }
}
