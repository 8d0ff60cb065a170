//! Request bodies: length limits before and during reading, and a memory budget for all
//! connections.

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use bytes::{Bytes, BytesMut};
use http::header::CONTENT_TYPE;
use kvorum_core::{Error, Executed, Queue, Reservation};
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout_at;
use tokio_stream::StreamExt;

use super::app::App;
use super::problem::Problem;
use crate::data::Data;
use crate::data::transfer::{TOO_SLOW, Transfer};

/// Memory for bodies that are being received, in kibibytes.
const BUDGET_KIB: usize = 64 << 10;
/// The most elements and fields of a JSON body: parsed, each takes far more memory than its text.
const MAX_JSON_ELEMENTS: usize = 1 << 16;
/// Room in a JSON document beside its values.
const JSON_OVERHEAD: usize = 64 << 10;
/// The longest batch at least, whatever the longest value.
const MIN_BATCH: usize = 4 << 20;

/// The memory for bodies that are being received.
pub fn budget() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(BUDGET_KIB))
}

/// A body that has not been read yet.
#[derive(Debug)]
pub struct Payload {
    body: Body,
    content_type: Option<String>,
    http2: bool,
    max_value: usize,
    budget: Arc<Semaphore>,
    /// What a body has beyond this length counts against `memory` as it arrives, and not against `budget`.
    budgeted: usize,
    memory: Reservation,
}

impl FromRequest<App> for Payload {
    type Rejection = std::convert::Infallible;

    async fn from_request(request: Request, app: &App) -> Result<Payload, Self::Rejection> {
        let content_type = request.headers().get(CONTENT_TYPE);
        let content_type = content_type.and_then(|value| value.to_str().ok());
        Ok(Payload {
            content_type: content_type.map(media_type),
            http2: request.version() == http::Version::HTTP_2,
            body: request.into_body(),
            max_value: app.data().max_value(),
            budget: app.body_budget(),
            budgeted: usize::MAX,
            memory: Reservation::default(),
        })
    }
}

impl Payload {
    /// The media type without its parameters, in lower case.
    pub fn media_type(&self) -> Option<&str> {
        self.content_type.as_deref()
    }

    /// The same body, which may hold the longest value of a keyspace.
    pub fn for_keyspace(self, data: &Data, keyspace: &str) -> Payload {
        let max_value = data.max_value_of(keyspace);
        let budgeted = if max_value > self.max_value { self.max_value } else { usize::MAX };
        Payload { max_value, budgeted, memory: data.request_memory().reservation(), ..self }
    }

    /// The body as one value.
    ///
    /// # Errors
    /// A problem if it is too long, too slow or cut off.
    pub async fn value(self) -> Result<Bytes, Problem> {
        let limit = self.max_value;
        self.read(limit).await
    }

    /// The body as a JSON document around one value, which may need two bytes for each of its own.
    ///
    /// # Errors
    /// A problem if it is too long, too slow, cut off or not such a document.
    pub async fn json<T: DeserializeOwned>(self) -> Result<T, Problem> {
        let limit = 2 * self.max_value + JSON_OVERHEAD;
        parse(&self.read(limit).await?)
    }

    /// The body as a small JSON document, or the default if it is empty.
    ///
    /// # Errors
    /// As [`Payload::json`].
    pub async fn optional_json<T: DeserializeOwned + Default>(self) -> Result<T, Problem> {
        let bytes = self.read(JSON_OVERHEAD).await?;
        if bytes.is_empty() { Ok(T::default()) } else { parse(&bytes) }
    }

    /// The body as a JSON document around many values.
    ///
    /// # Errors
    /// As [`Payload::json`].
    pub async fn json_batch<T: DeserializeOwned>(self) -> Result<T, Problem> {
        let limit = (2 * self.max_value + JSON_OVERHEAD).max(MIN_BATCH);
        parse(&self.read(limit).await?)
    }

    async fn read(self, limit: usize) -> Result<Bytes, Problem> {
        let announced = self.body.size_hint().exact();
        if let Some(length) = announced.filter(|length| *length > limit as u64) {
            return Err(too_long(&format!("is {length} bytes long"), limit));
        }
        let length = announced.and_then(|length| usize::try_from(length).ok()).unwrap_or(limit);
        let budget = Arc::clone(&self.budget);
        let _held = reserve(&budget, length.min(self.budgeted))?;
        collect(self, limit).await
    }
}

fn reserve(budget: &Semaphore, length: usize) -> Result<SemaphorePermit<'_>, Problem> {
    let kib = u32::try_from(length.div_ceil(1024)).unwrap_or(u32::MAX);
    budget.try_acquire_many(kib).map_err(|_| {
        let what = Queue::Other("the memory for bodies of requests (67108864 bytes)");
        Problem::from(Error::Overloaded { what, executed: Executed::No })
    })
}

async fn collect(payload: Payload, limit: usize) -> Result<Bytes, Problem> {
    let Payload { body, http2, budgeted, mut memory, .. } = payload;
    let mut chunks = body.into_data_stream();
    let mut bytes = BytesMut::new();
    let mut transfer = Transfer::start();
    let slow = |_| Problem::new(StatusCode::REQUEST_TIMEOUT, "SLOWBODY", TOO_SLOW);
    while let Some(chunk) = timeout_at(transfer.deadline(), chunks.next()).await.map_err(slow)? {
        let chunk = chunk.map_err(|error| {
            let detail = format!("the body could not be read: {error}");
            Problem::new(StatusCode::BAD_REQUEST, "INVALID", detail)
        })?;
        if bytes.len() + chunk.len() > limit {
            return Err(too_long("is longer", limit));
        }
        memory.resize((bytes.len() + chunk.len()).saturating_sub(budgeted))?;
        bytes.extend_from_slice(&chunk);
        transfer.advance(chunk.len());
    }
    // hyper reports RST_STREAM with NO_ERROR as the end of the body, although the upload was aborted.
    if http2 && !chunks.is_end_stream() {
        return Err(Error::invalid("the stream was reset before the end of the body").into());
    }
    Ok(bytes.freeze())
}

fn too_long(how: &str, limit: usize) -> Problem {
    let detail = format!("the body {how}; the limit is {limit} bytes");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "INVALID", detail)
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    if let Err(error) = std::str::from_utf8(bytes) {
        let at = error.valid_up_to();
        return Err(Error::invalid(format!("the body is not UTF-8 (byte {at})")).into());
    }
    if bytes.len() > MAX_JSON_ELEMENTS && elements(bytes) > MAX_JSON_ELEMENTS {
        let detail = format!("the body has more than {MAX_JSON_ELEMENTS} elements");
        return Err(Error::invalid(format!("{detail}, so it is not the JSON expected")).into());
    }
    let wrong = |error| Error::invalid(format!("the body is not the JSON expected: {error}"));
    serde_json::from_slice(bytes).map_err(|error| wrong(error).into())
}

/// An upper bound on the array elements and object fields in JSON text.
fn elements(json: &[u8]) -> usize {
    let mut count = 0;
    let mut in_string = false;
    let mut escaped = false;
    for byte in json {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => in_string = !in_string,
            b',' | b'[' | b'{' if !in_string => count += 1,
            _ => {}
        }
    }
    count
}

fn media_type(text: &str) -> String {
    text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}
