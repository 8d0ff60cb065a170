//! `kvorum.v1.Kv/Watch`.

use futures::StreamExt;
use futures::stream::BoxStream;
use kvorum_auth::Credentials;
use kvorum_core::{EventKind, Identity, KeyEvent, Outcome, Want};
use kvorum_proto::convert;
use kvorum_proto::kvorum::v1::{self, event::Kind};
use tonic::{Request, Status};

use crate::grpc::status::refuse;
use crate::watch::{Changes, WatchRequest, Watches};

/// The responses of a watch.
pub type Responses = BoxStream<'static, Result<v1::WatchResponse, Status>>;

pub async fn open(
    watches: &Watches,
    identity: Identity,
    request: Request<v1::WatchRequest>,
) -> Outcome<Responses> {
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
    Ok(stream.map(move |next| next.map(|changes| response(changes, want)).map_err(refuse)).boxed())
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
