//! Matches a completed sync to the Raft `Ready` that waited for it.

/// A token has the number of the `Ready` in its low bits, and the replica's incarnation above them.
/// 52 bits last 142 years at a million turns per second. The incarnation may wrap, since it only
/// tells apart writes that are in flight together.
const LIFE_SHIFT: u32 = 52;
const LIFE_MASK: u64 = (1 << LIFE_SHIFT) - 1;

/// The token that [`crate::Input::Durable`] returns once a `Ready` is persisted.
pub(super) const fn sync_token(life: u64, ready_number: u64) -> u64 {
    life << LIFE_SHIFT | ready_number
}

/// The number of the `Ready` in a token, unless an earlier incarnation issued it.
pub(super) fn ready_number(life: u64, token: u64) -> Option<u64> {
    (token & !LIFE_MASK == life << LIFE_SHIFT).then_some(token & LIFE_MASK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncs_are_recognised_after_a_century_of_turns_and_any_number_of_snapshots() {
        let century = 100 * 365 * 86_400 * 1_000_000;
        for life in [0, 4095, 4096, 1 << 24, 1 << 40] {
            for number in [1, 1 << 40, century] {
                let token = sync_token(life, number);
                assert_eq!(ready_number(life, token), Some(number));
                assert_eq!(ready_number(life + 1, token), None);
            }
        }
    }
}
