//! The threads that serve client sessions: their sockets, TLS and parsing.
//!
//! Each has its own [`Connections`]. It wakes the shard thread once for the calls of a poll, and gets the
//! replies of a turn as one batch. Without I/O threads the shard thread serves the sessions.

use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use kvorum_core::{Now, Outcome, Reply};
use kvorum_shard::Broker;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::{spawn_local, yield_now};

use crate::call_queue::{CallQueue, CallSender};
use crate::client_buffers::BufferShare;
use crate::connections::{Budget, Connections};
use crate::handle::Node;
use crate::inbox::{Arrival, Inbox};
use crate::options::Options;
use crate::protocol::{CallId, ConnectionId};

/// How often a stopping thread checks whether its sessions are done.
const CLOSE_POLL: Duration = Duration::from_millis(2);

type Replies = Vec<(ConnectionId, CallId, Outcome<Reply>)>;
type Job = Box<dyn FnOnce(Rc<Connections>) + Send>;

/// An input of a thread. The limits of connections and of their pending calls bound its queue.
enum Message {
    /// They count as client buffers while they are on their way.
    Replies(Replies, BufferShare),
    Run(Job),
    /// Close the connections, and confirm that with [`Arrival::SessionsClosed`].
    CloseAll,
    Stop,
}

/// The shard loop's side of the threads that serve sessions. Dropping it joins them.
pub(crate) struct IoThreads {
    /// The shard thread's own connections, if there are no I/O threads.
    inline: Option<Rc<Connections>>,
    handles: Vec<IoHandle>,
    /// For each handle, the replies of this turn.
    replies: Vec<Replies>,
    buffers: BufferShare,
    threads: Vec<JoinHandle<()>>,
    /// The threads that have yet to confirm [`Message::CloseAll`].
    closing: usize,
}

/// Reaches one thread that serves sessions.
#[derive(Clone)]
pub(crate) struct IoHandle {
    messages: mpsc::UnboundedSender<Message>,
    connections: Arc<AtomicUsize>,
}

/// Counts a connection until it is dropped.
pub(crate) struct Assignment(Arc<AtomicUsize>);

impl IoThreads {
    /// Starts the threads. Their calls arrive in the shard loop's `inbox`.
    ///
    /// # Errors
    /// A thread or its runtime cannot be created.
    pub(crate) async fn start(
        options: &Options,
        node: &Node,
        broker: &Broker,
        inbox: &Rc<Inbox>,
    ) -> io::Result<IoThreads> {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let count = options.io_threads.unwrap_or_else(|| default_count(cores));
        let count = if cfg!(target_os = "linux") { count } else { 0 };
        let mut all = IoThreads {
            inline: None,
            handles: Vec::new(),
            replies: Vec::new(),
            buffers: node.buffer_share(),
            threads: Vec::new(),
            closing: 0,
        };
        let queue = (count > 0).then(CallQueue::new).transpose()?.map(Arc::new);
        if let Some(queue) = &queue {
            spawn_local(Arc::clone(queue).forward(Rc::clone(inbox)));
        }
        for index in 0..count.max(1) {
            let (sender, messages) = mpsc::unbounded_channel();
            all.handles.push(IoHandle { messages: sender, connections: Arc::default() });
            all.replies.push(Vec::new());
            let node = node.clone();
            let broker = broker.clone();
            let budget = Budget::new(node.buffer_share());
            let connect =
                move |calls| Rc::new(Connections::new(index, node, calls, broker, budget));
            if let Some(queue) = &queue {
                all.threads.push(spawn(connect, Arc::clone(queue), messages).await?);
            } else {
                let calls = CallSender::Inline(Rc::clone(inbox));
                let connections = all.inline.insert(connect(calls.clone()));
                spawn_local(serve(Rc::clone(connections), calls, messages));
            }
        }
        Ok(all)
    }

    pub(crate) fn handles(&self) -> &[IoHandle] {
        &self.handles
    }

    /// Sets the time of the sessions on the shard thread.
    pub(crate) fn set_now(&self, now: Now) {
        if let Some(connections) = &self.inline {
            connections.set_now(now);
        }
    }

    /// Answers a call. The reply leaves with [`IoThreads::flush`].
    pub(crate) fn complete(
        &mut self,
        thread: u8,
        connection: ConnectionId,
        call: CallId,
        outcome: Outcome<Reply>,
    ) {
        if let Some(connections) = &self.inline {
            connections.complete(connection, call, outcome);
        } else if let Some(replies) = self.replies.get_mut(usize::from(thread)) {
            replies.push((connection, call, outcome));
        }
    }

