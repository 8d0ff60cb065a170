//! Rate limit for calls that scan a whole keyspace: one at a time, and on average at most a quarter
//! of the time.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// How much time may be taken at once after a rest.
const BURST: Duration = Duration::from_secs(10);
/// One second in so many may be taken.
const SHARE: u32 = 4;

/// The scan time budget of one node. Clones share it.
#[derive(Clone, Debug)]
pub struct ScanBudget(Arc<Mutex<Account>>);

#[derive(Debug)]
struct Account {
    /// A call is in flight.
    busy: bool,
    /// The time that was taken and is not paid back yet.
    owed: Duration,
    /// When `owed` was right.
    at: Instant,
}

/// Permission for one scan. Its duration is charged on drop.
#[derive(Debug)]
pub struct ScanPermit {
    scan_budget: ScanBudget,
    begun: Instant,
}

/// A refusal, with the seconds to wait before retrying.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TryAgain {
    seconds: u64,
}

impl fmt::Display for TryAgain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TryAgain { seconds } = self;
        write!(f, "full-keyspace reads are rate limited; try again in {seconds} s")
    }
}

impl ScanBudget {
    pub fn new() -> ScanBudget {
        let account = Account { busy: false, owed: Duration::ZERO, at: Instant::now() };
        ScanBudget(Arc::new(Mutex::new(account)))
    }

    /// Begins a call.
    ///
    /// # Errors
    /// [`TryAgain`] if another is in flight, or if the calls before have taken too much.
    pub fn begin(&self) -> Result<ScanPermit, TryAgain> {
        let mut account = self.account();
        let now = Instant::now();
        account.pay_back(now);
        if account.busy {
            return Err(TryAgain { seconds: 1 });
        }
        if account.owed >= BURST {
            let wait = (account.owed - BURST) * SHARE;
            return Err(TryAgain { seconds: wait.as_secs() + 1 });
        }
        account.busy = true;
        Ok(ScanPermit { scan_budget: self.clone(), begun: now })
    }

    fn account(&self) -> MutexGuard<'_, Account> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Account {
    fn pay_back(&mut self, now: Instant) {
        self.owed = self.owed.saturating_sub((now - self.at) / SHARE);
        self.at = now;
    }
}

impl Drop for ScanPermit {
    fn drop(&mut self) {
        let mut account = self.scan_budget.account();
        let now = Instant::now();
        account.pay_back(now);
        account.owed += now - self.begun;
        account.busy = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn one_call_reads_at_a_time() {
        let scan_budget = ScanBudget::new();
        let permit = scan_budget.begin().unwrap();
        assert_eq!(scan_budget.begin().unwrap_err(), TryAgain { seconds: 1 });
        drop(permit);
        scan_budget.begin().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn long_scan_delays_next_until_budget_refills() {
        let scan_budget = ScanBudget::new();
        let permit = scan_budget.begin().unwrap();
        advance(Duration::from_secs(20)).await;
        drop(permit);
        let refused = scan_budget.begin().unwrap_err();
        assert_eq!(refused, TryAgain { seconds: 41 });
        assert!(refused.to_string().ends_with("try again in 41 s"));
        advance(Duration::from_secs(41)).await;
        scan_budget.begin().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn short_calls_are_never_refused() {
        let scan_budget = ScanBudget::new();
        for _ in 0..1000 {
            let permit = scan_budget.begin().unwrap();
            advance(Duration::from_millis(5)).await;
            drop(permit);
            advance(Duration::from_millis(15)).await;
        }
    }
}
