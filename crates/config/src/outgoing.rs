//! The settings of servers that a node calls itself: the collector of traces, and whom to trust.

use std::path::PathBuf;

use http::Uri;
use kvorum_tls::ClientTls;

use crate::{Config, Setting, optional, parse};

/// What is configured about servers that a node calls.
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

    /// How connections to a server are encrypted on which `protocol` is spoken; nothing for `http://`.
    ///
    /// # Errors
    /// What is wrong with the authorities that are to be trusted, in a sentence.
    pub fn tls_to(&self, server: &Uri, protocol: &str) -> Result<Option<ClientTls>, String> {
        if server.scheme_str() != Some("https") {
            return Ok(None);
        }
        let tls = ClientTls::to_others(self.outgoing.ca.as_deref(), &[protocol]);
        tls.map(Some).map_err(|error| format!("{server} cannot be trusted: {error}; set https_ca"))
    }
}

/// The settings, in the order in which people read about them.
pub(crate) static SETTINGS: [Setting; 3] = [
    Setting {
        name: "otlp_endpoint",
        compat: &[],
        help: "The collector that traces of requests are sent to, by OTLP over gRPC: \
               `http://host:4317`, or https://. None are made without it.",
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
        help: "Which share of the requests is traced, from 0 to 1. Calls of gRPC and HTTP that come \
               with a `traceparent` are traced if that says so.",
        default: "0.01",
        switch: false,
        apply: |config, text| parse::ratio(text).map(|ratio| config.outgoing.ratio = ratio),
        show: |config| config.outgoing.ratio.to_string(),
    },
    Setting {
        name: "https_ca",
        compat: &[],
        help: "The authorities that are trusted where this node calls a server by https:// \
               (`jwt_keys`, `otlp_endpoint`), a PEM file; those of the operating system when absent.",
        default: "",
        switch: false,
        apply: |config, text| parse::path(text).map(|path| config.outgoing.ca = Some(path)),
        show: |config| optional(config.outgoing.ca.as_ref().map(|path| path.display()).as_ref()),
    },
];
