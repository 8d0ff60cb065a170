//! Traces of requests, for a collector of OpenTelemetry.
//!
//! - [`Traces`]: what is made from the configuration; nothing if no collector is configured.
//! - [`calls`]: follows calls of gRPC and HTTP, which may belong to a trace of their client.
//! - [`parent`]: reads which trace that is.
//! - [`export`]: sends the spans of calls, and those the node makes of its operations.
//! - [`retry`]: when a failed export is tried again.
//! - [`message`]: a span as the collector reads it.
//!
//! **Invariant:** no request waits for any of this, and without a collector none passes through it.

mod calls;
mod export;
mod message;
mod parent;
mod retry;

use kvorum_config::Config;
use kvorum_node::{Spans, Tracer};
use tonic::transport::Channel;

pub use calls::{Calls, Ending, follow};

/// Makes traces and sends them on.
#[derive(Debug)]
pub struct Traces {
    tracer: Tracer,
    spans: Spans,
    collector: Channel,
    /// What is the same for all spans.
    origin: message::Origin,
}

impl Traces {
    /// Prepares to send traces; nothing if none are wanted.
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
