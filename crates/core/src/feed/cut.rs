//! How a reader ends the feeds of several partitions at one moment.
//!
//! It makes at least three passes over the partitions:
//!
//! 1. It reads each to its end. The latest time that it sees is the moment.
//! 2. It reads each up to the moment, until that partition's clock has passed it.
//! 3. It does so again until a pass finds nothing. All that a change depends on has no later time, and was
//!    committed before that change was read, so a further pass would find it.
//!
//! One further pass is not always enough: a clock that is set back by too little to be noticed gives new
//! changes times before the moment. After a larger step the cut is void, and the reader begins another.

use std::time::Duration;

use crate::Hlc;
use crate::limits::MAX_SKEW_MS;

/// A cut that has not settled after so many passes is void.
const MAX_PASSES: u8 = 8;

/// One attempt to end all partitions at the same time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cut {
    /// The passes that are complete.
    passes: u8,
    moment_ms: u64,
    /// Whether this pass has added a change to the cut.
    has_grown: bool,
    is_void: bool,
}

/// How far a partition's log time was ahead of cluster time in the last change that was read.
#[derive(Clone, Copy, Debug, Default)]
pub struct SeenOffset(u64);

/// What belongs to a cut of one page of a feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Portion {
    /// The number of its first changes. The others must be read again later.
    pub changes: usize,
    /// The time up to which the partition is complete, or zero if this pass must read on.
    pub complete_ms: u64,
}

/// What follows a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutProgress {
    /// Another pass.
    Unfinished,
    /// The positions of all partitions are those of one moment.
    Consistent,
    /// A clock was set, or the leaders' clocks are too far apart.
    Void,
}

impl Cut {
    /// Divides a page, given the position and time of its changes, and the time since the cut began.
    pub fn portion(
        &mut self,
        offset: &mut SeenOffset,
        changes: impl Iterator<Item = (Hlc, u64)>,
        complete_at_ms: u64,
        elapsed: Duration,
    ) -> Portion {
        let mut times = Vec::new();
        for (stamp, time_ms) in changes {
            // With another offset, a change does not show the time at which it was evaluated.
            let before = std::mem::replace(&mut offset.0, stamp.wall_ms().saturating_sub(time_ms));
            self.is_void |= self.passes > 0 && before != offset.0;
            times.push(time_ms);
        }
        let whole = Portion { changes: times.len(), complete_ms: complete_at_ms };
        if self.passes == 0 {
            self.moment_ms = times.into_iter().fold(self.moment_ms.max(complete_at_ms), u64::max);
            return whole;
        }
        let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let plausible = self.moment_ms.saturating_sub(MAX_SKEW_MS)
            ..=self.moment_ms.saturating_add(elapsed_ms).saturating_add(MAX_SKEW_MS / 2);
        self.is_void |= complete_at_ms > 0 && !plausible.contains(&complete_at_ms);
        if self.is_void {
            return whole;
        }
        let changes = times.iter().take_while(|time_ms| **time_ms <= self.moment_ms).count();
        self.has_grown |= changes > 0;
        let has_passed = changes < times.len() || complete_at_ms > self.moment_ms;
        Portion { changes, complete_ms: if has_passed { self.moment_ms } else { 0 } }
    }

    /// Gives it up, because a reader cannot stop at the moment.
    pub const fn void(&mut self) {
        self.is_void = true;
    }

    /// Must be called when every partition is complete.
    pub const fn end_pass(&mut self) -> CutProgress {
        self.passes += 1;
        let has_grown = std::mem::replace(&mut self.has_grown, false);
        match self.passes {
            _ if self.is_void => CutProgress::Void,
            3.. if !has_grown => CutProgress::Consistent,
            ..MAX_PASSES => CutProgress::Unfinished,
            _ => CutProgress::Void,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOMENT_MS: u64 = 1_800_000_000_000;

    fn read(cut: &mut Cut, times: &[u64], offset_ms: u64, complete_at_ms: u64) -> Portion {
        let changes =
            times.iter().map(|time_ms| (Hlc::from_wall_ms(time_ms + offset_ms), *time_ms));
        cut.portion(&mut SeenOffset(0), changes, complete_at_ms, Duration::from_millis(10))
    }

    fn second_pass() -> Cut {
        let mut cut = Cut::default();
        read(&mut cut, &[MOMENT_MS - 5], 0, MOMENT_MS);
        assert_eq!(cut.end_pass(), CutProgress::Unfinished);
        cut
    }

    #[test]
    fn partition_is_read_until_its_clock_has_passed_the_moment() {
        let cut = &mut second_pass();
        let lagging = read(cut, &[MOMENT_MS - 8], 0, MOMENT_MS);
        assert_eq!(lagging, Portion { changes: 1, complete_ms: 0 });
        let passed = read(cut, &[MOMENT_MS, MOMENT_MS + 1], 0, 0);
        assert_eq!(passed, Portion { changes: 1, complete_ms: MOMENT_MS });
        assert_eq!(cut.end_pass(), CutProgress::Unfinished);
        assert_eq!(cut.end_pass(), CutProgress::Consistent);
    }

    #[test]
    fn cut_ends_with_a_pass_that_finds_nothing() {
        let cut = &mut second_pass();
        assert_eq!(cut.end_pass(), CutProgress::Unfinished);
        read(cut, &[MOMENT_MS - 100], 0, MOMENT_MS + 1);
        assert_eq!(cut.end_pass(), CutProgress::Unfinished);
        read(cut, &[MOMENT_MS + 1], 0, MOMENT_MS + 2);
        assert_eq!(cut.end_pass(), CutProgress::Consistent);
    }

    #[test]
    fn cut_that_keeps_growing_is_void() {
        let cut = &mut second_pass();
        let mut pass = || {
            read(cut, &[MOMENT_MS - 100], 0, MOMENT_MS + 1);
            cut.end_pass()
        };
        assert!((2..MAX_PASSES).all(|_| pass() == CutProgress::Unfinished));
        assert_eq!(pass(), CutProgress::Void);
    }

    #[test]
    fn step_of_a_clock_or_an_offset_voids_the_cut() {
        for (offset_ms, now_ms) in [(0, MOMENT_MS - 600), (0, MOMENT_MS + 600), (900, MOMENT_MS)] {
            let cut = &mut second_pass();
            read(cut, &[now_ms], offset_ms, now_ms);
            assert_eq!(cut.end_pass(), CutProgress::Void);
        }
    }
}
