//! `GET /v1/subscribe`: pub/sub messages as server-sent events.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::stream;
use http::{Extensions, HeaderMap, StatusCode};
use kvorum_auth::{Author, Credentials, Privilege};
use kvorum_core::{Error, Identity, Outcome};
use kvorum_node::{STOPPING, Topic, TopicKind};
use serde_json::json;

use super::api::{Api, Doc, Verb};
use super::app::App;
use super::command::RedisReply;
use super::event_source::{HEADERS, MEDIA_TYPE};
use super::problem::Problem;
use super::uri::Query;
use crate::data::subscription::Messages;
use crate::stream_login::StreamLogin;

/// An idle stream sends a comment this often, and checks its login and for a shutdown.
const HEARTBEAT: Duration = Duration::from_secs(1);
const PARAMETERS: [(&str, TopicKind); 3] = [
    ("channel", TopicKind::Channel),
    ("pattern", TopicKind::Pattern),
    ("shard_channel", TopicKind::Shard),
];

pub fn routes(api: Api) -> Api {
    let doc = Doc::new("Subscribe to pub/sub messages; each server-sent event is a Redis reply.")
        .query("channel", "As for SUBSCRIBE. Exactly one parameter is needed.")
        .query("pattern", "As for PSUBSCRIBE.")
        .query("shard_channel", "As for SSUBSCRIBE.")
        .answers::<RedisReply>(MEDIA_TYPE);
    api.route(Verb::Get, "/v1/subscribe", Privilege::User, subscribe, &doc)
}

async fn subscribe(
    State(app): State<App>,
    author: Author,
    query: Query,
    headers: HeaderMap,
    extensions: Extensions,
) -> Result<Response, Problem> {
    let topic = topic(&query)?;
    let identity = author.identity.clone();
    let login = StreamLogin::new(Credentials::of_request(&headers, &extensions));
    let (first, later) = app.data().subscribe(author, topic).await?;
    let subscriber = Subscriber { app, identity, login, first: Some(first), later };
    let events = stream::unfold(Some(subscriber), |subscriber| async {
        let mut subscriber = subscriber?;
        let (text, next) = match subscriber.next_events().await {
            Ok(text) => (text, Some(subscriber)),
            Err(problem) => (format!("event: error\ndata: {}\n\n", problem.document()), None),
        };
        Some((Ok::<_, Infallible>(text), next))
    });
    Ok((HEADERS, Body::from_stream(events)).into_response())
}

fn topic(query: &Query) -> Outcome<Topic> {
    query.only(&PARAMETERS.map(|(name, _)| name))?;
    let given = PARAMETERS
        .into_iter()
        .find_map(|(name, kind)| Some(Topic { kind, name: query.bytes(name)? }));
    given
        .filter(|_| query.count() == 1)
        .ok_or_else(|| Error::invalid("exactly one channel, pattern or shard_channel is needed"))
}

struct Subscriber {
    app: App,
    /// The user as the session knows it.
    identity: Identity,
    login: StreamLogin,
    first: Option<Bytes>,
    later: Messages,
}

impl Subscriber {
    async fn next_events(&mut self) -> Result<String, Problem> {
        let replies = match self.first.take() {
            Some(first) => first,
            None => match tokio::time::timeout(HEARTBEAT, self.later.recv()).await {
                Ok(Some(replies)) => replies,
                Ok(None) => return Err(ended("it fell behind, missed messages or was killed")),
                Err(_) => Bytes::new(),
            },
        };
        if self.app.watches().is_closed() {
            return Err(STOPPING.into());
        }
        // This follows the wait, so that no message passes that was published after a revocation.
        let renewed = self.login.renew(self.app.authenticator()).await?;
        if renewed.is_some_and(|user| user.permissions() != self.identity.permissions()) {
            return Err(ended("its user's permissions have changed"));
        }
        encode_events(&replies).ok_or_else(|| ended("a message is malformed"))
    }
}

fn ended(reason: &str) -> Problem {
    let detail = format!("the subscription has ended: {reason}");
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE", detail)
}

/// JSON escapes line breaks, so no channel or message can start a field of its own.
fn encode_events(mut replies: &[u8]) -> Option<String> {
    let mut events = String::from(if replies.is_empty() { ":\n\n" } else { "" });
    let mut elements = usize::MAX;
    while !replies.is_empty() {
        let reply = RedisReply::decode(&mut replies, &mut elements)?;
        events.extend(["data: ", &json!(reply).to_string(), "\n\n"]);
    }
    Some(events)
}
