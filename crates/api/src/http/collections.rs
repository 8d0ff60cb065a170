//! `GET /v1/keyspaces/{ks}/collections/{key}`.

use axum::extract::State;
use axum::http::header::ETAG;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use kvorum_core::{Op, ValueType, Want};
use serde_json::json;

use super::api::{Api, Doc, Verb};
use super::app::{App, Caller};
use super::keys::{RequestOptions, etag, max_bytes, run_headers, unmodified};
use super::problem::Problem;
use super::streamed::StreamedJson;
use super::uri::{Path, Query};
use super::{body, list, text};
use crate::data::{CollectionPage, Contents, Element, Paging};

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::User;
    let doc = Doc::new("The elements of a hash, list, set, sorted set or stream, page by page.")
        .query(
            "limit",
            "Elements per page: 1 to 1000, 100 when absent. A hint for hashes and sets.",
        )
        .query("cursor", "The cursor of the previous page.")
        .query("reverse", "true to begin at the end of a sorted set or stream.")
        .query("max_bytes", "Return at most so many bytes of each field and value.")
        .header("If-None-Match", "304 if the collection has one of these ETags.")
        .answers::<body::Collection<'_>>("application/json");
    api.route(Verb::Get, "/v1/keyspaces/{ks}/collections/{key}", User, read, &run_headers(doc))
}

async fn read(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    query: Query,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    query.only(&["limit", "cursor", "max_bytes", "reverse"])?;
    let limit = max_bytes(&query)?.unwrap_or(usize::MAX);
    let cursor = query.text("cursor")?.unwrap_or_default();
    let paging =
        Paging { cursor: &cursor, limit: list::limit(&query)?, reverse: query.flag("reverse")? };
    let op = Op::Get { key: path.bytes("key"), want: Want::Header };
    let call = RequestOptions::of(&headers)?.call(path.keyspace()?, op);
    if let Some(item) = unmodified(&app, &identity, || call.clone(), &headers).await?
        && item.header.value_type.is_collection()
    {
        return Ok((StatusCode::NOT_MODIFIED, [(ETAG, etag(item.header.version))]).into_response());
    }
    match app.data().collection(&identity, call, paging).await? {
        Contents::Page(page) => {
            let body = StreamedJson(json!(collection(&page, limit)));
            Ok(([(ETAG, etag(page.header.version))], body).into_response())
        }
        Contents::Missing(version) => Err(Problem::no_value(version)),
        Contents::WrongType(ValueType::STRING) => {
            Err(Problem::wrong_type("the key holds a string, not a collection"))
        }
        Contents::WrongType(other) => {
            Err(Problem::wrong_type(format!("the key became a {} during the read", other.name())))
        }
    }
}

fn collection(page: &CollectionPage, limit: usize) -> body::Collection<'_> {
    body::Collection {
        cursor: page.cursor.as_deref(),
        elements: page.elements.iter().map(|one| element(one, limit)).collect(),
        expires_at_ms: Some(page.header.expire_ms).filter(|ms| *ms > 0),
        size: page.size,
        r#type: page.header.value_type.name(),
        version: page.header.version.to_string(),
    }
}

fn element(element: &Element, limit: usize) -> body::Element<'_> {
    let valued = |field, value| valued(field, value, limit);
    match element {
        Element::Field(field, value) => valued(Some(field), value),
        Element::Indexed(index, value) => {
            body::Element { index: Some(*index), ..valued(None, value) }
        }
        Element::Member(member) => valued(None, member),
        Element::Scored(member, score) => {
            body::Element { score: Some(score), ..valued(None, member) }
        }
        Element::Entry(id, fields) => {
            let fields = fields.iter().map(|(field, value)| valued(Some(field), value)).collect();
            body::Element { id: Some(id), fields: Some(fields), ..Default::default() }
        }
    }
}

fn valued<'a>(field: Option<&'a Bytes>, value: &'a Bytes, limit: usize) -> body::Element<'a> {
    let cut = |bytes: &'a Bytes| text::fields_of(text::truncate(bytes, limit));
    let length_if_cut = |bytes: &Bytes| Some(bytes.len()).filter(|length| *length > limit);
    let field_length = field.and_then(length_if_cut);
    let value_length = length_if_cut(value);
    let (field, field_base64) = field.map(cut).unwrap_or_default();
    let (value, value_base64) = cut(value);
    body::Element {
        field,
        field_base64,
        field_length,
        value,
        value_base64,
        value_length,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests;
