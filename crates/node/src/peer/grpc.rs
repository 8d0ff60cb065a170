//! Streams over gRPC, for peers of older releases and for proxies that pass only HTTP/2.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use kvorum_proto::kvorum::peer::v1::Frame;
use kvorum_proto::kvorum::peer::v1::frame::Content;
use kvorum_proto::kvorum::peer::v1::peer_client::PeerClient;
use kvorum_proto::kvorum::peer::v1::peer_server::{Peer, PeerServer};
use kvorum_shard::Class;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status, Streaming};

use super::channel;
use super::stream::{HANDSHAKE_TIMEOUT, MESSAGE_BYTES, QUEUED_BYTES, Rejected};
use crate::cuts::Gate;
use crate::guard::{Guard, Proof, Remote};
use crate::incoming::Connection;

/// HTTP/2 windows: large enough never to be what limits a stream.
const STREAM_WINDOW: u32 = 16 << 20;
const CONNECTION_WINDOW: u32 = 32 << 20;
/// HTTP/2 pings notice a dead connection even while a long message is on its way.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// The interval on the bulk stream and at the accepting end.
const SECOND_KEEP_ALIVE: Duration = Duration::from_secs(2);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Both ends of a stream, and the credential that the remote end has presented.
pub(super) type Opened = (Sender, Receiver, Proof);

/// The sending end of a stream. Dropping it ends the stream.
pub(super) struct Sender {
    frames: mpsc::UnboundedSender<Frame>,
    queued: Arc<AtomicUsize>,
}

/// The receiving end of a stream.
pub(super) struct Receiver {
    frames: Streaming<Frame>,
    /// The dialling side owns the transport.
    _channel: Option<Channel>,
}

/// The queue of a [`Sender`], which the transport polls.
struct Queue {
    frames: mpsc::UnboundedReceiver<Frame>,
    queued: Arc<AtomicUsize>,
}

/// Opens a stream whose first message is `first`.
///
/// # Errors
/// What went wrong, in words for the log.
pub(super) async fn dial(
    uri: String,
    class: Class,
    first: Content,
    guard: &Guard,
    gate: Option<Gate>,
) -> Result<Opened, String> {
    let interval = if class == Class::Data { KEEP_ALIVE } else { SECOND_KEEP_ALIVE };
    let endpoint = Endpoint::from_shared(uri).map_err(|error| error.to_string())?;
    let endpoint = endpoint
        .tcp_nodelay(true)
        .connect_timeout(HANDSHAKE_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keep_alive_interval(interval)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    let (channel, proof) = channel::open(&endpoint, guard, gate).await?;
    let mut client = PeerClient::new(channel.clone())
        .max_decoding_message_size(MESSAGE_BYTES)
        .max_encoding_message_size(MESSAGE_BYTES);
    let (sender, frames) = queue();
    sender.send(first).map_err(|error| error.to_string())?;
    let response = client.frames(frames).await.map_err(|status| status.message().to_owned())?;
    Ok((sender, Receiver { frames: response.into_inner(), _channel: Some(channel) }, proof))
}

/// Serves connections that speak HTTP/2, and passes on the streams that they open.
pub(super) async fn serve(connections: mpsc::Receiver<Connection>, opened: mpsc::Sender<Opened>) {
    let service = PeerServer::new(Service { opened })
        .max_decoding_message_size(MESSAGE_BYTES)
        .max_encoding_message_size(MESSAGE_BYTES);
    let server = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keepalive_interval(Some(SECOND_KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
        .layer(tower::layer::layer_fn(kvorum_proto::GrpcOnly))
        .add_service(service)
        .serve_with_incoming(ReceiverStream::new(connections).map(Ok::<_, io::Error>));
    if let Err(error) = server.await {
        tracing::error!(%error, "the peer listener ended");
    }
}

struct Service {
    opened: mpsc::Sender<Opened>,
}

#[tonic::async_trait]
impl Peer for Service {
    type FramesStream = tokio_stream::adapters::Map<Queue, fn(Frame) -> Result<Frame, Status>>;

    async fn frames(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Self::FramesStream>, Status> {
        let (sender, frames) = queue();
        let remote = request.extensions().get::<Remote>();
        let proof = remote.map_or(Proof::Nothing, |remote| remote.proof.clone());
        let receiver = Receiver { frames: request.into_inner(), _channel: None };
        let busy = |_| Status::resource_exhausted("too many streams wait for their handshakes");
        self.opened.try_send((sender, receiver, proof)).map_err(busy)?;
        Ok(Response::new(frames.map(Ok as fn(Frame) -> Result<Frame, Status>)))
    }
}

fn queue() -> (Sender, Queue) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let queued = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&queued);
    (Sender { frames: sender, queued }, Queue { frames: receiver, queued: counted })
}

impl Sender {
    /// Only frames of the shard count against the limit. Everything else is small.
    pub(super) fn send(&self, content: Content) -> Result<(), Rejected> {
        if let Content::Body(body) = &content {
            if self.queued() > QUEUED_BYTES {
                return Err(Rejected::Full);
            }
            self.queued.fetch_add(body.len(), Ordering::Relaxed);
        }
        self.frames.send(Frame { content: Some(content) }).map_err(|_| Rejected::Closed)
    }

    pub(super) fn queued(&self) -> usize {
        self.queued.load(Ordering::Relaxed)
    }
}

impl Receiver {
    pub(super) async fn message(&mut self) -> Result<Content, String> {
        match self.frames.message().await {
            Ok(Some(frame)) => frame.content.ok_or_else(|| "it sent an empty frame".to_owned()),
            Ok(None) => Err("it closed the stream".to_owned()),
            Err(status) => Err(format!("the stream broke: {}", status.message())),
        }
    }
}

impl Stream for Queue {
    type Item = Frame;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Frame>> {
        let frame = std::task::ready!(self.frames.poll_recv(context));
        if let Some(Frame { content: Some(Content::Body(body)) }) = &frame {
            self.queued.fetch_sub(body.len(), Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn queue_enforces_byte_limit() {
        let (sender, mut frames) = queue();
        let send = |len| sender.send(Content::Body(vec![0; len].into()));
        send(QUEUED_BYTES).unwrap();
        send(4).unwrap();
        assert_eq!(send(8), Err(Rejected::Full));
        assert!(frames.next().await.is_some() && frames.next().await.is_some());
        assert_eq!(sender.queued(), 0);
        send(5).unwrap();
        drop(frames);
        assert_eq!(send(4), Err(Rejected::Closed));
    }
}
