//! Settings of outgoing connections: the OTLP collector and the trusted CAs.

use std::path::PathBuf;

use http::Uri;
use kvorum_tls::ClientTls;

use crate::{Config, Setting, optional, parse};

/// Settings of outgoing connections.
#[derive(Clone, Debug)]
pub(crate) struct Outgoing {
    collector: Option<Uri>,
    ratio: f64,
    ca: Option<PathBuf>,
}

impl Default for Outgoing {
    fn default() -> Outgoing {
        Outgoing { collector: None, ratio: 0.01, ca: None }
    }
}

impl Config {
    /// Where traces go, and which share of the requests is traced that come without one; nothing if
    /// none are wanted.
    pub fn traces(&self) -> Option<(&Uri, f64)> {
        self.outgoing.collector.as_ref().map(|collector| (collector, self.outgoing.ratio))
    }

    /// How connections to a server are encrypted on which `protocol` is spoken; `None` for `http://`.
    ///
    /// # Errors
    /// What is wrong with the CAs that are to be trusted, in a sentence.
    pub fn tls_to(&self, server: &Uri, protocol: &str) -> Result<Option<ClientTls>, String> {
        if server.scheme_str() != Some("https") {
            return Ok(None);
        }
        let tls = ClientTls::to_others(self.outgoing.ca.as_deref(), &[protocol]);
        tls.map(Some).map_err(|error| format!("{server} cannot be trusted: {error}; set https_ca"))
    }
}

/// The settings, in documentation order.
pub(crate) static SETTINGS: [Setting; 3] = [
    Setting {
        name: "otlp_endpoint",
        compat: &[],
        help: "The OTLP/gRPC collector for request traces: `http://host:4317`, or https://. \
               Tracing is off without it.",
        default: "",
        switch: false,
        apply: |config, text| {
            parse::server(text).map(|collector| config.outgoing.collector = Some(collector))
        },
        show: |config| optional(config.outgoing.collector.as_ref()),
    },
    Setting {
        name: "otlp_ratio",
        compat: &[],
        help: "The trace sampling ratio, from 0 to 1. gRPC and HTTP requests with a `traceparent` \
               follow its sampled flag.",
        default: "0.01",
        switch: false,
        apply: |config, text| parse::ratio(text).map(|ratio| config.outgoing.ratio = ratio),
        show: |config| config.outgoing.ratio.to_string(),
    },
    Setting {
        name: "https_ca",
        compat: &[],
        help: "A PEM file of CAs trusted for outgoing HTTPS (`jwt_keys`, `otlp_endpoint`). \
               Defaults to the system's trust store.",
        default: "",
        switch: false,
        apply: |config, text| parse::path(text).map(|path| config.outgoing.ca = Some(path)),
        show: |config| optional(config.outgoing.ca.as_ref().map(|path| path.display()).as_ref()),
    },
];
