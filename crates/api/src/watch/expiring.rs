//! State that a watcher keeps between responses. One whose client has stopped reading is not polled, so a
//! timer must free it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinHandle;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A value that is dropped unless it is taken in time.
#[derive(Debug)]
pub struct Expiring<T> {
    value: Arc<Mutex<Option<T>>>,
    timer: JoinHandle<()>,
}

impl<T: Send + 'static> Expiring<T> {
    pub fn new(value: T) -> Expiring<T> {
        let value = Arc::new(Mutex::new(Some(value)));
        let shared = Arc::clone(&value);
        let timer = tokio::spawn(async move {
            tokio::time::sleep(TIMEOUT).await;
            if let Ok(mut value) = shared.lock() {
                *value = None;
            }
        });
        Expiring { value, timer }
    }

    pub fn take(self) -> Option<T> {
        self.value.lock().ok()?.take()
    }
}

impl<T> Drop for Expiring<T> {
    fn drop(&mut self) {
        self.timer.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn value_is_freed_unless_it_is_taken_in_time() {
        let value = Arc::new(());
        let [early, late] = [(); 2].map(|()| Expiring::new(Arc::clone(&value)));
        // Sleep, because the clock is paused.
        tokio::time::sleep(TIMEOUT / 2).await;
        assert!(early.take().is_some());
        // Sleep, because the clock is paused.
        tokio::time::sleep(TIMEOUT).await;
        assert_eq!(Arc::strong_count(&value), 1);
        assert!(late.take().is_none());
    }
}
