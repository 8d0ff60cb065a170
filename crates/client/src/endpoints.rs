//! Endpoint selection: load balancing and failover over the configured nodes.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use hyper_util::rt::TokioIo;
use kvorum_tls::ClientTls;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use crate::{Error, Options};

/// How long an endpoint that failed is left alone while others are there.
const REST: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection whose other end is frozen is given up after these two together.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// What `https://` means without a port.
const HTTPS_PORT: u16 = 443;
/// Half of the streams that a node allows on a connection.
const WATCHES_PER_CONNECTION: u32 = 128;
/// The flow-control window of a watch. Its connection has room for all, so that one that is not read
/// stalls no other.
const WATCH_WINDOW: u32 = 1 << 20;

/// All endpoints of a client. Connections are made when they are first needed.
#[derive(Debug)]
pub(crate) struct Endpoints {
    nodes: Vec<Node>,
    next: AtomicUsize,
}

#[derive(Debug)]
struct Node {
    address: String,
    endpoint: Endpoint,
    /// Set if it is reached by TLS.
    tls: Option<ClientTls>,
    channel: Channel,
    /// The connections of watches, each open while a watch has it.
    watch_channels: Mutex<Vec<Weak<Channel>>>,
    rests_until: Mutex<Option<Instant>>,
}

/// One endpoint, chosen for one attempt.
#[derive(Clone, Debug)]
pub(crate) struct Choice {
    pub(crate) index: usize,
    pub(crate) address: String,
    pub(crate) channel: Channel,
    _watch_share: Option<Arc<Channel>>,
}

impl Endpoints {
    /// The endpoints of the options; `first` says with which to begin, so that many short-lived
    /// clients do not all ask the same node.
    pub(crate) fn new(options: &Options, first: usize) -> Result<Endpoints, Error> {
        let nodes = options.endpoints.iter().map(|address| {
            let scheme = if options.tls.is_some() { "https" } else { "http" };
            let uri = if address.contains("://") {
                address.clone()
            } else {
                format!("{scheme}://{address}")
            };
            let endpoint = Endpoint::from_shared(uri).map_err(|error| {
                Error::invalid(format!("invalid endpoint {address:?}: {error}"))
            })?;
            let endpoint = endpoint
                .connect_timeout(CONNECT_TIMEOUT)
                .tcp_nodelay(true)
                .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
                .keep_alive_timeout(KEEP_ALIVE_TIMEOUT);
            let tls = match (endpoint.uri().scheme_str(), &options.tls) {
                (Some("https"), Some(tls)) => Some(tls.clone()),
                (Some("https"), None) => {
                    let text = format!("{address} needs a CA certificate");
                    return Err(Error::invalid(text));
                }
                _ => None,
            };
            Ok(Node {
                address: address.clone(),
                channel: connect(&endpoint, tls.as_ref()),
                endpoint,
                tls,
                watch_channels: Mutex::default(),
                rests_until: Mutex::new(None),
            })
        });
        Ok(Endpoints { nodes: nodes.collect::<Result<_, Error>>()?, next: AtomicUsize::new(first) })
    }

    /// The next endpoint in turn that has not just failed; if all have, simply the next.
    pub(crate) fn choose(&self, now: Instant) -> Option<Choice> {
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        let index = turn_order(first, self.nodes.len())
            .find(|&index| !self.rests(index, now))
            .or_else(|| first.checked_rem(self.nodes.len()))?;
        self.choice(index)
    }

    /// Like [`Endpoints::choose`], passing over one turn of the endpoint to `avoid`.
    pub(crate) fn choose_other(&self, avoid: Option<usize>, now: Instant) -> Option<Choice> {
        self.choose(now).filter(|choice| Some(choice.index) != avoid).or_else(|| self.choose(now))
    }

    /// An endpoint by its index, unless it has just failed.
    pub(crate) fn get(&self, index: usize, now: Instant) -> Option<Choice> {
        if self.rests(index, now) { None } else { self.choice(index) }
    }

    /// The endpoints that have not just failed.
    pub(crate) fn available(&self, now: Instant) -> impl Iterator<Item = Choice> {
        (0..self.nodes.len()).filter_map(move |index| self.get(index, now))
    }

