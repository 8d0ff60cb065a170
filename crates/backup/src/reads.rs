//! The limit on concurrent reads of the change feed, which bounds the memory of their responses.

use std::time::Duration;

use kvorum_client::backup::ChangesRequest;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// Each response may hold a log entry of the largest size.
const READS_AT_ONCE: usize = 4;
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Shared by the tails of one command.
pub(crate) struct Reads(Semaphore);

impl Reads {
    pub(crate) const fn new() -> Reads {
        Reads(Semaphore::const_new(READS_AT_ONCE))
    }

    /// Returns the response and how long it took. `last` is how long the previous one did.
    ///
    /// An unavailable partition must not hold up the others. So a read that times out gives up its
    /// permit, and waits for the partition with a request whose response holds no changes.
    pub(crate) async fn read<T, E>(
        &self,
        request: ChangesRequest,
        last: Duration,
        call: impl AsyncFn(ChangesRequest) -> Result<T, E>,
    ) -> Result<(T, Duration), E> {
        let mut limit = MIN_TIMEOUT.max(2 * last);
        loop {
            let permit = self.0.acquire().await;
            let began = Instant::now();
            if let Ok(response) = timeout(limit, call(request)).await {
                return Ok((response?, began.elapsed().min(limit)));
            }
            drop(permit);
            call(ChangesRequest { after: None, ..request }).await?;
            // It may have been a large response on a slow link.
            limit *= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::convert::Infallible;
    use std::rc::Rc;

    use futures::future::join_all;
    use tokio::sync::watch;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unavailable_partitions_block_nothing_and_resume_throttled() {
        const UNAVAILABLE: u32 = 40;
        const BACK: u32 = 50;
        let reads = Reads::new();
        let clock = watch::Sender::new(0);
        let until = async |second: u32| {
            clock.subscribe().wait_for(|now| *now >= second).await.unwrap();
        };
        let responses = Rc::new(());
        let most = Cell::new(0);
        let call = async |request: ChangesRequest| {
            if request.slot < UNAVAILABLE {
                until(BACK).await;
            }
            if request.after.is_some() {
                let _response = Rc::clone(&responses);
                most.set(most.get().max(Rc::strong_count(&responses) - 1));
                // Longer than the first timeout.
                let arrival = *clock.borrow() + 3;
                until(arrival).await;
            }
            Ok::<_, Infallible>((request.after, *clock.borrow() < BACK))
        };
        let request = |slot| ChangesRequest { slot, after: Some(7), ..ChangesRequest::default() };
        let all = (0..=UNAVAILABLE).map(|slot| reads.read(request(slot), Duration::ZERO, &call));
        let run_clock = async {
            for _ in 0..1_000 {
                advance(MIN_TIMEOUT).await;
                clock.send_modify(|now| *now += 1);
            }
        };
        let outcomes = tokio::select! {
            biased;
            outcomes = join_all(all) => outcomes,
            () = run_clock => panic!("the reads did not end"),
        };
        for (slot, outcome) in (0..).zip(outcomes) {
            assert_eq!(outcome.unwrap().0, (Some(7), slot == UNAVAILABLE));
        }
        assert_eq!(most.get(), READS_AT_ONCE);
    }
}
