//! An HTTP front end over an in-memory node, for tests.

use std::convert::identity;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Request, StatusCode};
use bytes::Bytes;
use kvorum_auth::Authenticator;
use serde_json::Value;
use tower::ServiceExt;

use super::{Api, Http};
use crate::backend::memory::Memory;
use crate::data::Data;
use crate::telemetry::Metrics;
use crate::watch::Watches;

/// A front end over a memory.
pub struct Page {
    pub memory: Arc<Memory>,
    http: Http,
}

/// What came back.
pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Answer {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("{:?}", self.body))
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

impl Page {
    pub fn new() -> Page {
        Page::with_compat_keyspace("default")
    }

    pub fn with_compat_keyspace(name: &str) -> Page {
        Page::with(name, &Authenticator::open(), identity)
    }

    pub fn with_users(authenticator: &Authenticator) -> Page {
        Page::with("default", authenticator, identity)
    }

    pub fn with(
        compat_keyspace: &str,
        authenticator: &Authenticator,
        more_routes: fn(Api) -> Api,
    ) -> Page {
        let memory = Memory::new();
        let data = Data::new(Arc::clone(&memory) as Arc<_>, compat_keyspace);
        let data = data.limited_by(authenticator);
        let metrics = Metrics::of_process().unwrap();
        let data = data.with_redis(crate::data::CommandRunner::new(0, authenticator.clone()));
        let watches = Watches::new(data.clone(), authenticator.clone());
        Page { memory, http: Http::new(data, authenticator.clone(), metrics, watches, more_routes) }
    }

    pub fn open_to(self, origin: &'static str) -> Page {
        Page { http: self.http.open_to(Some(&HeaderValue::from_static(origin))), ..self }
    }

    pub async fn send(
        &self,
        method: &str,
        uri: &str,
        headers: &[(&str, &str)],
        body: impl Into<Body>,
    ) -> Answer {
        let mut request = Request::builder().method(method).uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(body.into()).unwrap();
        let response = self.http.clone().router().oneshot(request).await.unwrap();
        let status = response.status();
        let headers = response.headers().clone();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        Answer { status, headers, body }
    }

    pub async fn get(&self, uri: &str) -> Answer {
        self.send("GET", uri, &[], Body::empty()).await
    }

    pub async fn json(&self, method: &str, uri: &str, body: &Value) -> Answer {
        self.send(method, uri, &[("Content-Type", "application/json")], body.to_string()).await
    }
}
