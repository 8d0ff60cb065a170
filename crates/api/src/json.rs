//! The interface of distributed-key-value-store: one JSON object in, one out, over TCP and without
//! framing. A client proves itself with a token in every request.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kvorum_auth::{Authenticator, Reason};
use kvorum_config::TokenSecret;
use kvorum_core::{Error, Expiry, Identity, Op, Outcome, Want};
use kvorum_node::Incoming;
use metrics::{counter, gauge};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::backend::Pending;
use crate::data::unsent::Unsent;
use crate::data::{Call, Data, JsonChunks, Lookup};

/// How long a client may take to send a request.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How often the keys of this node are counted for its metrics.
const COUNT: Duration = Duration::from_secs(1);
/// Room in a request beside its value, in bytes.
const OVERHEAD: usize = 64 << 10;
/// The memory for requests that are being received, of all connections together.
const MEMORY: usize = 64 << 20;
/// In pieces of so many bytes.
const PAGE: usize = 4 << 10;

/// The interface, ready to be served. Clones share it.
#[derive(Clone, Debug)]
pub struct Json {
    data: Data,
    authenticator: Authenticator,
    secret: TokenSecret,
    /// Pages of memory for requests that are being received.
    memory: Arc<Semaphore>,
}

#[derive(Deserialize)]
struct Request<'a> {
    action: Option<String>,
    key: Option<String>,
    token: Option<String>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

impl Json {
    pub fn new(data: Data, authenticator: Authenticator, secret: TokenSecret) -> Json {
        Json { data, authenticator, secret, memory: Arc::new(Semaphore::new(MEMORY / PAGE)) }
    }

