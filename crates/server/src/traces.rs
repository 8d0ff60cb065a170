//! Export of OpenTelemetry traces.
//!
//! - [`Traces`]: built from the configuration; absent if no collector is configured.
//! - [`export`]: sends the spans of calls, and those the node makes of its operations.
//! - [`retry`]: the retry policy of exports.
//! - [`message`]: the OTLP encoding.
//!
//! **Invariant:** no request waits for any of this, and without a collector none passes through it.

mod export;
mod message;
mod retry;

use kvorum_config::Config;
use kvorum_node::{Spans, Tracer};
use tonic::transport::Channel;

/// The tracer and its exporter.
#[derive(Debug)]
pub struct Traces {
    tracer: Tracer,
    spans: Spans,
    collector: Channel,
    /// What is the same for all spans.
    origin: message::Origin,
}

impl Traces {
    /// Prepares to send traces; `None` if none are wanted.
    ///
    /// # Errors
    /// What is wrong with the configuration, in a sentence.
    pub fn wanted(config: &Config) -> Result<Option<Traces>, String> {
        let Some((collector, ratio)) = config.traces() else { return Ok(None) };
        let tls = config.tls_to(collector, "h2")?;
        let (tracer, spans) = Tracer::new(ratio, kvorum_resp::NAME)?;
        let collector = export::channel(collector, tls);
        Ok(Some(Traces { tracer, spans, collector, origin: message::Origin::of(config) }))
    }

    /// Decides which requests are traced, and takes their spans.
    pub const fn tracer(&self) -> &Tracer {
        &self.tracer
    }
}
