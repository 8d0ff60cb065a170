//! OTLP 1.x encoding of spans. Attributes follow the semantic conventions; custom ones begin with
//! `kvorum`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_config::Config;
use kvorum_core::Layout;
use kvorum_node::{Operation, Span, Work};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{self as wire, ResourceSpans, ScopeSpans};

/// The OTLP resource: the node that emits the spans.
#[derive(Clone, Debug)]
pub struct Origin(Vec<KeyValue>);

impl Origin {
    /// The node of a configuration.
    pub fn of(config: &Config) -> Origin {
        Origin(vec![
            text("service.name", "kvorum"),
            text("service.namespace", config.cluster()),
            text("service.instance.id", config.name()),
            text("service.version", env!("CARGO_PKG_VERSION")),
        ])
    }

    /// The request by which spans are sent. The layout tells the names of keyspaces.
    pub fn request(&self, spans: &[Span], layout: Option<&Layout>) -> ExportTraceServiceRequest {
        let scope = InstrumentationScope { name: "kvorum".to_owned(), ..Default::default() };
        let spans = spans.iter().map(|span| message(span, layout)).collect();
        let scope_spans = vec![ScopeSpans { scope: Some(scope), spans, ..Default::default() }];
        let resource = Resource { attributes: self.0.clone(), ..Default::default() };
        let resource = Some(resource);
        ExportTraceServiceRequest {
            resource_spans: vec![ResourceSpans { resource, scope_spans, ..Default::default() }],
        }
    }
}

fn message(span: &Span, layout: Option<&Layout>) -> wire::Span {
    let Span { context, ended, took, work } = span;
    let mut attributes = vec![text("kvorum.front_end", context.front_end)];
    let (name, failed) = match work {
        Work::Call { name, status, failed } => {
            let key = match context.front_end {
                "grpc" => "rpc.grpc.status_code",
                _ => "http.response.status_code",
            };
            attributes.push(number(key, u64::from(*status)));
            (name.to_string(), *failed)
        }
        Work::Operation(operation) => {
            describe(operation, *took, layout, &mut attributes);
            (operation.kind.to_owned(), operation.error.is_some())
        }
    };
    // What a client asks for is work of a server; what that asks of its node is its own.
    let inside = matches!(work, Work::Operation(_)) && context.parent.is_some();
    let kind = if inside { SpanKind::Internal } else { SpanKind::Server };
    let code = if failed { StatusCode::Error } else { StatusCode::Unset };
    wire::Span {
        trace_id: context.trace.to_be_bytes().to_vec(),
        span_id: context.span.to_be_bytes().to_vec(),
        parent_span_id: context.parent.map(|id| id.to_be_bytes().to_vec()).unwrap_or_default(),
        name,
        kind: kind.into(),
        start_time_unix_nano: nanoseconds(ended.checked_sub(*took).unwrap_or(*ended)),
        end_time_unix_nano: nanoseconds(*ended),
        attributes,
        status: Some(wire::Status { code: code.into(), ..Default::default() }),
        ..Default::default()
    }
}

/// Tells what an operation was, and where its time went: what neither the wait, nor turns, nor syncs
/// account for, other replicas do.
fn describe(
    operation: &Operation,
    took: Duration,
    layout: Option<&Layout>,
    attributes: &mut Vec<KeyValue>,
) {
    let Operation { kind, keyspace, consistency, waited, turns, syncs, error } = *operation;
    let keyspace = layout.and_then(|layout| layout.keyspace(keyspace));
    let own = keyspace.map(|own| match kind {
        "put" | "delete" | "txn" => own.write,
        _ => own.read,
    });
    attributes.extend([text("db.system.name", "kvorum"), text("db.operation.name", kind)]);
    attributes.extend(keyspace.map(|keyspace| text("db.namespace", &*keyspace.name)));
    attributes.extend(error.map(|error| text("error.type", error)));
    let consistency = consistency.or(own);
    attributes.extend(consistency.map(|own| text("kvorum.consistency", own.to_string())));
    let replicas = took.saturating_sub(waited + turns + syncs);
    for (name, part) in [
        ("kvorum.wait_us", waited),
        ("kvorum.turn_us", turns),
        ("kvorum.sync_us", syncs),
        ("kvorum.replicas_us", replicas),
    ] {
        attributes.push(number(name, u64::try_from(part.as_micros()).unwrap_or(u64::MAX)));
    }
}

fn text(key: &str, value: impl Into<String>) -> KeyValue {
    attribute(key, Value::StringValue(value.into()))
}

fn number(key: &str, value: u64) -> KeyValue {
    attribute(key, Value::IntValue(i64::try_from(value).unwrap_or(i64::MAX)))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    let value = Some(AnyValue { value: Some(value) });
    KeyValue { key: key.to_owned(), value, ..Default::default() }
}

fn nanoseconds(at: SystemTime) -> u64 {
    let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
