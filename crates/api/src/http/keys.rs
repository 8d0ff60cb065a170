//! `/v1/keyspaces/{ks}/keys/{key}`.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, ETAG, IF_NONE_MATCH, VARY};
use kvorum_core::{
    Action, Compare, Condition, Consistency, Error, Executed, Expiry, Identity, Item, Op, Outcome,
    Step, Txn, Version, Want, limits,
};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use super::api::{Api, Doc, Verb};
use super::app::{App, Caller};
use super::body;
use super::payload::Payload;
use super::precondition::Preconditions;
use super::problem::Problem;
use super::schema;
use super::streamed::StreamedJson;
use super::text;
use super::uri::{Path, Query};
use crate::data::{Call, ClientKey, JsonChunks, Lookup, StepResult, Written, put};

/// The route of a key.
pub const KEY: &str = "/v1/keyspaces/{ks}/keys/{key}";
const OCTETS: &str = "application/octet-stream";
const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";
const MULTIPART_FORM: &str = "multipart/form-data";

/// How often a conditional write is tried while other writers keep changing the key.
const MAX_ATTEMPTS: usize = 32;

const IF_MATCH_MEANS: &str =
    "Only over a value with one of these ETags, or over any with *; needs a strong keyspace.";
/// What `Idempotency-Key` does.
pub const IDEMPOTENCY_KEY_MEANS: &str = "A request id: a retry with the same id gets the first reply and is not \
                    executed again; needs a strong keyspace.";
const IF_NONE_MATCH_MEANS: &str =
    "Not over a value with one of these ETags, or over none with *; needs a strong keyspace.";

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::User;
    let get = run_headers(Doc::new("Read a string: JSON, or raw bytes if Accept asks for them."))
        .query("max_bytes", "Return at most so many bytes of the value; value_length tells all.")
        .header("X-Kvorum-Min-Version", "An answer older than this version is not accepted.")
        .header("If-Match", "412 unless the value has one of these ETags.")
        .header("If-None-Match", "304 if the value has one of these ETags.")
        .answers::<body::Item<'_>>(JSON);
    let put = run_headers(Doc::new("Store a value: a JSON document, or raw bytes."))
        .query("ttl_ms", "The time to live in milliseconds.")
        .query("expires_at_ms", "Instead of that, the expiry in milliseconds since 1970.")
        .header("If-Match", IF_MATCH_MEANS)
        .header("If-None-Match", IF_NONE_MATCH_MEANS)
        .header("Idempotency-Key", IDEMPOTENCY_KEY_MEANS)
        .takes::<Document>(JSON)
        .takes::<schema::Bytes>(OCTETS)
        .answers::<body::Written>(JSON);
    let delete = run_headers(Doc::new("Delete a key."))
        .header("If-Match", IF_MATCH_MEANS)
        .header("If-None-Match", IF_NONE_MATCH_MEANS)
        .header("Idempotency-Key", IDEMPOTENCY_KEY_MEANS)
        .answers::<body::Written>(JSON);
    api.route(Verb::Get, KEY, User, read, &get).route(Verb::Put, KEY, User, store, &put).route(
        Verb::Delete,
        KEY,
        User,
        remove,
        &delete,
    )
}

/// Documents the headers of [`RequestOptions`].
pub fn run_headers(doc: Doc) -> Doc {
    let levels = "For reads of strong keyspaces lease, safe, follower or stale:MILLISECONDS; in \
                  eventual ones one, quorum, all, local_one or local_quorum. The keyspace's \
                  default when absent.";
    doc.header("X-Kvorum-Consistency", levels)
        .header("X-Kvorum-Timeout-Ms", "How long to wait, up to 30000; 2000 when absent.")
}

/// Request options from the headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestOptions {
    /// What the answer must promise.
    pub consistency: Option<Consistency>,
    /// The oldest version that is good enough.
    pub min_version: Option<Version>,
    /// How long to wait.
    pub timeout: Option<Duration>,
    /// The client's name for it.
    pub key: Option<ClientKey>,
}

impl RequestOptions {
    /// Reads the headers.
    ///
    /// # Errors
    /// [`Error::Invalid`] that names the header.
    pub fn of(headers: &HeaderMap) -> Outcome<RequestOptions> {
        let milliseconds = |text: &str| text.parse().map(Duration::from_millis);
        Ok(RequestOptions {
            consistency: header(headers, "X-Kvorum-Consistency", str::parse)?,
            min_version: header(headers, "X-Kvorum-Min-Version", str::parse)?,
            timeout: header(headers, "X-Kvorum-Timeout-Ms", milliseconds)?,
            key: header(headers, "Idempotency-Key", ClientKey::parse)?,
        })
    }

    /// The call that runs `op` this way.
    pub fn call(&self, keyspace: String, op: Op) -> Call {
        let min_version = self.min_version.filter(|_| !op.is_write());
        let RequestOptions { consistency, timeout, .. } = *self;
        let key = self.key.clone();
        Call { keyspace, op, consistency, min_version, timeout, key }
    }
}

