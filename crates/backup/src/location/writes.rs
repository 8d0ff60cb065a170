//! Tracks the writes in flight. Dropping a future stops neither a system call nor a request that was sent.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

/// How long a cancelled request may still take to get its response.
const GRACE: Duration = Duration::from_secs(3);

/// The writes of one location.
#[derive(Default)]
pub(super) struct Writes(watch::Sender<()>);

impl Writes {
    /// A guard to hold until a write has ended.
    pub(super) fn begin(&self) -> impl Send + use<> {
        self.0.subscribe()
    }

    /// Runs a request, which goes on for [`GRACE`] if this is cancelled. `None` if its task has failed.
    pub(super) async fn spawn<T: Send + 'static>(
        &self,
        request: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let guard = self.begin();
        let (mut sender, response) = oneshot::channel();
        tokio::spawn(async move {
            let _guard = guard;
            let mut request = pin!(request);
            tokio::select! {
                response = &mut request => drop(sender.send(response)),
                () = sender.closed() => drop(timeout(GRACE, request).await),
            }
        });
        response.await.ok()
    }

    /// Waits until no guard is left.
    pub(super) async fn settle(&self) {
        self.0.closed().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::Location;
    use crate::file::Codec;
    use crate::names::Name;

    #[tokio::test(start_paused = true)]
    async fn cancelled_request_gets_a_grace_period() {
        let writes = Writes::default();
        for responds in [true, false] {
            let start = tokio::time::Instant::now();
            let (server, response) = oneshot::channel::<()>();
            writes.spawn(response).now_or_never();
            assert!(timeout(GRACE / 3, writes.settle()).await.is_err());
            if responds {
                server.send(()).unwrap();
            }
            writes.settle().await;
            assert_eq!(start.elapsed(), if responds { GRACE / 3 } else { GRACE });
        }
    }

    #[tokio::test]
    async fn settle_waits_for_cancelled_write() {
        let root = tempfile::TempDir::new().unwrap();
        let location = Location::open(root.path().to_str().unwrap(), |_| ()).await.unwrap();
        let codec = Codec { id: "id".to_owned(), cipher: None };
        let file = codec.seal(Name::Segment(0), &(), &[]).unwrap();
        location.write(&file).now_or_never();
        location.settle().await;
        assert!(root.path().join(&file.path).exists());
    }
}
