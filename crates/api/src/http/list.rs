//! `GET /v1/keyspaces/{ks}/keys`.

mod filter;

use axum::extract::State;
use axum::http::HeaderMap;
use kvorum_core::{Error, Outcome, Want};
use serde_json::json;

use super::api::{Api, Doc, Verb};
use super::app::{App, Caller};
use super::body;
use super::keys::{RequestOptions, run_headers};
use super::problem::Problem;
use super::streamed::StreamedJson;
use super::text;
use super::uri::{Path, Query};
use crate::data::{Scan, decode_cursor, encode_cursor};
use filter::Filter;

/// How many keys a page has unless the client says otherwise, and at most.
const DEFAULT_LIMIT: u64 = 100;
const MAX_LIMIT: u64 = 1000;

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::User;
    let doc = Doc::new("Keys that begin with a prefix, in the order of their slots, page by page.")
        .query("prefix", "The key prefix.")
        .query("match", "A Redis glob pattern.")
        .query("type", "Only keys of this type: string, hash, list, set, zset or stream.")
        .query("limit", "How many keys at most: 1 to 1000, 100 when absent.")
        .query("cursor", "The cursor of the previous page. Even an empty page may have one.")
        .query("values", "true for the values as well.")
        .answers::<body::Page<'_>>("application/json");
    api.route(Verb::Get, "/v1/keyspaces/{ks}/keys", User, list, &run_headers(doc))
}

async fn list(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    query: Query,
    headers: HeaderMap,
) -> Result<StreamedJson, Problem> {
    query.only(&["prefix", "limit", "cursor", "values", "match", "type"])?;
    let filter = Filter::of(&query)?;
    let with_values = query.flag("values")?;
    let RequestOptions { consistency, timeout, .. } = RequestOptions::of(&headers)?;
    let scan = Scan {
        keyspace: path.keyspace()?,
        prefix: filter.narrow(query.bytes("prefix").unwrap_or_default()),
        from: decode_cursor(&query.text("cursor")?.unwrap_or_default())?,
        limit: limit(&query)?,
        want: if with_values { Want::Value } else { Want::Header },
        consistency,
        timeout,
    };
    let page = filter.apply(app.data().scan(&identity, &scan).await?);
    let keys = page.items.iter().map(|item| text::item(item, with_values)).collect();
    let cursor = page.next.as_ref().map(encode_cursor);
    Ok(StreamedJson(json!(body::Page { cursor, keys })))
}

/// The parameter `limit` of a paged route.
///
/// # Errors
/// [`Error::Invalid`] outside of its range.
pub fn limit(query: &Query) -> Outcome<usize> {
    let limit = query.number("limit")?.unwrap_or(DEFAULT_LIMIT);
    let known = usize::try_from(limit).ok().filter(|_| (1..=MAX_LIMIT).contains(&limit));
    let wrong =
        || Error::invalid(format!("limit is {limit}; it must be between 1 and {MAX_LIMIT}"));
    known.ok_or_else(wrong)
}