fn header<T, E: std::fmt::Display>(
    headers: &HeaderMap,
    name: &str,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Outcome<Option<T>> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Error::invalid(format!("{name} is there more than once")));
    }
    let text = value.to_str().map_err(|_| Error::invalid(format!("{name} is not text")))?;
    let wrong = |error| Error::invalid(format!("{name} is {text:?}: {error}"));
    parse(text.trim()).map(Some).map_err(wrong)
}

async fn read(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    query: Query,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    query.only(&["max_bytes"])?;
    let max_bytes = max_bytes(&query)?;
    let options = RequestOptions::of(&headers)?;
    let keyspace = path.keyspace()?;
    let key = path.bytes("key");
    // A client that polls a long value does not make the leader assemble it while it is unchanged.
    let header =
        || options.call(keyspace.clone(), Op::Get { key: key.clone(), want: Want::Header });
    if let Some(item) = unmodified(&app, &identity, header, &headers).await?
        && !item.header.value_type.is_collection()
    {
        return Ok(([(VARY, "Accept")], found(item, None, &headers)).into_response());
    }
    let call = options.call(keyspace, Op::Get { key, want: Want::Value });
    let lookup = match max_bytes {
        // One byte more shows whether the value is cut.
        Some(limit) => app.data().read_prefix(&identity, call, limit.saturating_add(1)).await?,
        None => app.data().run(&identity, call).await?.try_into()?,
    };
    match lookup {
        Lookup::Missing(version) => Err(Problem::no_value(version)),
        Lookup::Found(item) => {
            Ok(([(VARY, "Accept")], found(item, max_bytes, &headers)).into_response())
        }
    }
}

/// The parameter `max_bytes`.
///
/// # Errors
/// [`Error::Invalid`] if it is no number.
pub fn max_bytes(query: &Query) -> Outcome<Option<usize>> {
    Ok(query.number("max_bytes")?.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX)))
}

/// The key without its value, if `If-None-Match` names its version. `header` makes the call that reads it.
///
/// # Errors
/// Those of that call.
pub async fn unmodified(
    app: &App,
    identity: &Identity,
    header: impl FnOnce() -> Call,
    headers: &HeaderMap,
) -> Outcome<Option<Item>> {
    if headers.contains_key(IF_NONE_MATCH)
        && let Lookup::Found(item) = app.data().run(identity, header()).await?.try_into()?
        && !Preconditions::of_read(headers).if_none_match(Some(item.header.version))
    {
        return Ok(Some(item));
    }
    Ok(None)
}

fn found(mut item: Item, max_bytes: Option<usize>, headers: &HeaderMap) -> Response {
    let etag = etag(item.header.version);
    let preconditions = Preconditions::of_read(headers);
    let current = Some(item.header.version);
    if !preconditions.if_match(current) {
        return Problem::precondition(current).into_response();
    }
    if !preconditions.if_none_match(current) {
        return (StatusCode::NOT_MODIFIED, [(ETAG, etag)]).into_response();
    }
    let limit = max_bytes.unwrap_or(usize::MAX);
    let octets = quality(headers, OCTETS);
    if octets > 0.0 && octets >= quality(headers, JSON) {
        item.value.truncate(limit);
        let raw = HeaderValue::from_static(OCTETS);
        return ([(ETAG, etag), (CONTENT_TYPE, raw)], item.value).into_response();
    }
    item.value.truncate(text::truncate(&item.value, limit).len());
    if item.weight() <= JsonChunks::SMALL_BYTES {
        return ([(ETAG, etag)], Json(text::item(&item, true))).into_response();
    }
    ([(ETAG, etag)], StreamedJson(json!(text::item(&item, true)))).into_response()
}

/// The weight that `Accept` gives a media type by name (RFC 9110, section 12.5.1); zero if none.
fn quality(headers: &HeaderMap, media_type: &str) -> f32 {
    let lists = headers.get_all(ACCEPT).iter().filter_map(|list| list.to_str().ok());
    let weight = lists.flat_map(|list| list.split(',')).find_map(|range| {
        let mut parts = range.split(';').map(str::trim);
        parts.next().filter(|name| name.eq_ignore_ascii_case(media_type))?;
        Some(parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0))
    });
    weight.unwrap_or(0.0)
}

async fn store(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    query: Query,
    headers: HeaderMap,
    payload: Payload,
) -> Result<Response, Problem> {
    query.only(&["ttl_ms", "expires_at_ms"])?;
    let keyspace = path.keyspace()?;
    let key = path.bytes("key");
    let preconditions = preconditions(&app, &keyspace, &headers)?;
    let options = RequestOptions::of(&headers)?;
    let expiry = match (query.number("ttl_ms")?, query.number("expires_at_ms")?) {
        (ttl_ms, None) => expiry(ttl_ms)?,
        (None, Some(at_ms)) if at_ms > 0 && i64::try_from(at_ms).is_ok() => Expiry::At(at_ms),
        _ => return Err(Error::invalid("give either ttl_ms or a positive expires_at_ms").into()),
    };
    let value = value_of(payload.for_keyspace(app.data(), &keyspace)).await?;
    if let Some(preconditions) = preconditions {
        let step = put(key, value, expiry, 0);
        return write_if(&app, &identity, options, keyspace, &preconditions, step).await;
    }
    let op = Op::Put { key, value, expiry, tag: 0 };
    let written = app.data().run(&identity, options.call(keyspace, op)).await?.try_into()?;
    Ok(done(written))
}

