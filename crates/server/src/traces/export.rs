//! Sends spans to the collector.

use std::time::{Duration, Instant};

use http::Uri;
use hyper_util::rt::TokioIo;
use kvorum_auth::outgoing::{connect, reasons};
use kvorum_node::Span;
use kvorum_tls::ClientTls;
use metrics::{counter, describe_counter};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use tokio::time::sleep;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::{Traces, retry};
use kvorum_api::data::Data;

const RETRIES: &str = "kvorum_span_export_retries_total";

/// How many spans are sent at once.
const AT_ONCE: usize = 1000;
/// How long the first of them waits for others.
const GATHER: Duration = Duration::from_millis(500);
/// How long the collector may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long it may take when the server stops.
const LAST: Duration = Duration::from_secs(1);
/// How often a collector that is away is worth a line of the log.
const COMPLAIN: Duration = Duration::from_secs(60);

/// The connection to the collector, made when it is first needed and again when it is lost.
pub fn channel(collector: &Uri, tls: Option<ClientTls>) -> Channel {
    Endpoint::from(collector.clone()).timeout(TIMEOUT).connect_with_connector_lazy(service_fn(
        move |uri: Uri| {
            let tls = tls.clone();
            async move { connect(&uri, tls.as_ref()).await.map(TokioIo::new) }
        },
    ))
}

impl Traces {
    /// Sends spans until `stop` resolves, which can be asked again, and what is left then. While an export
    /// is retried, new spans wait in the tracer's bounded queue. `data` knows the names of keyspaces.
    pub async fn export<F: Future<Output = ()>>(mut self, data: Data, stop: impl Fn() -> F) {
        describe_counter!(RETRIES, "Span exports that failed and are retried");
        let mut spans = Vec::new();
        let mut complained = None;
        loop {
            let stopping = tokio::select! {
                () = self.gather(&mut spans) => false,
                () = stop() => true,
            };
            if stopping {
                self.spans.take_ready(&mut spans, AT_ONCE);
            }
            // A collector that is slow now does not keep the server from stopping.
            let late = async {
                stop().await;
                sleep(LAST).await;
            };
            tokio::select! {
                () = self.send(&data, &spans, &mut complained) => {}
                () = late => {}
            }
            if stopping {
                return;
            }
            spans.clear();
        }
    }

    /// Waits for a span, and a little for others. What it has taken is not lost if it is cancelled.
    async fn gather(&mut self, spans: &mut Vec<Span>) {
        self.spans.take(spans, AT_ONCE).await;
        if spans.len() < AT_ONCE {
            sleep(GATHER).await;
            let room = AT_ONCE - spans.len();
            self.spans.take_ready(spans, room);
        }
    }

    async fn send(&self, data: &Data, spans: &[Span], complained: &mut Option<Instant>) {
        let count = |result: &'static str, spans: u64| {
            counter!("kvorum_spans_total", "result" => result).increment(spans);
        };
        if spans.is_empty() {
            return;
        }
        let all = spans.len() as u64;
        let layout = data.layout().ok();
        let request = self.origin.request(spans, layout.as_deref());
        let attempt = || {
            let collector = self.collector.clone();
            let request = request.clone();
            async move { TraceServiceClient::new(collector).export(request).await }
        };
        let retrying = |error: &Status| {
            counter!(RETRIES).increment(1);
            complain(error, complained);
        };
        match retry::with_backoff(attempt, retrying).await {
            Ok(answer) => {
                let refused = answer.into_inner().partial_success;
                let refused = refused.map_or(0, |refused| refused.rejected_spans);
                let refused = u64::try_from(refused).unwrap_or_default().min(all);
                count("refused", refused);
                count("sent", all - refused);
            }
            Err(error) => {
                count("lost", all);
                complain(&error, complained);
            }
        }
    }
}

fn complain(error: &Status, last: &mut Option<Instant>) {
    if last.is_none_or(|last| last.elapsed() >= COMPLAIN) {
        *last = Some(Instant::now());
        let why = reasons(error);
        tracing::warn!("otlp_endpoint: the collector does not take traces: {why}");
    }
}
