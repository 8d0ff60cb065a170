//! `kvorum.v1.Kv/Watch`.

use std::sync::{Arc, Mutex};

use axum::body::Body;
use bytes::{BufMut, Bytes};
use futures::stream::{self, Empty, StreamExt};
use http::HeaderMap;
use http_body_util::StreamBody;
use hyper::body::Frame;
use kvorum_auth::Credentials;
use kvorum_core::{EventKind, Identity, KeyEvent, Outcome, Want};
use kvorum_proto::convert;
use kvorum_proto::kvorum::v1::{self, event::Kind};
use prost::Message;
use tonic::{Request, Response, Status};

use crate::grpc::status::refuse;
use crate::watch::{Changes, WatchRequest, Watches};

/// What tonic gets to encode: nothing. Its buffer would keep the size of the longest event for as long as
/// the watch runs, so the responses travel as an [`OwnBody`].
pub type Responses = Empty<Result<v1::WatchResponse, Status>>;

/// A response extension with the encoded responses of a watch.
#[derive(Clone)]
struct OwnBody(Arc<Mutex<Option<Body>>>);

/// Gives the response to a watch its body. Any other stays as it is.
pub fn with_own_body(mut response: http::Response<Body>) -> http::Response<Body> {
    let own = response.extensions_mut().remove::<OwnBody>();
    if let Some(body) = own.and_then(|OwnBody(body)| body.lock().ok()?.take()) {
        *response.body_mut() = body;
    }
    response
}

pub async fn open(
    watches: &Watches,
    identity: Identity,
    request: Request<v1::WatchRequest>,
) -> Outcome<Response<Responses>> {
    let (metadata, extensions, request) = request.into_parts();
    let credentials = Credentials::of_request(&metadata.into_headers(), &extensions);
    let want = convert::want(request.header_only);
    // Copied, or the watch would keep the whole message in memory.
    let copy = |bytes: &[u8]| bytes.to_vec().into();
    let request = WatchRequest {
        keyspace: request.keyspace,
        key: (!request.key.is_empty()).then(|| copy(&request.key)),
        prefix: copy(&request.prefix),
        cursor: request.cursor,
        after_version: convert::version(&request.after_version)?,
        initial_state: request.initial_state,
        want,
    };
    let stream = watches.open(identity, credentials, request).await?.into_stream();
    let body = Body::new(StreamBody::new(stream.map(move |next| frame(next, want))));
    let mut response = Response::new(stream::empty());
    response.extensions_mut().insert(OwnBody(Arc::new(Mutex::new(Some(body)))));
    Ok(response)
}

/// An uncompressed gRPC message, or the trailers with the error that ends every watch.
fn frame(next: Outcome<Changes>, want: Want) -> Result<Frame<Bytes>, Status> {
    let message = match next {
        Ok(changes) => response(changes, want),
        Err(error) => {
            let mut trailers = HeaderMap::new();
            refuse(error).add_header(&mut trailers)?;
            return Ok(Frame::trailers(trailers));
        }
    };
    let length = message.encoded_len();
    let mut out = Vec::with_capacity(5 + length);
    out.put_u8(0);
    out.put_u32(u32::try_from(length).map_err(|error| Status::from_error(error.into()))?);
    message.encode(&mut out).map_err(|error| Status::from_error(error.into()))?;
    Ok(Frame::data(out.into()))
}

fn response(Changes { events, cursor }: Changes, want: Want) -> v1::WatchResponse {
    let events = events.into_iter().map(|one| event(one, want)).collect();
    v1::WatchResponse { events, cursor: cursor.unwrap_or_default() }
}

fn event(KeyEvent { slot, key, version, kind }: KeyEvent, want: Want) -> v1::Event {
    let plain = v1::Event { key, version: version.to_string(), ..v1::Event::default() };
    match kind {
        EventKind::Put { header, value } => v1::Event {
            kind: Kind::Put.into(),
            value: (want == Want::Value && !header.value_type.is_collection()).then_some(value),
            r#type: header.value_type.name().to_owned(),
            expires_at_ms: header.expire_ms,
            tag: header.tag,
            ..plain
        },
        EventKind::Delete => v1::Event { kind: Kind::Delete.into(), ..plain },
        EventKind::Expire => v1::Event { kind: Kind::Expire.into(), ..plain },
        EventKind::Flush { last } => v1::Event {
            kind: Kind::Flush.into(),
            first_slot: slot.get().into(),
            last_slot: last.get().into(),
            ..plain
        },
    }
}
