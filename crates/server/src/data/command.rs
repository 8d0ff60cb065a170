//! Redis commands of HTTP clients. The Redis front end authorizes their requests.

use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_auth::{Author, on_behalf_of};
use kvorum_core::{Error, Executed, Identity};
use kvorum_node::{CommandFailure, SlowCommand, Topic};
use kvorum_resp::{CommandCall, CommandRunner, Subscription};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::Data;
use crate::backend::Backend;

/// Each running command takes a thread, because a session cannot move between threads.
const MAX_RUNNING: usize = 64;
/// So does each subscription.
const MAX_SUBSCRIPTIONS: usize = 64;
/// The mailbox of a subscriber that is not reading. `client_buffer_limit` does not cover it.
const MAX_BACKLOG: usize = 4 << 20;
const BACKLOG_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(30);

/// The runner and its concurrency limits.
#[derive(Clone, Debug)]
pub(super) struct Commands {
    runner: CommandRunner,
    permits: Arc<Semaphore>,
    subscriptions: Arc<Semaphore>,
}

impl Data {
    /// The same data, which also takes Redis commands.
    #[must_use]
    pub fn with_redis(self, runner: CommandRunner) -> Data {
        let permits = Arc::new(Semaphore::new(MAX_RUNNING));
        let subscriptions = Arc::new(Semaphore::new(MAX_SUBSCRIPTIONS));
        Data { commands: Some(Commands { runner, permits, subscriptions }), ..self }
    }

    /// See [`CommandRunner::slow_commands`].
    #[must_use]
    pub fn slow_commands(&self, user: &Identity, limit: usize) -> Vec<SlowCommand> {
        let commands = self.commands.as_ref();
        commands.map(|commands| commands.runner.slow_commands(user, limit)).unwrap_or_default()
    }

    /// Runs a Redis data command and returns its reply in RESP2.
    ///
    /// # Errors
    /// Those of [`CommandRunner::run`], `OVERLOAD` and `TIMEOUT`.
    pub async fn redis_command(
        &self,
        author: Author,
        keyspace: String,
        words: Vec<Bytes>,
    ) -> Result<Bytes, CommandFailure> {
        self.keyspace(&keyspace).map_err(|error| CommandRunner::failure(&error))?;
        let call = CommandCall { author, keyspace, words };
        let Commands { runner, permits, .. } = self.commands()?;
        let Ok(permit) = permits.try_acquire_owned() else {
            let text = format!("{MAX_RUNNING} commands of HTTP clients are running already");
            return Err(CommandFailure::new("OVERLOAD", &text, Executed::No));
        };
        let guard = self.backend.clone();
        // Dropping the sender frees the thread: after the timeout, or when the client has left.
        let (_waiting, abandoned) = oneshot::channel::<()>();
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let node: &dyn Backend = &*guard;
            run_session(node, call.author.from, async {
                tokio::select! {
                    biased;
                    _ = abandoned => None,
                    reply = runner.run(call, node, move |requests| node.run_all(requests)) => Some(reply),
                }
            })
        });
        let Ok(Ok(Some(reply))) = tokio::time::timeout(TIMEOUT, task).await else {
            let text = format!("the command gave no reply within {TIMEOUT:?}");
            return Err(CommandFailure::new("TIMEOUT", &text, Executed::Unknown));
        };
        reply
    }

    /// Subscribes to a topic. Returns the first replies in RESP2, and a receiver of the later ones. That
    /// closes when the subscriber is disconnected; dropping it unsubscribes.
    ///
    /// # Errors
    /// Those of `SUBSCRIBE`, `OVERLOAD` and `TIMEOUT`.
    pub async fn subscribe(
        &self,
        author: Author,
        topic: Topic,
    ) -> Result<(Bytes, mpsc::Receiver<Bytes>), CommandFailure> {
        let Commands { runner, subscriptions, .. } = self.commands()?;
        let Ok(permit) = subscriptions.try_acquire_owned() else {
            let text = format!("HTTP clients have {MAX_SUBSCRIPTIONS} subscriptions already");
            return Err(CommandFailure::new("OVERLOAD", &text, Executed::No));
        };
        let guard = self.backend.clone();
        // The session's output limit bounds an item. The backlog waits in the broker's mailbox.
        let (sender, mut receiver) = mpsc::channel(1);
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let node: &dyn Backend = &*guard;
            run_session(node, author.from, async {
                let mut subscription = runner.subscribe(author, topic, node)?;
                while let Some(slot) = await_reader(&sender, &subscription).await {
                    let replies = tokio::select! {
                        () = sender.closed() => None,
                        replies = subscription.receive() => replies?,
                    };
                    let Some(replies) = replies else { break };
                    slot.send(replies);
                }
                Ok(())
            })
        });
        let unconfirmed =
            |code| CommandFailure::new(code, "the subscription was not confirmed", Executed::No);
        match tokio::time::timeout(TIMEOUT, receiver.recv()).await {
            Ok(Some(first)) => Ok((first, receiver)),
            Ok(None) => {
                Err(task.await.ok().and_then(Result::err).unwrap_or_else(|| unconfirmed("ERR")))
            }
            Err(_) => Err(unconfirmed("TIMEOUT")),
        }
    }

    fn commands(&self) -> Result<Commands, CommandFailure> {
        let missing = || CommandRunner::failure(&Error::NotServing("it has no Redis port".into()));
        self.commands.clone().ok_or_else(missing)
    }
}

/// Waits until the client has taken the last replies. `None` if it has left or is too far behind.
async fn await_reader<'a>(
    sender: &'a mpsc::Sender<Bytes>,
    subscription: &Subscription<'_>,
) -> Option<mpsc::Permit<'a, Bytes>> {
    let started = tokio::time::Instant::now();
    loop {
        if let Ok(slot) = tokio::time::timeout(BACKLOG_CHECK_INTERVAL, sender.reserve()).await {
            return slot.ok();
        }
        if subscription.backlog() > MAX_BACKLOG || started.elapsed() > TIMEOUT {
            return None;
        }
    }
}

/// Blocks this thread on a session, and flushes the broker after each of its steps.
fn run_session<T>(
    node: &dyn Backend,
    client: Option<IpAddr>,
    session: impl Future<Output = T>,
) -> T {
    let mut session = pin!(on_behalf_of(client, session));
    Handle::current().block_on(poll_fn(|context| {
        let polled = session.as_mut().poll(context);
        node.flush_broker();
        polled
    }))
}