    /// Like [`Endpoints::choose`], on a connection that requests do not use.
    pub(crate) fn choose_for_watch(&self, now: Instant) -> Option<Choice> {
        let choice = self.choose(now)?;
        let node = self.nodes.get(choice.index)?;
        let mut channels = node.watch_channels.lock().unwrap_or_else(PoisonError::into_inner);
        channels.retain(|channel| channel.strong_count() > 0);
        let has_room = |one: &&Weak<_>| one.strong_count() < WATCHES_PER_CONNECTION as usize;
        let share = channels.iter().find(has_room).and_then(Weak::upgrade).unwrap_or_else(|| {
            let endpoint = node.endpoint.clone().initial_stream_window_size(WATCH_WINDOW);
            let endpoint =
                endpoint.initial_connection_window_size(2 * WATCHES_PER_CONNECTION * WATCH_WINDOW);
            let share = Arc::new(connect(&endpoint, node.tls.as_ref()));
            channels.push(Arc::downgrade(&share));
            share
        });
        Some(Choice { channel: Channel::clone(&share), _watch_share: Some(share), ..choice })
    }

    /// Whether there is another endpoint to turn to.
    pub(crate) const fn has_alternatives(&self) -> bool {
        self.nodes.len() > 1
    }

    /// Notes how an attempt at an endpoint ended.
    pub(crate) fn note(&self, choice: &Choice, failed: bool, now: Instant) {
        let Some(node) = self.nodes.get(choice.index) else { return };
        if let Ok(mut rests_until) = node.rests_until.lock() {
            *rests_until = failed.then(|| now + REST);
        }
    }

    fn choice(&self, index: usize) -> Option<Choice> {
        let Node { address, channel, .. } = self.nodes.get(index)?;
        Some(Choice {
            index,
            address: address.clone(),
            channel: channel.clone(),
            _watch_share: None,
        })
    }

    fn rests(&self, index: usize, now: Instant) -> bool {
        let until =
            self.nodes.get(index).and_then(|node| node.rests_until.lock().ok().map(|at| *at));
        until.flatten().is_some_and(|until| until > now)
    }
}

/// A channel that connects when it is first used.
fn connect(endpoint: &Endpoint, tls: Option<&ClientTls>) -> Channel {
    let Some(tls) = tls.cloned() else { return endpoint.connect_lazy() };
    endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
        let tls = tls.clone();
        async move {
            let host = uri.host().unwrap_or_default();
            let address = format!("{host}:{}", uri.port_u16().unwrap_or(HTTPS_PORT));
            Ok::<_, io::Error>(TokioIo::new(tls.connect(&address, CONNECT_TIMEOUT).await?))
        }
    }))
}

fn turn_order(first: usize, count: usize) -> impl Iterator<Item = usize> {
    (0..count).map(move |step| first.wrapping_add(step) % count)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(endpoints: &Endpoints, now: Instant, count: usize) -> Vec<usize> {
        (0..count).filter_map(|_| endpoints.choose(now)).map(|choice| choice.index).collect()
    }

    #[tokio::test]
    async fn round_robin_skips_failed_endpoint() {
        let options = Options::new(["127.0.0.1:1", "127.0.0.1:2", "http://127.0.0.1:3"]);
        let endpoints = Endpoints::new(&options, 0).unwrap();
        let now = Instant::now();
        assert_eq!(chosen(&endpoints, now, 4), [0, 1, 2, 0]);
        let failed = endpoints.choose(now).unwrap();
        assert_eq!(failed.index, 1);
        endpoints.note(&failed, true, now);
        assert_eq!(chosen(&endpoints, now, 3), [2, 0, 2]);
        assert!(endpoints.get(1, now).is_none());
        assert_eq!(endpoints.available(now).map(|one| one.index).collect::<Vec<_>>(), [0, 2]);
        let later = now + REST;
        assert!(chosen(&endpoints, later, 3).contains(&1));
    }

    #[tokio::test]
    async fn retries_all_endpoints_when_all_failed() {
        let endpoints = Endpoints::new(&Options::new(["127.0.0.1:1", "127.0.0.1:2"]), 0).unwrap();
        let now = Instant::now();
        for _ in 0..2 {
            let choice = endpoints.choose(now).unwrap();
            endpoints.note(&choice, true, now);
        }
        assert_eq!(chosen(&endpoints, now, 2), [0, 1]);
    }

    #[tokio::test]
    async fn a_retry_passes_over_the_leader_that_failed() {
        let endpoints = Endpoints::new(&Options::new(["127.0.0.1:1", "127.0.0.1:2"]), 0).unwrap();
        let other = || endpoints.choose_other(Some(0), Instant::now()).unwrap().index;
        assert_eq!([other(), other()], [1, 1]);
    }

    #[tokio::test]
    async fn https_needs_somebody_to_trust() {
        let error = Endpoints::new(&Options::new(["https://127.0.0.1:1"]), 0).unwrap_err();
        assert!(error.to_string().contains("needs a CA certificate"), "{error}");
    }

    #[tokio::test]
    async fn an_address_that_is_none_is_named() {
        let error = Endpoints::new(&Options::new(["not an address"]), 0).unwrap_err();
        assert!(error.to_string().contains("not an address"), "{error}");
    }
}
