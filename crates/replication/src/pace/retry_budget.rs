//! The retry budget: bounds retries and hedged reads.
//!
//! Two token buckets are refilled per operation, not over time, so extra requests stay proportional
//! to load. Retries needed for correctness or availability are never refused but still take tokens,
//! so optional ones stop first.

/// The budget for requests beyond the first round of each operation.
#[derive(Debug)]
pub struct RetryBudget {
    /// Everything beyond the first round: a tenth of operations.
    repeats: Bucket<10>,
    /// Reads that ask one member more because another is slow: a twentieth of reads.
    hedges: Bucket<20>,
}

impl Default for RetryBudget {
    fn default() -> RetryBudget {
        RetryBudget { repeats: Bucket::full(), hedges: Bucket::full() }
    }
}

impl RetryBudget {
    /// An operation begins here.
    pub fn begin(&mut self, is_read: bool) {
        self.repeats.earn();
        if is_read {
            self.hedges.earn();
        }
    }

    /// A member is asked once more because the operation would fail without: a write is stamped
    /// again, or a member that was lost or refused is replaced.
    pub fn owe(&mut self) {
        self.repeats.spend();
    }

    /// Whether a read may ask one member more than it must. If so, it has.
    pub fn hedge(&mut self) -> bool {
        let may = self.repeats.has_one() && self.hedges.has_one();
        if may {
            self.repeats.spend();
            self.hedges.spend();
        }
        may
    }
}

/// Holds up to [`Bucket::BURST`] tokens; `PRICE` operations earn one.
#[derive(Debug)]
struct Bucket<const PRICE: u32> {
    earned: u32,
}

impl<const PRICE: u32> Bucket<PRICE> {
    /// So many tokens can be spent at once.
    const BURST: u32 = 100;

    const fn full() -> Bucket<PRICE> {
        Bucket { earned: Self::BURST * PRICE }
    }

    fn earn(&mut self) {
        self.earned = (self.earned + 1).min(Self::BURST * PRICE);
    }

    const fn has_one(&self) -> bool {
        self.earned >= PRICE
    }

    const fn spend(&mut self) {
        self.earned = self.earned.saturating_sub(PRICE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_most_five_percent_of_reads_hedge() {
        let mut retry_budget = RetryBudget::default();
        let hedged = (0..100_000)
            .filter(|_| {
                retry_budget.begin(true);
                retry_budget.hedge()
            })
            .count();
        assert!((5000..=5100).contains(&hedged), "{hedged}");
    }

    #[test]
    fn writes_earn_no_hedge() {
        let mut retry_budget = RetryBudget::default();
        assert_eq!((0..1000).filter(|_| retry_budget.hedge()).count(), 100);
        for _ in 0..1000 {
            retry_budget.begin(false);
        }
        assert!(!retry_budget.hedge());
    }

    #[test]
    fn mandatory_retries_consume_hedge_budget() {
        let mut retry_budget = RetryBudget::default();
        for _ in 0..1000 {
            retry_budget.begin(true);
            // Every tenth operation has to be repeated: nothing is left for the rest.
            retry_budget.owe();
        }
        assert!(!retry_budget.hedge());
        for _ in 0..20 {
            retry_budget.begin(true);
        }
        assert!(retry_budget.hedge());
    }
}
