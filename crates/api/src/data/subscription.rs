//! Pub/sub subscriptions of HTTP clients, each on a thread of its own.

use std::sync::{Arc, PoisonError, Weak};

use bytes::Bytes;
use kvorum_auth::Author;
use kvorum_core::{Executed, Identity};
use kvorum_node::{CommandFailure, Topic};
use kvorum_resp::Subscription;
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;

use super::Data;
use super::command::{Commands, TIMEOUT, run_session};
use crate::backend::Backend;

const MAX_SUBSCRIPTIONS: usize = 64;
/// Keeps one user from locking out the others.
const MAX_PER_USER: usize = 32;

/// The replies of a subscription in RESP2. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Messages(Arc<Mutex<mpsc::Receiver<Bytes>>>);

impl Messages {
    /// The next replies, or `None` once the subscriber is disconnected. It is cancel safe.
    pub async fn recv(&self) -> Option<Bytes> {
        self.0.lock().await.recv().await
    }
}

impl Data {
    /// Subscribes to a topic. Returns the first replies in RESP2, and a receiver of the later ones.
    ///
    /// # Errors
    /// Those of `SUBSCRIBE`, `OVERLOAD` and `TIMEOUT`.
    pub async fn subscribe(
        &self,
        author: Author,
        topic: Topic,
    ) -> Result<(Bytes, Messages), CommandFailure> {
        let commands = self.commands()?;
        let permit = admit(&commands, &author.identity)?;
        let guard = self.backend.clone();
        // The session's output limit bounds an item. The backlog waits in the broker's mailbox.
        let (sender, receiver) = mpsc::channel(1);
        let messages = Messages(Arc::new(Mutex::new(receiver)));
        let queue = Arc::downgrade(&messages.0);
        let task = tokio::task::spawn_blocking(move || {
            let node: &dyn Backend = &*guard;
            let outcome = run_session(node, author.from, async {
                let mut subscription =
                    commands.runner.subscribe(author, topic, node.buffer_share(), node)?;
                // This is dropped first, so a client that sees the end can subscribe again.
                let _permit = permit;
                forward(&mut subscription, &sender).await
            });
            // A stalled response would keep the queued replies, which no budget counts any more.
            if let Some(queue) = queue.upgrade()
                && let Ok(mut queue) = queue.try_lock()
            {
                drop(queue.try_recv());
            }
            outcome
        });
        let unconfirmed =
            |code| CommandFailure::new(code, "the subscription was not confirmed", Executed::No);
        match timeout(TIMEOUT, messages.recv()).await {
            Ok(Some(first)) => Ok((first, messages)),
            Ok(None) => {
                Err(task.await.ok().and_then(Result::err).unwrap_or_else(|| unconfirmed("ERR")))
            }
            Err(_) => Err(unconfirmed("TIMEOUT")),
        }
    }
}

/// Counts a subscription of a user until the result is dropped.
fn admit(commands: &Commands, identity: &Identity) -> Result<Arc<Identity>, CommandFailure> {
    let overload = |text: String| CommandFailure::new("OVERLOAD", &text, Executed::No);
    let mut subscribers = commands.subscribers.lock().unwrap_or_else(PoisonError::into_inner);
    subscribers.retain(|subscriber| subscriber.strong_count() > 0);
    if subscribers.len() >= MAX_SUBSCRIPTIONS {
        return Err(overload(format!(
            "HTTP clients have {MAX_SUBSCRIPTIONS} subscriptions already"
        )));
    }
    let own = subscribers
        .iter()
        .filter_map(Weak::upgrade)
        .filter(|other| other.user() == identity.user());
    if identity.user().is_some() && own.count() >= MAX_PER_USER {
        return Err(overload(format!("this user has {MAX_PER_USER} HTTP subscriptions already")));
    }
    let permit = Arc::new(identity.clone());
    subscribers.push(Arc::downgrade(&permit));
    Ok(permit)
}

/// Passes replies on until the session ends, or the client leaves, stalls or is evicted.
async fn forward(
    subscription: &mut Subscription<'_>,
    sender: &mpsc::Sender<Bytes>,
) -> Result<(), CommandFailure> {
    loop {
        let reserved = tokio::select! {
            biased;
            reserved = timeout(TIMEOUT, sender.reserve()) => reserved,
            () = subscription.evicted() => return Ok(()),
        };
        let Ok(Ok(slot)) = reserved else { return Ok(()) };
        let replies = tokio::select! {
            () = sender.closed() => None,
            replies = subscription.receive() => replies?,
        };
        let Some(replies) = replies else { return Ok(()) };
        slot.send(replies);
    }
}
