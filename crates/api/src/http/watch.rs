//! `GET /v1/keyspaces/{ks}/watch`: server-sent events.

use std::io::Write;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use http::{Extensions, HeaderMap};
use kvorum_auth::Credentials;
use kvorum_core::{Error, EventKind, KeyEvent, Outcome, Want};
use schemars::JsonSchema;
use serde::Serialize;

use super::api::{Api, Doc, Verb};
use super::app::{App, Caller};
use super::event_source::{HEADERS, MEDIA_TYPE};
use super::problem::Problem;
use super::uri::{Path, Query};
use super::{schema, text};
use crate::watch::{Changes, WatchRequest};

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::User;
    let doc = Doc::new("Watch a key or prefix, as server-sent events; needs a strong keyspace.")
        .query("key", "The key to watch, instead of a prefix.")
        .query("prefix", "The key prefix; all keys when absent.")
        .query("cursor", "Resume after the message with this id.")
        .query("after_version", "Begin after this version.")
        .query("initial_state", "true to begin with the current keys.")
        .query("header_only", "true to omit the values.")
        .header("Last-Event-ID", "Like cursor, which it overrides.")
        .answers::<WatchMessage<'_>>(MEDIA_TYPE);
    api.route(Verb::Get, "/v1/keyspaces/{ks}/watch", User, watch, &doc)
}

/// The data of one message, whose id is the cursor. A message of type `error` has a problem instead.
#[derive(Serialize, JsonSchema)]
struct WatchMessage<'a> {
    /// Whole transactions. Empty if the message only advances the cursor.
    events: Vec<WatchEvent<'a>>,
}

/// A change. Bytes that are not UTF-8 are in the `_base64` field instead.
#[derive(Default, Serialize, JsonSchema)]
struct WatchEvent<'a> {
    kind: WatchEventKind,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<schema::Base64>")]
    key_base64: Option<String>,
    version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<schema::ValueType>")]
    r#type: Option<&'static str>,
    /// Absent for a collection.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<schema::Base64>")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tag: Option<u32>,
    /// The first hash slot whose keys a flush deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    first_slot: Option<u16>,
    /// The last one, inclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_slot: Option<u16>,
}

/// What happened.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum WatchEventKind {
    #[default]
    Put,
    Delete,
    Expire,
    Flush,
}

async fn watch(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    query: Query,
    headers: HeaderMap,
    extensions: Extensions,
) -> Result<Response, Problem> {
    query.only(&["key", "prefix", "cursor", "after_version", "initial_state", "header_only"])?;
    let want = if query.flag("header_only")? { Want::Header } else { Want::Value };
    let version = query.text("after_version")?.filter(|text| !text.is_empty());
    let after_version = version.map(|text| text.parse()).transpose();
    let request = WatchRequest {
        keyspace: path.keyspace()?,
        key: query.bytes("key"),
        prefix: query.bytes("prefix").unwrap_or_default(),
        cursor: last_event_id(&headers)?.or(query.text("cursor")?).unwrap_or_default(),
        after_version: after_version
            .map_err(|error| Error::invalid(format!("after_version: {error}")))?,
        initial_state: query.flag("initial_state")?,
        want,
    };
    let credentials = Credentials::of_request(&headers, &extensions);
    let watcher = app.watches().open(identity, credentials, request).await?;
    let body = Body::from_stream(watcher.into_stream().map(move |next| message(next, want)));
    Ok((HEADERS, body).into_response())
}

fn last_event_id(headers: &HeaderMap) -> Outcome<Option<String>> {
    let Some(id) = headers.get("last-event-id").filter(|id| !id.is_empty()) else {
        return Ok(None);
    };
    let id = id.to_str().map_err(|_| Error::invalid("Last-Event-ID is not text"))?;
    Ok(Some(id.to_owned()))
}

/// JSON escapes line breaks, so no key or value can start a field of its own.
fn message(next: Outcome<Changes>, want: Want) -> std::io::Result<Vec<u8>> {
    let mut out = Vec::new();
    match next {
        Ok(Changes { events, cursor }) => {
            if let Some(cursor) = cursor {
                writeln!(out, "id: {cursor}")?;
            }
            out.extend_from_slice(b"data: ");
            let events = events.iter().map(|one| event(one, want)).collect();
            serde_json::to_writer(&mut out, &WatchMessage { events })?;
        }
        Err(error) => write!(out, "event: error\ndata: {}", Problem::from(error).document())?,
    }
    out.extend_from_slice(b"\n\n");
    Ok(out)
}

fn event(event: &KeyEvent, want: Want) -> WatchEvent<'_> {
    let (key, key_base64) =
        text::fields((!matches!(event.kind, EventKind::Flush { .. })).then_some(&event.key));
    let version = event.version.to_string();
    let plain = WatchEvent { key, key_base64, version, ..WatchEvent::default() };
    match &event.kind {
        EventKind::Put { header, value } => {
            let has_value = want == Want::Value && !header.value_type.is_collection();
            let (value, value_base64) = text::fields(has_value.then_some(value));
            WatchEvent {
                r#type: Some(header.value_type.name()),
                value,
                value_base64,
                expires_at_ms: Some(header.expire_ms).filter(|ms| *ms > 0),
                tag: Some(header.tag).filter(|tag| *tag > 0),
                ..plain
            }
        }
        EventKind::Delete => WatchEvent { kind: WatchEventKind::Delete, ..plain },
        EventKind::Expire => WatchEvent { kind: WatchEventKind::Expire, ..plain },
        EventKind::Flush { last } => WatchEvent {
            kind: WatchEventKind::Flush,
            first_slot: Some(event.slot.get()),
            last_slot: Some(last.get()),
            ..plain
        },
    }
}
