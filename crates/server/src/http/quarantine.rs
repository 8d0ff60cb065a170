//! Records in quarantine: `/v1/repair/quarantine`.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use kvorum_core::{Error, Outcome, Version};
use serde_json::json;

use super::api::{Api, Doc, Verb};
use super::app::{App, Caller};
use super::body;
use super::problem::Problem;
use super::streamed::StreamedJson;
use super::text;
use super::uri::{Path, Query};
use kvorum_api::data::QuarantinedRecord;

/// Where all of them are.
const ALL: &str = "/v1/repair/quarantine";
/// Where one of them is.
const ONE: &str = "/v1/repair/quarantine/{version}";

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::{Admin, Insight};
    let list = Doc::new("The records in quarantine on the node, in the order of their versions.")
        .query("from", "The version from which to go on: `next` of the page before.")
        .query("limit", "How many records at most: 1 to 1000, 100 when absent.")
        .answers::<body::Quarantine<'_>>("application/json");
    let clear = Doc::new("Drop all records from quarantine on the node.")
        .query("all", "Must be true.")
        .answers::<body::Dropped>("application/json");
    let show = Doc::new("One of the records in quarantine, with its value.")
        .answers::<body::Quarantined<'_>>("application/json");
    let remove = Doc::new("Drop a record from quarantine on the node.")
        .answers::<body::Dropped>("application/json");
    let again = Doc::new(
        "Write a record in quarantine again, as a new write, and drop it there when that is \
         acknowledged.",
    )
    .query("replace", "true to do so even if the key has a value now.")
    .answers::<body::Written>("application/json");
    api.route(Verb::Get, ALL, Insight, page, &list)
        .route(Verb::Delete, ALL, Admin, discard_all, &clear)
        .route(Verb::Get, ONE, Insight, one, &show)
        .route(Verb::Delete, ONE, Admin, discard, &remove)
        .route(Verb::Post, "/v1/repair/quarantine/{version}/restore", Admin, restore, &again)
}

async fn page(
    State(app): State<App>,
    Caller(identity): Caller,
    query: Query,
) -> Result<StreamedJson, Problem> {
    query.only(&["from", "limit"])?;
    let from = query.text("from")?.map(|text| version(&text)).transpose()?;
    let (records, next) =
        app.data().quarantine().list(&identity, from, query.number("limit")?).await?;
    let records = records.iter().map(|one| record(one, false)).collect();
    let next = next.map(|next| next.to_string());
    Ok(StreamedJson(json!(body::Quarantine { next, records })))
}

async fn one(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    query: Query,
) -> Result<StreamedJson, Problem> {
    query.only(&[])?;
    let version = version(&path.text("version")?)?;
    let found = app.data().quarantine().get(&identity, version).await?;
    found.map(|found| StreamedJson(json!(record(&found, true)))).ok_or_else(|| not_there(version))
}

async fn restore(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    query: Query,
) -> Result<Json<body::Written>, Problem> {
    query.only(&["replace"])?;
    let version = version(&path.text("version")?)?;
    let restored =
        app.data().quarantine().restore(&identity, version, query.flag("replace")?, None).await?;
    let written = restored.ok_or_else(|| not_there(version))?;
    Ok(Json(written.into()))
}

async fn discard(
    State(app): State<App>,
    Caller(identity): Caller,
    path: Path,
    query: Query,
) -> Result<Json<body::Dropped>, Problem> {
    query.only(&[])?;
    let version = version(&path.text("version")?)?;
    match app.data().quarantine().discard(&identity, version).await? {
        true => Ok(Json(body::Dropped { dropped: 1 })),
        false => Err(not_there(version)),
    }
}

async fn discard_all(
    State(app): State<App>,
    Caller(identity): Caller,
    query: Query,
) -> Result<Json<body::Dropped>, Problem> {
    query.only(&["all"])?;
    if !query.flag("all")? {
        return Err(Error::invalid("pass all=true to drop every record in quarantine").into());
    }
    Ok(Json(body::Dropped { dropped: app.data().quarantine().discard_all(&identity).await? }))
}

