//! Fuzz entry points for the HTTP front end (`fuzz/README.md`). The targets supply the node.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use kvorum_auth::Authenticator;
use kvorum_core::{Error, Layout, NodeId, Now, Outcome, Reply, ScanLimit, Version};
use kvorum_node::{KeyChange, NodeView, QuarantinePage, Status};
use tower::ServiceExt;

use crate::backend::{Backend, Pending};
use crate::data::Data;
use crate::http::Http;
use crate::telemetry::Metrics;
use crate::watch::Watches;

/// A node that answers at once.
pub trait Node: NodeView + Send + Sync {
    /// The answer to a request.
    fn run(&self, request: &kvorum_core::Request) -> Outcome<Reply>;
}

/// The HTTP front end of a node.
pub struct Rest {
    router: crate::http::Rest,
    runtime: tokio::runtime::Runtime,
}

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The status.
    pub status: u16,
    /// The content type.
    pub content_type: String,
    /// The body.
    pub body: Bytes,
}

impl fmt::Debug for Rest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Rest")
    }
}

impl Rest {
    /// The front end over a node.
    ///
    /// # Panics
    /// If the system lacks what a runtime needs.
    #[must_use]
    pub fn new(node: Arc<dyn Node>) -> Rest {
        let authenticator = Authenticator::open();
        let metrics = Metrics::of_process().expect("nobody else records metrics");
        let data = Data::new(Arc::new(NodeBackend(node)), "default");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let watches = Watches::new(data.clone(), authenticator.clone());
        Rest {
            router: Http::new(data, authenticator, metrics, watches, |api| api).router(),
            runtime: runtime.expect("there is a clock"),
        }
    }

    /// Sends a request; `None` if it is none that HTTP could carry.
    ///
    /// # Panics
    /// If the answer breaks off, or is no JSON although it says so.
    #[must_use]
    pub fn send(
        &self,
        method: &str,
        uri: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Option<Answer> {
        let mut request = http::Request::builder().method(method).uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.header(CONTENT_LENGTH, body.len());
        let request = request.body(Body::from(Bytes::copy_from_slice(body))).ok()?;
        self.runtime.block_on(async {
            let Ok(response) = self.router.clone().oneshot(request).await;
            let (head, body) = response.into_parts();
            let content_type = head.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
            let status = head.status.as_u16();
            let content_type = content_type.unwrap_or_default().to_owned();
            let body = axum::body::to_bytes(body, usize::MAX).await.expect("it is in memory");
            if content_type.ends_with("json") {
                let document = serde_json::from_slice::<serde_json::Value>(&body);
                assert!(document.is_ok(), "{}", body.escape_ascii());
            }
            Some(Answer { status, content_type, body })
        })
    }
}

/// Adapts a [`Node`] to [`Backend`].
struct NodeBackend(Arc<dyn Node>);

impl NodeView for NodeBackend {
    fn now(&self) -> Now {
        self.0.now()
    }

    fn layout(&self) -> Option<Arc<Layout>> {
        self.0.layout()
    }

    fn status(&self) -> Arc<Status> {
        self.0.status()
    }

    fn max_value(&self) -> usize {
        self.0.max_value()
    }
}

impl Backend for NodeBackend {
    fn run(&self, request: kvorum_core::Request) -> Pending<'_, Outcome<Reply>> {
        Box::pin(async move { self.0.run(&request) })
    }

    fn run_all(&self, requests: Vec<kvorum_core::Request>) -> Pending<'_, Vec<Outcome<Reply>>> {
        Box::pin(async move { requests.iter().map(|request| self.0.run(request)).collect() })
    }

    fn read_at(&self, _: NodeId, request: kvorum_core::Request) -> Pending<'_, Outcome<Reply>> {
        Box::pin(async move { self.0.run(&request) })
    }

    fn repair(&self, _: Option<NodeId>) -> Pending<'_, Outcome<()>> {
        Box::pin(async { Ok(()) })
    }

    fn quarantined(&self, _: Version, _: ScanLimit) -> Pending<'_, Outcome<QuarantinePage>> {
        Box::pin(async { Ok(QuarantinePage { records: Vec::new(), next: None }) })
    }

    fn discard(&self, _: RangeInclusive<Version>) -> Pending<'_, Outcome<u64>> {
        Box::pin(async { Ok(0) })
    }

    fn change_keys(&self, _: KeyChange) -> Pending<'_, Outcome<()>> {
        Box::pin(async { Err(Error::invalid("the data of this node is not encrypted")) })
    }
}
