//! Length-prefixed messages over a TCP or TLS socket.
//!
//! Each side begins with [`PREFACE`]. Then messages follow:
//!
//! ```text
//! kind u8 | length u32, little endian | payload
//! ```
//!
//! The payload is a frame of the shard, which has its own checksum, or a protobuf `Frame`. That of a
//! keep-alive is ignored. The sender writes to the socket at once, and only a backlog is left to the receiver's task.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use kvorum_proto::kvorum::peer::v1::Frame;
use kvorum_proto::kvorum::peer::v1::frame::Content;
use kvorum_shard::Class;
use prost::Message as _;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::{Sleep, sleep_until};

use super::stream::{MESSAGE_BYTES, QUEUED_BYTES, QueueFull};
use crate::clock::Clock;
use crate::inbox::TICK;

const HEADER: usize = 5;
/// It ends with the version of this framing.
const PREFACE: [u8; HEADER] = *b"KVRM\x01";

const KEEP_ALIVE: u8 = 0;
const BODY: u8 = 1;
const CONTROL: u8 = 2;

/// The limit of the first message, whose sender may be anybody.
const HANDSHAKE_BYTES: usize = 64 << 10;
/// The buffer for one read, unless a message is longer. A frame that is kept alive pins as much.
const READ_BYTES: usize = 16 << 10;
/// The messages of one vectored write.
const WRITE_MESSAGES: usize = 16;
/// Silence is counted in ticks, so that a pause of this process does not look like one of the peer.
const KEEP_ALIVE_TICK: Duration = TICK.saturating_mul(2);
/// The ticks by which a keep-alive may be late.
const GRACE_TICKS: u32 = 6;

/// Why a stream has ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("it does not speak the framed protocol")]
    Unsupported,
    #[error("it closed the stream")]
    Closed,
    #[error("it has been silent for too long")]
    Silent,
    #[error("it sent a malformed message")]
    Malformed,
    #[error("the stream broke: {0}")]
    Io(io::Error),
}

/// The sending end of a stream.
pub(super) struct Sender(Rc<RefCell<Writer>>);

/// The receiving end. Polling it also writes the sender's backlog and the keep-alives.
pub(super) struct Receiver {
    writer: Rc<RefCell<Writer>>,
    buffer: BytesMut,
    has_preface: bool,
    max_message: usize,
    clock: Clock,
    tick: Pin<Box<Sleep>>,
    /// The ticks between two keep-alives.
    interval: u32,
    /// The ticks since anything was read.
    silent: u32,
}

trait Socket: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket for S {}

struct Writer {
    socket: Box<dyn Socket>,
    /// The header of each message, and the two pieces of its payload.
    queue: VecDeque<([u8; HEADER], Bytes, Bytes)>,
    /// How much of the first message the socket has taken.
    written: usize,
    /// The bytes of the queue that it has not taken.
    queued: usize,
    /// TLS may still hold bytes that it has taken.
    needs_flush: bool,
    /// A write has failed. The receiver still reads what the peer has sent before.
    is_broken: bool,
    /// The ticks since a message was queued.
    idle: u32,
    /// The task that polls the receiver.
    waker: Waker,
}

/// Begins the protocol on an authenticated socket.
pub(super) fn open(
    socket: impl AsyncRead + AsyncWrite + Unpin + 'static,
    clock: Clock,
) -> (Sender, Receiver) {
    let writer = Rc::new(RefCell::new(Writer {
        socket: Box::new(socket),
        queue: VecDeque::from([(PREFACE, Bytes::new(), Bytes::new())]),
        written: 0,
        queued: HEADER,
        needs_flush: false,
        is_broken: false,
        idle: 0,
        waker: Waker::noop().clone(),
    }));
    writer.borrow_mut().write();
    let receiver = Receiver {
        writer: Rc::clone(&writer),
        buffer: BytesMut::new(),
        has_preface: false,
        max_message: HANDSHAKE_BYTES,
        clock,
        tick: Box::pin(sleep_until(clock.next(KEEP_ALIVE_TICK).into())),
        interval: interval(Class::Bulk),
        silent: 0,
    };
    (Sender(writer), receiver)
}

/// When only one link is cut, gossip suspects neither node. So the interval of the data stream bounds
/// the time until requests are relayed around the cut.
const fn interval(class: Class) -> u32 {
    match class {
        Class::Data => 2,
        Class::Bulk => 5,
    }
}

impl Sender {
    pub(super) fn send(&self, content: Content) -> Result<(), QueueFull> {
        match content {
            Content::Body(body) => self.send_frame(body, Bytes::new()),
            content => {
                let encoded = Frame { content: Some(content) }.encode_to_vec();
                self.push(CONTROL, encoded.into(), Bytes::new())
            }
        }
    }

    pub(super) fn send_frame(&self, head: Bytes, tail: Bytes) -> Result<(), QueueFull> {
        self.push(BODY, head, tail)
    }

    fn push(&self, kind: u8, head: Bytes, tail: Bytes) -> Result<(), QueueFull> {
        let mut writer = self.0.borrow_mut();
        if writer.queued > QUEUED_BYTES {
            return Err(QueueFull);
        }
        writer.push(kind, head, tail);
        Ok(())
    }

    /// Bytes that have not left this process; at least one if TLS holds any.
    pub(super) fn queued(&self) -> usize {
        let writer = self.0.borrow();
        writer.queued + usize::from(writer.needs_flush)
    }
}

impl Writer {
    fn push(&mut self, kind: u8, head: Bytes, tail: Bytes) {
        if self.is_broken {
            return;
        }
        let len = head.len() + tail.len();
        let [a, b, c, d] = u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes();
        self.idle = 0;
        self.queued += HEADER + len;
        self.queue.push_back(([kind, a, b, c, d], head, tail));
        // With a backlog, the task is already waiting for the socket.
        if self.queue.len() == 1 {
            self.write();
        }
    }

