//! Redis commands of HTTP clients. The Redis front end authorizes their requests.

use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use kvorum_auth::{Author, on_behalf_of};
use kvorum_core::{Error, Executed, Identity};
use kvorum_node::{CommandFailure, SlowCommand};
use kvorum_resp::{CommandCall, CommandRunner};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

use super::Data;
use crate::backend::Backend;

/// Each running command takes a thread, because a session cannot move between threads.
const MAX_RUNNING: usize = 64;
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// The runner and its concurrency limits.
#[derive(Clone, Debug)]
pub(super) struct Commands {
    pub(super) runner: CommandRunner,
    permits: Arc<Semaphore>,
    /// The user of each subscription.
    pub(super) subscribers: Arc<Mutex<Vec<Weak<Identity>>>>,
}

impl Data {
    /// The same data, which also takes Redis commands.
    #[must_use]
    pub fn with_redis(self, runner: CommandRunner) -> Data {
        let permits = Arc::new(Semaphore::new(MAX_RUNNING));
        Data { commands: Some(Commands { runner, permits, subscribers: Arc::default() }), ..self }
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

    pub(super) fn commands(&self) -> Result<Commands, CommandFailure> {
        let missing = || CommandRunner::failure(&Error::NotServing("it has no Redis port".into()));
        self.commands.clone().ok_or_else(missing)
    }
}

/// Blocks this thread on a session, and flushes the broker after each of its steps.
pub(super) fn run_session<T>(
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