fn version(text: &str) -> Outcome<Version> {
    text.parse().map_err(|error| Error::invalid(format!("{text:?}: {error}")))
}

fn not_there(version: Version) -> Problem {
    let detail = format!("no record of version {version} is in quarantine on this node");
    Problem::new(StatusCode::NOT_FOUND, "NOTFOUND", detail)
}

fn record(one: &QuarantinedRecord, with_value: bool) -> body::Quarantined<'_> {
    let record = &one.record;
    // The key is empty if the caller may not see it.
    let (key, key_base64) = text::fields(Some(&record.key).filter(|key| !key.is_empty()));
    let (value, value_base64) = text::fields(record.value.as_ref().filter(|_| with_value));
    body::Quarantined {
        key,
        key_base64,
        value,
        value_base64,
        version: record.header.version.to_string(),
        keyspace: one.keyspace.clone(),
        cause: one.cause(),
        since_ms: record.since_ms,
        deletion: record.header.tombstone,
        value_length: record.value.as_ref().map(|value| value.len()),
        expires_at_ms: Some(record.header.expire_ms).filter(|ms| *ms > 0),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kvorum_auth::testing::{World, basic};
    use kvorum_core::{Header, Hlc, KeyspaceId, Slot, ValueType, Writer};
    use kvorum_node::{Cause, Quarantined};

    use super::super::tests::{page, page_with_users};
    use super::*;
    use kvorum_api::backend::memory::WALL_MS;

    fn version(count: u64) -> Version {
        Version { hlc: Hlc(count), writer: Writer(1) }
    }

    /// A record of the eventual keyspace.
    fn kept(count: u64, key: &'static [u8], value: Option<&'static str>) -> Quarantined {
        let version = version(count);
        let tombstone = value.is_none();
        Quarantined {
            cause: Cause::Leftover,
            since_ms: 7,
            keyspace: KeyspaceId(2),
            slot: Slot::of(key),
            key: Bytes::from_static(key),
            header: Header {
                version,
                tombstone,
                value_type: ValueType::STRING,
                tag: 0,
                expire_ms: 0,
                value_len: 0,
            },
            value: value.map(Bytes::from),
        }
    }

    fn path(count: u64, rest: &str) -> String {
        format!("{ALL}/{}{rest}", version(count))
    }

    #[tokio::test]
    async fn lists_records_in_pages_and_shows_values() {
        let page = page();
        for record in
            [kept(1, b"a", Some("one")), kept(2, b"\xff", Some("two")), kept(3, b"c", None)]
        {
            page.memory.set_aside(record);
        }
        let first = page.get(&format!("{ALL}?limit=2")).await.json();
        let expected = json!({
            "key": "a", "version": version(1).to_string(), "keyspace": "eventual",
            "cause": "leftover", "since_ms": 7, "deletion": false, "value_length": 3,
        });
        assert_eq!(first["records"][0], expected);
        assert_eq!(first["records"][1]["key_base64"], "/w==");
        assert_eq!(first["next"], version(3).to_string());
        let rest = page.get(&format!("{ALL}?from={}", version(3))).await.json();
        assert_eq!((&rest["records"][0]["deletion"], &rest["next"]), (&json!(true), &json!(null)));
        assert_eq!(page.get(&path(2, "")).await.json()["value"], "two");
        assert_eq!(page.get(&path(4, "")).await.status, StatusCode::NOT_FOUND);
        for wrong in ["?limit=0", "?limit=1001", "?from=x", "/x"] {
            let answer = page.get(&format!("{ALL}{wrong}")).await;
            assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{wrong}");
        }
    }

    #[tokio::test]
    async fn keys_and_values_are_hidden_without_data_permission() {
        let world = World::new();
        let page = page_with_users(&world.authenticator);
        page.memory.set_aside(kept(1, b"a", Some("one")));
        let send = async |user: &str, uri: &str| {
            page.send("GET", uri, &[("authorization", &basic(user, "password"))], "").await
        };
        let listed = send("operator", ALL).await.json()["records"][0].clone();
        assert_eq!((&listed["key"], &listed["cause"]), (&json!(null), &json!("leftover")));
        assert_eq!(send("operator", &path(1, "")).await.status, StatusCode::FORBIDDEN);
        assert_eq!(send("admin", &path(1, "")).await.json()["value"], "one");
        let activity = send("operator", "/v1/activity").await.json();
        assert_eq!(activity["hot_keys"], json!([]));
        assert_eq!(activity["slow"][0]["key_start"], json!(null));
    }

    #[tokio::test]
    async fn restore_rewrites_key_and_removes_record() {
        let page = page();
        page.memory.set_aside(kept(1, b"a", Some("old")));
        let restored = page.json("POST", &path(1, "/restore"), &json!(null)).await.json();
        let found = page.get("/v1/keyspaces/eventual/keys/a").await.json();
        assert_eq!((&found["value"], &found["version"]), (&json!("old"), &restored["version"]));
        assert_ne!(restored["version"], version(1).to_string());
        let again = page.json("POST", &path(1, "/restore"), &json!(null)).await;
        assert_eq!(again.status, StatusCode::NOT_FOUND);
    }

    #[tokio::test]
    async fn restore_rejects_expired_corrupt_and_unconfirmed_overwrite() {
        let page = page();
        let mut expired = kept(1, b"a", Some("old"));
        expired.header.expire_ms = WALL_MS;
        let mut lost = kept(2, b"a", Some("old"));
        lost.value = None;
        page.json("PUT", "/v1/keyspaces/eventual/keys/b", &json!({ "value": "new" })).await;
        for record in [expired, lost, kept(3, b"b", None)] {
            page.memory.set_aside(record);
        }
        for (count, why) in [(1, "expired"), (2, "corrupt"), (3, "replace")] {
            let refused = page.json("POST", &path(count, "/restore"), &json!(null)).await;
            assert_eq!(refused.status, StatusCode::BAD_REQUEST, "{count}");
            assert!(refused.json()["detail"].as_str().unwrap().contains(why), "{count}");
            assert_eq!(page.get(&path(count, "")).await.status, StatusCode::OK, "{count}");
        }
        let restored = page.json("POST", &path(3, "/restore?replace=true"), &json!(null)).await;
        assert_eq!(restored.status, StatusCode::OK);
        let gone = page.get("/v1/keyspaces/eventual/keys/b").await;
        assert_eq!(gone.status, StatusCode::NOT_FOUND);
    }

    #[tokio::test]
    async fn failed_restore_write_keeps_record() {
        let page = page();
        page.memory.set_aside(kept(1, b"a", Some("old")));
        page.memory.fail_with(Error::Unavailable { need: 2, live: 1 });
        let failed = page.json("POST", &path(1, "/restore?replace=true"), &json!(null)).await;
        assert_eq!(failed.status, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(page.get(&path(1, "")).await.status, StatusCode::OK);
    }

    #[tokio::test]
    async fn drops_one_record_or_explicitly_all() {
        let page = page();
        for count in 1..=3 {
            page.memory.set_aside(kept(count, b"a", Some("old")));
        }
        let one = page.json("DELETE", &path(2, ""), &json!(null)).await.json();
        assert_eq!(one["dropped"], 1);
        let again = page.json("DELETE", &path(2, ""), &json!(null)).await;
        assert_eq!(again.status, StatusCode::NOT_FOUND);
        let unsaid = page.json("DELETE", ALL, &json!(null)).await;
        assert_eq!(unsaid.status, StatusCode::BAD_REQUEST);
        let all = page.json("DELETE", &format!("{ALL}?all=true"), &json!(null)).await.json();
        assert_eq!(all["dropped"], 2);
        assert_eq!(page.get(ALL).await.json()["records"], json!([]));
    }
}