    /// Ends a turn.
    pub(crate) fn flush(&mut self) {
        if let Some(connections) = &self.inline {
            return connections.flush();
        }
        for (handle, replies) in self.handles.iter().zip(&mut self.replies) {
            if !replies.is_empty() {
                let next = Vec::with_capacity(replies.len());
                let share = self.buffers.sibling();
                let outcomes = replies.iter().filter_map(|(.., outcome)| outcome.as_ref().ok());
                share.resize(outcomes.map(Reply::weight).sum());
                handle.send(Message::Replies(std::mem::replace(replies, next), share));
            }
        }
    }

    /// Whether there are no connections.
    pub(crate) fn is_empty(&self) -> bool {
        self.handles.iter().all(|handle| handle.connections() == 0)
    }

    /// Has every connection closed once its calls are answered.
    pub(crate) fn close_all(&mut self) {
        self.closing += self.handles.len();
        self.handles.iter().for_each(|handle| handle.send(Message::CloseAll));
    }

    /// Handles [`Arrival::SessionsClosed`].
    pub(crate) const fn confirm_closed(&mut self) {
        self.closing = self.closing.saturating_sub(1);
    }

    /// Whether sessions may still make calls after [`IoThreads::close_all`].
    pub(crate) const fn is_closing(&self) -> bool {
        self.closing > 0
    }
}

impl Drop for IoThreads {
    fn drop(&mut self) {
        self.handles.iter().for_each(|handle| handle.send(Message::Stop));
        for thread in self.threads.drain(..) {
            // A thread that panics aborts the process.
            let _ = thread.join();
        }
    }
}

impl IoHandle {
    /// Runs a function on the thread, which may spawn local tasks.
    pub(crate) fn run(&self, job: impl FnOnce(Rc<Connections>) + Send + 'static) {
        self.send(Message::Run(Box::new(job)));
    }

    pub(crate) fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    pub(crate) fn assign(&self) -> Assignment {
        self.connections.fetch_add(1, Ordering::Relaxed);
        Assignment(Arc::clone(&self.connections))
    }

    fn send(&self, message: Message) {
        // The thread is gone only after the node has stopped.
        let _ = self.messages.send(message);
    }
}

impl Drop for Assignment {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// On few cores, handing requests over costs more than it saves. Beyond four threads the shard is the limit.
fn default_count(cores: usize) -> u8 {
    match cores {
        0..=4 => 0,
        5..=7 => 2,
        _ => 4,
    }
}

async fn spawn(
    connect: impl FnOnce(CallSender) -> Rc<Connections> + Send + 'static,
    queue: Arc<CallQueue>,
    messages: mpsc::UnboundedReceiver<Message>,
) -> io::Result<JoinHandle<()>> {
    let (ready, started) = oneshot::channel();
    let body = move || {
        let runtime =
            match Builder::new_current_thread().enable_all().build_local(LocalOptions::default()) {
                Ok(runtime) => runtime,
                Err(error) => return drop(ready.send(Err(error))),
            };
        drop(ready.send(Ok(())));
        runtime.block_on(async {
            let pending = Rc::<Notify>::default();
            spawn_local(wake_shard(Arc::clone(&queue), Rc::clone(&pending)));
            let calls = CallSender::Queued { queue, pending };
            if spawn_local(serve(connect(calls.clone()), calls, messages)).await.is_err() {
                // After a panic the node would look healthy, and drop a share of its clients.
                std::process::abort();
            }
        });
    };
    let thread = thread::Builder::new().name("kvorum-io".to_owned()).spawn(body)?;
    started.await.map_err(io::Error::other)??;
    Ok(thread)
}

async fn wake_shard(queue: Arc<CallQueue>, pending: Rc<Notify>) {
    loop {
        pending.notified().await;
        // The other readable connections join the batch.
        yield_now().await;
        // Their signal is answered too.
        pin!(pending.notified()).enable();
        queue.wake();
    }
}

async fn close_all(connections: Rc<Connections>, calls: CallSender) {
    connections.close_all();
    while connections.has_unanswered() {
        tokio::time::sleep(CLOSE_POLL).await;
    }
    calls.send(None, [Arrival::SessionsClosed]);
}

async fn serve(
    connections: Rc<Connections>,
    calls: CallSender,
    mut messages: mpsc::UnboundedReceiver<Message>,
) {
    while let Some(message) = messages.recv().await {
        match message {
            Message::Replies(replies, share) => {
                drop(share);
                connections.read_clock();
                for (connection, call, outcome) in replies {
                    connections.complete(connection, call, outcome);
                }
                connections.flush();
            }
            Message::Run(job) => job(Rc::clone(&connections)),
            Message::CloseAll => {
                drop(spawn_local(close_all(Rc::clone(&connections), calls.clone())));
            }
            Message::Stop => return,
        }
    }
}
