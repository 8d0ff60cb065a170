//! Decides which syncs of the log are followed by the second one, which proves them.

/// A proof that is asked for after its frame was synced adds this much to the score, and a frame
/// without a proof takes one away. So the score rises if more than a quarter of the frames need one.
const LATE_PROOF: u32 = 3;
/// At this score, proofs no longer wait until they are asked for.
const EAGER_SCORE: u32 = 8;
/// For so many frames.
const EAGER_FRAMES: u32 = 64;

/// While a replica is down or slow, every write needs proofs. Making them at once saves each write the
/// wait for that replica, and a round trip.
#[derive(Debug, Default)]
pub(crate) struct ProofSchedule {
    score: u32,
    /// The next frames that are proved unasked.
    eager: u32,
}

impl ProofSchedule {
    /// A write has had to ask for the proof of a frame.
    pub(crate) fn late(&mut self) {
        self.score = (self.score + LATE_PROOF).min(EAGER_SCORE);
        if self.score == EAGER_SCORE {
            self.eager = EAGER_FRAMES;
        }
    }

    /// Has the next frame proved, which limits how long anything stays unproved under load.
    pub(crate) fn tick(&mut self) {
        self.eager = self.eager.max(1);
    }

    /// Whether to prove a frame that nothing needs proved so far.
    pub(crate) const fn proves_unasked(&mut self) -> bool {
        let is_eager = self.eager > 0;
        if is_eager {
            self.eager -= 1;
        } else {
            self.score = self.score.saturating_sub(1);
        }
        is_eager
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 1,000 frames are proved unasked and how many late, if every `nth` needs a proof.
    fn proofs(nth: u32) -> (u32, u32) {
        let mut schedule = ProofSchedule::default();
        let mut counts = (0, 0);
        for frame in 0..1000 {
            if schedule.proves_unasked() {
                counts.0 += 1;
            } else if frame % nth == 0 {
                schedule.late();
                counts.1 += 1;
            }
        }
        counts
    }

    #[test]
    fn only_frequent_requests_make_proofs_eager() {
        assert_eq!(proofs(5), (0, 200));
        assert_eq!(proofs(1), (981, 19));
    }
}