    /// Serves until `stop` resolves.
    pub fn serve(self, incoming: Incoming, stop: Pending<'static, ()>) -> Pending<'static, ()> {
        Box::pin(self.serve_until(incoming, stop))
    }

    async fn serve_until(self, mut incoming: Incoming, mut stop: Pending<'static, ()>) {
        let mut open = JoinSet::new();
        let mut counts = tokio::time::interval(COUNT);
        loop {
            tokio::select! {
                _ = counts.tick() => gauge!("storage_size").set(self.data.status().keys as f64),
                (connection, client) = incoming.accept() => {
                    let json = self.clone();
                    open.spawn(async move {
                        let served = json.converse(connection, client.ip());
                        if let Err(error) = kvorum_auth::on_behalf_of(Some(client.ip()), served).await {
                            tracing::debug!(%error, "a connection of the JSON interface ended");
                        }
                    });
                }
                Some(_) = open.join_next() => {}
                () = &mut stop => return,
            }
        }
    }

    async fn converse(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        client: IpAddr,
    ) -> std::io::Result<()> {
        let mut input = BytesMut::new();
        let mut scanner = Scanner::default();
        let mut held = None;
        let longest = 2 * self.data.max_value() + OVERHEAD;
        loop {
            while let Some(end) = scanner.end_of_object(&input) {
                let request = input.split_to(end).freeze();
                scanner = Scanner::default();
                let answer = self.answer(&request, client).await;
                self.send(answer, &mut stream).await?;
            }
            if scanner.is_lost || input.len() > longest {
                let answer = json!({ "error": format!("a request is one JSON object of at most {longest} bytes") });
                return stream.write_all(answer.to_string().as_bytes()).await;
            }
            held = self.hold(held, input.len());
            if held.is_none() {
                let error = format!(
                    "Too many requests are being received (limit: {MEMORY} bytes); try again"
                );
                let answer = json!({ "error": error });
                return stream.write_all(answer.to_string().as_bytes()).await;
            }
            match timeout(TIMEOUT, stream.read_buf(&mut input)).await {
                Ok(Ok(0)) | Err(_) => return Ok(()),
                Ok(read) => read?,
            };
        }
    }

    async fn send(
        &self,
        answer: JsonChunks,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> std::io::Result<()> {
        let mut unsent = Unsent::new(&self.data.request_memory(), self.data.buffers());
        unsent.hold(answer.weight());
        for chunk in answer {
            for piece in chunk.as_bytes().chunks(JsonChunks::SMALL_BYTES) {
                tokio::select! {
                    biased;
                    written = stream.write_all(piece) => written?,
                    () = unsent.stalled() => return Err(std::io::ErrorKind::TimedOut.into()),
                }
                unsent.advance(piece.len());
            }
        }
        Ok(())
    }

    /// Holds memory for so many bytes that have been received, which all connections share: who sends
    /// them has not shown a token yet. Nothing if there is none left.
    fn hold(
        &self,
        held: Option<OwnedSemaphorePermit>,
        bytes: usize,
    ) -> Option<OwnedSemaphorePermit> {
        let pages = bytes.div_ceil(PAGE);
        let Some(mut held) = held else {
            let pages = u32::try_from(pages).ok()?;
            return Arc::clone(&self.memory).try_acquire_many_owned(pages).ok();
        };
        if held.num_permits() > pages {
            drop(held.split(held.num_permits() - pages));
        } else {
            let more = u32::try_from(pages - held.num_permits()).ok()?;
            held.merge(Arc::clone(&self.memory).try_acquire_many_owned(more).ok()?);
        }
        Some(held)
    }

    async fn answer(&self, request: &[u8], client: IpAddr) -> JsonChunks {
        let Ok(request) = serde_json::from_slice::<Request<'_>>(request) else {
            return JsonChunks::new(json!({ "error": "Invalid request" }));
        };
        let identity = match request.token.as_deref().and_then(|token| self.identify(token)) {
            Some(Ok(identity)) => identity,
            refused => {
                self.authenticator.failed(client, "a token of legacy_json_port");
                let Some(Err(Reason::Suspended(why))) = refused else {
                    return JsonChunks::new(json!({ "error": "Invalid or missing auth token" }));
                };
                let error = Error::NotServing(why.into());
                return JsonChunks::new(json!({ "success": false, "error": error.to_string() }));
            }
        };
        if let Err(error) = self.authenticator.charge_address(Some(client)) {
            return JsonChunks::new(json!({ "success": false, "error": error.to_string() }));
        }
        let action = request.action.as_deref().unwrap_or_default();
        let method = ["get", "set", "delete"].into_iter().find(|known| *known == action);
        let Some(method) = method else {
            return JsonChunks::new(json!({ "error": "Invalid action" }));
        };
        counter!("request_count_total", "method" => method).increment(1);
        let done = self.run(&identity, method, request.key.unwrap_or_default(), request.value);
        match done.await {
            Ok(answer) => answer,
            Err(error) => JsonChunks::new(json!({ "success": false, "error": error.to_string() })),
        }
    }

    /// `None` if the token is not genuine.
    fn identify(&self, token: &str) -> Option<Result<Identity, Reason>> {
        let claims = kvorum_auth::legacy_claims(self.secret.bytes(), token)?;
        if !self.authenticator.is_required() {
            return Some(Ok(self.authenticator.unauthenticated().identity));
        }
        Some(self.authenticator.by_claims(&claims).map(|login| login.identity))
    }

    async fn run(
        &self,
        identity: &Identity,
        method: &str,
        key: String,
        value: Option<&RawValue>,
    ) -> Outcome<JsonChunks> {
        let key = Bytes::from(key);
        let op = match method {
            "get" => Op::Get { key, want: Want::Value },
            "delete" => Op::Delete { key },
            _ => {
                let value = value.ok_or(Error::invalid("value is needed"))?;
                let value = Bytes::copy_from_slice(value.get().as_bytes());
                Op::Put { key, value, expiry: Expiry::Never, tag: 0 }
            }
        };
        let reply = self.data.run(identity, Call::new(self.data.compat_keyspace(), op)).await?;
        let missing = || JsonChunks::new(json!({ "success": false, "error": "Key not found" }));
        Ok(match reply {
            kvorum_core::Reply::Written { was_live: false, .. } if method == "delete" => missing(),
            kvorum_core::Reply::Written { .. } => JsonChunks::new(json!({ "success": true })),
            reply => match Lookup::try_from(reply)? {
                Lookup::Found(item) => found(&item.value),
                Lookup::Missing(_) => missing(),
            },
        })
    }
}

/// The response with a value: as it is if it is JSON, else as a string.
fn found(value: &[u8]) -> JsonChunks {
    match serde_json::from_slice::<&RawValue>(value) {
        Ok(value) => JsonChunks::verbatim(format!("{{\"success\":true,\"value\":{value}}}")),
        Err(_) => {
            JsonChunks::new(json!({ "success": true, "value": String::from_utf8_lossy(value) }))
        }
    }
}

/// Finds the end of an object while it arrives, looking at each byte once.
#[derive(Debug, Default)]
struct Scanner {
    at: usize,
    depth: usize,
    in_text: bool,
    escaped: bool,
    /// What came is no object.
    is_lost: bool,
}

impl Scanner {
    fn end_of_object(&mut self, input: &[u8]) -> Option<usize> {
        for &byte in input.get(self.at..).unwrap_or_default() {
            self.at += 1;
            match byte {
                _ if self.escaped => self.escaped = false,
                b'\\' if self.in_text => self.escaped = true,
                b'"' if self.depth > 0 => self.in_text = !self.in_text,
                _ if self.in_text => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' if self.depth > 0 => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Some(self.at);
                    }
                }
                byte if self.depth == 0 && !byte.is_ascii_whitespace() => self.is_lost = true,
                _ => {}
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::backend::memory::Memory;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// What jsonwebtoken's `sign({username: "ann"}, "key")` gives, without a time.
    fn token() -> String {
        use base64::Engine;
        use base64::engine::general_purpose::URL_SAFE_NO_PAD;
        use hmac::{Hmac, KeyInit, Mac};
        let part = |text: &str| URL_SAFE_NO_PAD.encode(text);
        let message = format!("{}.{}", part(r#"{"alg":"HS256"}"#), part(r#"{"username":"ann"}"#));
        let mut code = Hmac::<sha2::Sha256>::new_from_slice(b"key").unwrap();
        code.update(message.as_bytes());
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(code.finalize().into_bytes()))
    }

    fn interface() -> Json {
        let data = Data::new(Memory::new() as Arc<_>, "default");
        Json::new(data, Authenticator::open(), TokenSecret::new("key").unwrap())
    }

    #[tokio::test]
    async fn values_of_every_type_round_trip() {
        let json = interface();
        let say = async |action: &str, rest: &str| {
            let token = token();
            let request = format!(r#"{{"action":"{action}","key":"k","token":"{token}"{rest}}}"#);
            json.answer(request.as_bytes(), HERE).await.collect::<String>()
        };
        let missing = r#"{"error":"Key not found","success":false}"#;
        assert_eq!(say("get", "").await, missing);
        for value in ["\"text\"", "1.50", "123456789012345678901234567890", "[null,{\"a\":1}]"] {
            assert_eq!(say("set", &format!(",\"value\":{value}")).await, r#"{"success":true}"#);
            assert_eq!(say("get", "").await, format!("{{\"success\":true,\"value\":{value}}}"));
        }
        assert_eq!(say("delete", "").await, r#"{"success":true}"#);
        assert_eq!(say("delete", "").await, missing);
        assert_eq!(say("drop", "").await, r#"{"error":"Invalid action"}"#);
        let refused = r#"{"error":"Invalid or missing auth token"}"#;
        for request in [r#"{"action":"get","key":"k"}"#, r#"{"action":"get","token":"x.y.z"}"#] {
            assert_eq!(json.answer(request.as_bytes(), HERE).await.collect::<String>(), refused);
        }
    }

    #[tokio::test]
    async fn valid_token_learns_why_logins_are_suspended() {
        let world = kvorum_auth::testing::World::new();
        world.authenticator.expire("the users are stale".to_owned());
        let json = Json { authenticator: world.authenticator.clone(), ..interface() };
        let request = format!(r#"{{"action":"get","key":"k","token":"{}"}}"#, token());
        let answer = json.answer(request.as_bytes(), HERE).await.collect::<String>();
        assert!(answer.contains("the users are stale"), "{answer}");
        drop(json);
        assert!(world.record().contains("a token of legacy_json_port"));
    }

    #[tokio::test]
    async fn unauthenticated_bodies_share_memory_budget() {
        let json = interface();
        let held = json.hold(None, MEMORY - PAGE).unwrap();
        let more = json.hold(None, 1).unwrap();
        assert!(json.hold(None, 1).is_none());
        let held = json.hold(Some(held), PAGE);
        assert!(json.hold(Some(more), MEMORY / 2).is_some());
        assert!(json.hold(held, MEMORY + 1).is_none());
        assert!(json.hold(None, MEMORY).is_some(), "all of it is free again");
    }

    #[tokio::test]
    async fn requests_end_where_their_object_does() {
        let (mut client, server) = tokio::io::duplex(4096);
        let json = interface();
        let served = tokio::spawn(async move { json.converse(server, HERE).await });
        client.write_all(b" {\"action\":\"a }\\\"{\"").await.unwrap();
        client.write_all(b"}{\"action\":[{}]}x").await.unwrap();
        let mut told = String::new();
        client.read_to_string(&mut told).await.unwrap();
        let refused = r#"{"error":"Invalid or missing auth token"}"#;
        let (first, rest) = told.split_at(refused.len());
        assert_eq!(first, refused);
        assert!(rest.starts_with(r#"{"error":"Invalid request"}{"error":"a request is one"#));
        served.await.unwrap().unwrap();
    }
}
