//! Answers a short unary call with one buffer, without the streams that tonic wraps around every message.
//!
//! Whatever is unusual about a request is left to tonic: compression, several frames or a malformed message.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use bytes::{BufMut, Bytes};
use futures::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::{Frame, SizeHint};
use prost::Message;
use tonic::Status;
use tonic::metadata::GRPC_CONTENT_TYPE;

use super::RpcResult;

/// The compression flag and the length before a message.
const PREFIX_BYTES: usize = 5;

/// Calls a method if the first frame of the request is exactly its message.
///
/// # Errors
/// Otherwise returns an equal request.
pub(super) async fn call<Q, R, F>(
    request: Request,
    method: impl FnOnce(tonic::Request<Q>) -> F,
) -> Result<Response, Request>
where
    Q: Message + Default,
    R: Message,
    F: Future<Output = RpcResult<R>>,
{
    let (parts, mut body) = request.into_parts();
    let first = body.frame().await;
    let data = first.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
    let Some(message) = data.and_then(decode) else {
        let frames = stream::iter(first).chain(BodyStream::new(body));
        return Err(Request::from_parts(parts, Body::new(StreamBody::new(frames))));
    };
    drop(first);
    while let Some(frame) = body.frame().await {
        if let Err(error) = frame {
            return Ok(Status::from_error(error.into_inner()).into_http());
        }
    }
    let request = tonic::Request::from_http(Request::from_parts(parts, message));
    Ok(method(request).await.map_or_else(Status::into_http, encode))
}

fn decode<Q: Message + Default>(data: &Bytes) -> Option<Q> {
    let ([0, len @ ..], message) = data.split_first_chunk::<PREFIX_BYTES>()? else { return None };
    if u32::from_be_bytes(*len) as usize != message.len() {
        return None;
    }
    // A slice of the frame would keep the connection's read buffer alive.
    Q::decode(Bytes::copy_from_slice(message)).ok()
}

fn encode(reply: tonic::Response<impl Message>) -> Response {
    let (metadata, message, _) = reply.into_parts();
    let len = message.encoded_len();
    let mut data = Vec::with_capacity(PREFIX_BYTES + len);
    data.put_u8(0);
    data.put_u32(u32::try_from(len).unwrap_or(u32::MAX));
    if let Err(error) = message.encode(&mut data) {
        return Status::internal(error.to_string()).into_http();
    }
    let mut response = Response::new(Body::new(Reply::Message(data.into())));
    *response.headers_mut() = metadata.into_headers();
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// The body of a successful call, by its next frame.
enum Reply {
    Message(Bytes),
    Trailers,
    End,
}

impl HttpBody for Reply {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let frame = match std::mem::replace(&mut *self, Reply::End) {
            Reply::Message(data) => {
                *self = Reply::Trailers;
                Frame::data(data)
            }
            Reply::Trailers => {
                let status = (Status::GRPC_STATUS, HeaderValue::from_static("0"));
                Frame::trailers(HeaderMap::from_iter([status]))
            }
            Reply::End => return Poll::Ready(None),
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Reply::End)
    }

    /// An exact size would become a `content-length`.
    fn size_hint(&self) -> SizeHint {
        let mut hint = SizeHint::new();
        if let Reply::Message(data) = self {
            hint.set_upper(data.len() as u64);
        }
        hint
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn echo(frames: &'static [&'static [u8]]) -> Result<Response, Request> {
        let body = Body::from_stream(stream::iter(frames).map(|data| Ok::<_, Infallible>(*data)));
        let method = async |request: tonic::Request<String>| Ok(request.into_inner().into());
        call::<_, String, _>(Request::new(body), method).await
    }

    #[tokio::test]
    async fn whole_message_is_answered_with_trailers() {
        let response = echo(&[b"\0\0\0\0\x03\x0a\x01k", b""]).await.unwrap();
        let body = response.into_body().collect().await.unwrap();
        assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
        assert_eq!(body.to_bytes(), b"\0\0\0\0\x03\x0a\x01k"[..]);
    }

    #[tokio::test]
    async fn other_requests_are_returned_whole() {
        let cases: [&[&[u8]]; 4] = [
            &[],
            &[b"\0\0\0\0\x03\x0a", b"\x01k"],
            &[b"\x01\0\0\0\x03\x0a\x01k"],
            &[b"\0\0\0\0\x03\x0a\x09k"],
        ];
        for frames in cases {
            let body = echo(frames).await.unwrap_err().into_body();
            assert_eq!(body.collect().await.unwrap().to_bytes(), frames.concat());
        }
    }
}