    /// Writes what the socket takes. If that is not all, the task is woken when it takes more.
    fn write(&mut self) {
        if self.queue.is_empty() && !self.needs_flush {
            return;
        }
        let waker = self.waker.clone();
        if let Poll::Ready(Err(_)) = self.poll_write(&mut Context::from_waker(&waker)) {
            self.is_broken = true;
            self.needs_flush = false;
            self.queue.clear();
            self.queued = 0;
        }
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.queue.is_empty() {
            let mut slices = [IoSlice::new(&[]); 3 * WRITE_MESSAGES];
            for (three, (header, head, tail)) in
                slices.as_chunks_mut().0.iter_mut().zip(&self.queue)
            {
                *three = [IoSlice::new(header), IoSlice::new(head), IoSlice::new(tail)];
            }
            let count = 3 * self.queue.len().min(WRITE_MESSAGES);
            let mut slices = slices.get_mut(..count).unwrap_or_default();
            IoSlice::advance_slices(&mut slices, self.written);
            let taken = ready!(Pin::new(&mut self.socket).poll_write_vectored(context, slices))?;
            if taken == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.needs_flush = true;
            self.queued -= taken;
            self.written += taken;
            while let Some(len) =
                self.queue.front().map(|(_, head, tail)| HEADER + head.len() + tail.len())
                && len <= self.written
            {
                self.written -= len;
                self.queue.pop_front();
            }
        }
        ready!(Pin::new(&mut self.socket).poll_flush(context))?;
        self.needs_flush = false;
        Poll::Ready(Ok(()))
    }
}

impl Receiver {
    /// Both handshakes are done.
    pub(super) const fn establish(&mut self, class: Class) {
        self.max_message = MESSAGE_BYTES;
        self.interval = interval(class);
    }

    /// The next message.
    pub(super) async fn message(&mut self) -> Result<Content, Error> {
        poll_fn(|context| self.poll_message(context)).await
    }

    /// Keeps writing, but reads nothing, until a future is done. The peer's silence does not count meanwhile.
    pub(super) async fn pause(&mut self, until: impl Future<Output = ()>) {
        let mut until = pin!(until);
        poll_fn(|context| {
            let poll = until.as_mut().poll(context);
            if poll.is_pending() {
                self.maintain(context);
                self.silent = 0;
            }
            poll
        })
        .await;
    }

    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Result<Content, Error>> {
        self.maintain(context);
        loop {
            if let Some(content) = self.take_message()? {
                return Poll::Ready(Ok(content));
            }
            if self.buffer.capacity() == self.buffer.len() {
                self.buffer.reserve(READ_BYTES);
            }
            let mut writer = self.writer.borrow_mut();
            match pin!(writer.socket.read_buf(&mut self.buffer)).poll(context) {
                Poll::Ready(Ok(1..)) => self.silent = 0,
                // A server of HTTP/2 hangs up on the preface.
                Poll::Ready(_) if !self.has_preface => return Poll::Ready(Err(Error::Unsupported)),
                Poll::Ready(Err(error)) if error.kind() != io::ErrorKind::UnexpectedEof => {
                    return Poll::Ready(Err(Error::Io(error)));
                }
                Poll::Ready(_) => return Poll::Ready(Err(Error::Closed)),
                Poll::Pending if self.silent >= self.interval + GRACE_TICKS => {
                    return Poll::Ready(Err(Error::Silent));
                }
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    /// Writes the backlog, counts ticks and sends keep-alives.
    fn maintain(&mut self, context: &mut Context<'_>) {
        let mut writer = self.writer.borrow_mut();
        writer.waker.clone_from(context.waker());
        writer.write();
        while self.tick.as_mut().poll(context).is_ready() {
            self.tick.as_mut().reset(self.clock.next(KEEP_ALIVE_TICK).into());
            self.silent += 1;
            writer.idle += 1;
            if writer.idle >= self.interval && writer.queue.is_empty() {
                writer.push(KEEP_ALIVE, Bytes::new(), Bytes::new());
            }
        }
    }

    /// Takes a message out of the buffer, or makes room there for the rest of it.
    fn take_message(&mut self) -> Result<Option<Content>, Error> {
        while let Some(&header) = self.buffer.first_chunk::<HEADER>() {
            if !self.has_preface {
                if header != PREFACE {
                    return Err(Error::Unsupported);
                }
                self.has_preface = true;
                self.buffer.advance(HEADER);
                continue;
            }
            let [kind, len @ ..] = header;
            let len = u32::from_le_bytes(len) as usize;
            if len > self.max_message {
                return Err(Error::Malformed);
            }
            if let Some(missing @ 1..) = (HEADER + len).checked_sub(self.buffer.len()) {
                if self.buffer.capacity() < HEADER + len {
                    self.buffer.reserve(missing + READ_BYTES);
                }
                break;
            }
            self.buffer.advance(HEADER);
            let payload = self.buffer.split_to(len).freeze();
            if len > READ_BYTES {
                // An idle stream must not keep the large buffer alive.
                self.buffer = BytesMut::from(&self.buffer[..]);
            }
            return match kind {
                KEEP_ALIVE => continue,
                BODY => Ok(Some(Content::Body(payload))),
                CONTROL => {
                    let content = Frame::decode(payload).ok().and_then(|frame| frame.content);
                    content.map(Some).ok_or(Error::Malformed)
                }
                _ => Err(Error::Malformed),
            };
        }
        Ok(None)
    }
}
