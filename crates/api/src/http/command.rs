//! `POST /v1/keyspaces/{ks}/command`.

mod reply;

use axum::extract::State;
use axum::http::HeaderMap;
use bytes::Bytes;
use kvorum_auth::{Author, Privilege};
use kvorum_core::{Error, Executed, Outcome};
use kvorum_node::CommandFailure;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::api::{Api, Doc, Verb};
use super::app::App;
use super::keys::RequestOptions;
use super::payload::Payload;
use super::problem::Problem;
use super::streamed::StreamedJson;
use super::text;
use super::uri::{Path, Query};
use reply::MAX_ELEMENTS;
pub use reply::RedisReply;

pub fn routes(api: Api) -> Api {
    let doc = Doc::new("Run one non-blocking Redis data command with the caller's permissions.")
        .takes::<RedisCommand>("application/json")
        .answers::<RedisResult>("application/json");
    api.route(Verb::Post, "/v1/keyspaces/{ks}/command", Privilege::User, run, &doc)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RedisCommand {
    /// The name and the arguments. Exactly one of the two fields is needed.
    command: Option<Vec<String>>,
    /// The same with every word in base64.
    command_base64: Option<Vec<String>>,
}

impl RedisCommand {
    fn into_words(self) -> Outcome<Vec<Bytes>> {
        match (self.command, self.command_base64) {
            (Some(words), None) => Ok(words.into_iter().map(Bytes::from).collect()),
            (None, Some(words)) => {
                words.into_iter().map(|word| text::bytes("command", None, Some(word))).collect()
            }
            _ => Err(Error::invalid("exactly one of command and command_base64 is needed")),
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct RedisResult {
    reply: RedisReply,
}

async fn run(
    State(app): State<App>,
    author: Author,
    path: Path,
    query: Query,
    headers: HeaderMap,
    payload: Payload,
) -> Result<StreamedJson, Problem> {
    let words = payload.json::<RedisCommand>().await?.into_words()?;
    query.only(&[])?;
    let RequestOptions { consistency, min_version, timeout, key } = RequestOptions::of(&headers)?;
    if consistency.is_some() || timeout.is_some() || min_version.is_some() || key.is_some() {
        return Err(Error::invalid(
            "a command takes no consistency, minimum version, timeout or idempotency key",
        )
        .into());
    }

    let encoded = app.data().redis_command(author, path.keyspace()?, words).await?;
    let mut left = MAX_ELEMENTS;
    let reply = RedisReply::decode(&mut &*encoded, &mut left).ok_or_else(|| {
        let text = format!(
            "the reply exceeds {MAX_ELEMENTS} elements: ask for less or use the Redis port"
        );
        CommandFailure::new("ERR", &text, Executed::Unknown)
    })?;
    Ok(StreamedJson(json!(RedisResult { reply })))
}

#[cfg(test)]
mod tests;