async fn remove(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    query: Query,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    query.only(&[])?;
    let keyspace = path.keyspace()?;
    let key = path.bytes("key");
    let preconditions = preconditions(&app, &keyspace, &headers)?;
    if let Some(preconditions) = preconditions {
        let options = RequestOptions::of(&headers)?;
        let step = Step::new(key, Action::Delete);
        return write_if(&app, &identity, options, keyspace, &preconditions, step).await;
    }
    let op = Op::Delete { key };
    let call = RequestOptions::of(&headers)?.call(keyspace, op);
    let written = app.data().run(&identity, call).await?.try_into()?;
    Ok(done(written))
}

/// The conditions of a write (RFC 9110, section 13.1), which only strong keyspaces can keep.
fn preconditions(app: &App, keyspace: &str, headers: &HeaderMap) -> Outcome<Option<Preconditions>> {
    let Some(header) = Preconditions::header_in(headers) else { return Ok(None) };
    app.data().require_strong(keyspace, header)?;
    Preconditions::of_write(headers).map(Some)
}

/// Writes if the preconditions hold.
///
/// A failed compare-and-set returns the current version; if that is acceptable too, the next attempt
/// compares with it. Each attempt has its own idempotency key and depends only on the answer to the
/// one before, so a repeated request replays the same attempts.
async fn write_if(
    app: &App,
    identity: &Identity,
    mut options: RequestOptions,
    keyspace: String,
    preconditions: &Preconditions,
    step: Step,
) -> Result<Response, Problem> {
    let begun = Instant::now();
    let timeout = options.timeout.unwrap_or(limits::DEFAULT_DEADLINE);
    let mut conditions = preconditions.sufficient();
    for attempt in 0..MAX_ATTEMPTS {
        let compare = |condition| Compare { key: step.key.clone(), condition };
        let txn = Txn {
            compare: conditions.into_iter().map(compare).collect(),
            then: vec![step.clone()],
            otherwise: vec![Step::new(step.key.clone(), Action::Read)],
            atomic: false,
            large_reply: false,
        };
        let done =
            app.data().transact(identity, options.call(keyspace.clone(), Op::Txn(txn))).await?;
        match done.steps.first() {
            Some(StepResult::Read { version, .. }) if preconditions.hold(*version) => {
                conditions = vec![version.map_or(Condition::Absent, Condition::Version)];
            }
            result => return conditional_response(result),
        }
        options.key = options.key.map(|key| key.of_part(attempt));
        options.timeout = Some(timeout.saturating_sub(begun.elapsed()));
    }
    let detail = format!("the key changed during each of {MAX_ATTEMPTS} attempts to write it");
    Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "OVERLOAD", detail))
}

fn conditional_response(result: Option<&StepResult>) -> Result<Response, Problem> {
    match result {
        Some(StepResult::Stored(stored) | StepResult::Deleted(stored)) => {
            let tag = stored.version.map(|version| [(ETAG, etag(version))]);
            Ok((tag, Json(body::Written::from(stored))).into_response())
        }
        Some(StepResult::Refused(refusal)) => Err((*refusal).into()),
        Some(StepResult::Read { version, .. }) => Err(Problem::precondition(*version)),
        _ => Err(Error::CoordinatorLost { executed: Executed::Unknown }.into()),
    }
}

/// When a value with a time to live stops being visible.
///
/// # Errors
/// [`Error::Invalid`] outside of the limits.
pub fn expiry(ttl_ms: Option<u64>) -> Outcome<Expiry> {
    ttl_ms.map_or(Ok(Expiry::Never), |ms| limits::check_ttl(ms).map(Expiry::After))
}

/// A value: exactly one of the two fields.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Value")]
pub struct Document {
    value: Option<String>,
    #[schemars(with = "Option<schema::Base64>")]
    value_base64: Option<String>,
}

async fn value_of(payload: Payload) -> Result<Bytes, Problem> {
    match payload.media_type() {
        Some(JSON) => {
            let Document { value, value_base64 } = payload.json().await?;
            Ok(text::bytes("value", value, value_base64)?)
        }
        // curl -d says so without being asked; whether it is a document or a value is a guess.
        Some(FORM | MULTIPART_FORM) => Err(Problem::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "INVALID",
            format!("form bodies are not supported; set Content-Type to {OCTETS} or {JSON}"),
        )),
        _ => payload.value().await,
    }
}

fn done(written: Written) -> Response {
    ([(ETAG, etag(written.version))], Json(body::Written::from(written))).into_response()
}

/// A version as an entity tag; hexadecimal digits and a dash are always a valid header.
pub fn etag(version: Version) -> HeaderValue {
    HeaderValue::try_from(format!("\"{version}\"")).unwrap_or(HeaderValue::from_static("\"\""))
}
