//! Connection flags, and their resolution to a client.

use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use clap::Args;
use kvorum_client::{Client, ClientFiles, Consistency, Credentials};
use kvorum_core::{Consistency as Level, with_default_port};
use tokio::runtime::Runtime;

use crate::dev::ports::{NodePorts, loopback};
use crate::discovery::{self, LocalNode};
use crate::duration;
use crate::exit::WrongUsage;
use crate::login::LoginOptions;
use crate::node_arg;
use crate::output::Format;
use crate::tls::{self, TlsFlags};

/// Options of every command that talks to a cluster.
#[derive(Args, Clone, Debug)]
pub struct Target {
    /// Comma-separated node addresses (host or host:port) for gRPC, or for the protocol of `bench`
    /// [default: the `kvorum dev` cluster, else the default port on localhost]
    #[arg(
        long,
        env = "KVORUM_ENDPOINT",
        hide_env_values = true,
        value_name = "ADDRESS",
        value_delimiter = ','
    )]
    endpoint: Vec<String>,
    /// Connect to this node of the `kvorum dev` cluster.
    #[arg(long, value_name = "NODE", value_parser = node_arg::number)]
    node: Option<u32>,
    #[command(flatten)]
    login: LoginOptions,
    #[command(flatten)]
    tls: TlsFlags,
    /// Request timeout.
    #[arg(long, default_value = "2s", value_name = "TIME", value_parser = duration::seconds)]
    pub timeout: Duration,
    /// Output format.
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    pub output: Format,
}

/// Options of every command that reads or writes data.
#[derive(Args, Clone, Debug)]
pub struct Scope {
    /// The keyspace.
    #[arg(long, short, default_value = "default", value_name = "NAME")]
    pub keyspace: String,
    /// Consistency level: lease, safe, follower or stale:MILLISECONDS for reads of strong
    /// keyspaces; one, quorum, all, local_one or local_quorum in eventual keyspaces
    /// [default: the keyspace's]
    #[arg(long, short, value_name = "LEVEL")]
    pub consistency: Option<Level>,
}

/// The cluster and keyspace of a data command.
#[derive(Args, Clone, Debug)]
pub struct Access {
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    target: Target,
}

impl Access {
    /// A client, and the runtime it lives in.
    ///
    /// # Errors
    /// As [`Target::connect`].
    pub fn connect(&self) -> anyhow::Result<(Client, Runtime)> {
        let mut options = self.target.client_options()?;
        options.keyspace.clone_from(&self.scope.keyspace);
        let (consistency, locality) =
            self.scope.consistency.map(Consistency::with_locality).unzip();
        options.consistency = consistency;
        let (client, runtime) = connect(options)?;
        Ok((client.with_locality(locality.unwrap_or_default()), runtime))
    }

    /// The form of the output.
    #[must_use]
    pub const fn output(&self) -> Format {
        self.target.output
    }
}

impl Target {
    /// A client, and the runtime it lives in.
    ///
    /// # Errors
    /// [`WrongUsage`] if the node is unknown or the options make no sense.
    pub fn connect(&self) -> anyhow::Result<(Client, Runtime)> {
        connect(self.client_options()?)
    }

    /// Like [`Target::connect`], for a keyspace.
    ///
    /// # Errors
    /// As [`Target::connect`].
    pub fn connect_to(&self, keyspace: &str) -> anyhow::Result<(Client, Runtime)> {
        connect(kvorum_client::Options { keyspace: keyspace.to_owned(), ..self.client_options()? })
    }

    /// Who the user says they are.
    ///
    /// # Errors
    /// [`WrongUsage`] if a file cannot be read.
    pub fn credentials(&self) -> Result<Credentials, WrongUsage> {
        self.login.credentials()
    }

    /// Whether `--endpoint` was given.
    #[must_use]
    pub const fn has_endpoint(&self) -> bool {
        !self.endpoint.is_empty()
    }

    fn client_options(&self) -> Result<kvorum_client::Options, WrongUsage> {
        let endpoints = self.endpoints(false)?;
        let mut options = kvorum_client::Options::new(endpoints.addresses);
        options.tls = endpoints.tls.map(|files| tls::open(&files, &["h2"])).transpose()?;
        options.timeout = self.timeout;
        options.credentials = self.credentials()?;
        Ok(options)
    }

    /// Where to connect to, for gRPC or for RESP, and with which certificates.
    ///
    /// # Errors
    /// [`WrongUsage`] if a node is named that does not exist, or a certificate is missing.
    pub fn endpoints(&self, resp: bool) -> Result<Endpoints, WrongUsage> {
        let given = self.tls.files()?;
        if self.has_endpoint() {
            if self.node.is_some() {
                let text = "--node picks a node of kvorum dev, and cannot be used with --endpoint \
                            or while KVORUM_ENDPOINT is set";
                return Err(WrongUsage(text.to_owned()));
            }
            let addresses = self.endpoint.iter().flat_map(|list| list.split_whitespace());
            let web_port = (!resp).then_some(if given.is_some() { 443 } else { 80 });
            let probe = Probe {
                tls: given.as_ref(),
                timeout: self.timeout,
                has_credentials: self.login.has_credentials(),
            };
            let addresses =
                addresses.map(|address| with_port(address, web_port, default_port(resp), probe));
            return Ok(Endpoints { addresses: addresses.collect(), tls: given });
        }
        let local = discovery::find();
        let own = local.as_ref().and_then(|cluster| cluster.tls.clone());
        let addresses = choose(local.map(|cluster| cluster.nodes), self.node, resp)?;
        Ok(Endpoints { addresses, tls: given.or(own.map(Into::into)) })
    }
}

/// The addresses and TLS files of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoints {
    /// Addresses of nodes.
    pub addresses: Vec<String>,
    /// The certificates to connect with, if the cluster speaks TLS.
    pub tls: Option<ClientFiles>,
}

fn connect(options: kvorum_client::Options) -> anyhow::Result<(Client, Runtime)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client = {
        let _guard = runtime.enter();
        Client::new(options).map_err(|error| WrongUsage(error.to_string()))?
    };
    Ok((client, runtime))
}

/// Completes a bare host. Released versions connect to its HTTP or HTTPS port, where a proxy may serve
/// gRPC, so that port comes first, unless it is an unrelated web server beside a node.
fn with_port(address: &str, web_port: Option<u16>, default: u16, probe: Probe<'_>) -> String {
    let node = with_default_port(address, default);
    let web = web_port.map(|port| with_default_port(address, port));
    let hides_node = |web: &str| {
        is_open(&node) && !probe.may_be_proxy(web) && probe.identify(&node) == Listener::Node
    };
    web.filter(|web| web != address && is_open(web) && !hides_node(web)).unwrap_or(node)
}

/// An anonymous status request with the command's TLS settings and timeout.
#[derive(Clone, Copy)]
struct Probe<'a> {
    tls: Option<&'a ClientFiles>,
    timeout: Duration,
    /// The command itself will send credentials.
    has_credentials: bool,
}

/// What answers a [`Probe`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Listener {
    /// A node, if only to ask for credentials.
    Node,
    /// A proxy or web server that answers 401 or 403.
    Authenticating,
    Other,
}

impl Probe<'_> {
    fn may_be_proxy(self, address: &str) -> bool {
        match self.identify(address) {
            Listener::Node => true,
            Listener::Authenticating => self.has_credentials,
            Listener::Other => false,
        }
    }

    fn identify(self, address: &str) -> Listener {
        let request = || -> anyhow::Result<Listener> {
            let mut options = kvorum_client::Options::new([address]);
            options.tls = self.tls.map(|files| tls::open(files, &["h2"])).transpose()?;
            options.timeout = self.timeout;
            options.retries_per_ten = 0;
            let (client, runtime) = connect(options)?;
            let Err(error) = runtime.block_on(client.status()) else { return Ok(Listener::Node) };
            // The client reports an HTTP 401 or 403 as INVALID, and a node's refusal as NOAUTH or NOPERM.
            Ok(match error.code() {
                "INVALID" => Listener::Authenticating,
                "UNREACHABLE" | "TIMEOUT" => Listener::Other,
                _ => Listener::Node,
            })
        };
        // The caller may be within a runtime, and runtimes do not nest.
        let outcome = std::thread::scope(|scope| scope.spawn(request).join());
        outcome.ok().and_then(Result::ok).unwrap_or(Listener::Other)
    }
}

fn is_open(address: &str) -> bool {
    let mut sockets = address.to_socket_addrs().into_iter().flatten();
    sockets.any(|socket| TcpStream::connect_timeout(&socket, Duration::from_secs(1)).is_ok())
}

const fn default_port(resp: bool) -> u16 {
    if resp { NodePorts::BASE.resp } else { NodePorts::BASE.grpc }
}

/// The addresses in a local cluster: of one node, or of all; a default where there is no cluster.
fn choose(
    nodes: Option<Vec<LocalNode>>,
    id: Option<u32>,
    resp: bool,
) -> Result<Vec<String>, WrongUsage> {
    let address = |node: LocalNode| if resp { node.resp } else { node.grpc };
    match (nodes, id) {
        (None, None) => Ok(vec![loopback(default_port(resp)).to_string()]),
        (None, Some(_)) => {
            let text = "--node needs a cluster run by kvorum dev; use --endpoint for others";
            Err(WrongUsage(text.to_owned()))
        }
        (Some(nodes), None) => Ok(nodes.into_iter().map(address).collect()),
        (Some(nodes), Some(id)) => {
            let ids: Vec<String> = nodes.iter().map(|node| node.id.to_string()).collect();
            let node = nodes.into_iter().find(|node| node.id == id);
            let node =
                node.ok_or_else(|| WrongUsage(format!("the nodes are {}", ids.join(", "))))?;
            Ok(vec![address(node)])
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::ready;
    use std::net::SocketAddr;

    use hyper::http::response::Builder;
    use hyper::server::conn::http2;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};

    use super::*;

    const ANONYMOUS: Probe<'_> =
        Probe { tls: None, timeout: Duration::from_secs(2), has_credentials: false };

    #[test]
    fn a_bare_host_keeps_an_open_web_port() {
        let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let web = proxy.local_addr().unwrap();
        assert_eq!(with_port("127.0.0.1", Some(web.port()), 0, ANONYMOUS), web.to_string());
        assert_eq!(with_port("127.0.0.1:9", Some(web.port()), 0, ANONYMOUS), "127.0.0.1:9");
        // Nothing can listen on port 0.
        assert_eq!(with_port("127.0.0.1", Some(0), 7, ANONYMOUS), "127.0.0.1:7");
    }

    /// Starts an HTTP/2 server with a fixed response, and returns its port.
    fn serve(runtime: &Runtime, response: Builder) -> u16 {
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let port = listener.local_addr().unwrap().port();
        let response = response.body(String::new()).unwrap();
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let response = response.clone();
                let service = service_fn(move |_| ready(Ok::<_, Infallible>(response.clone())));
                let server = http2::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
            }
        });
        port
    }

    fn serve_node(runtime: &Runtime) -> u16 {
        serve(runtime, Builder::new().header("grpc-status", "16").header("kvorum-code", "NOAUTH"))
    }

    fn chosen_port(web: u16, node: u16) -> u16 {
        with_port("127.0.0.1", Some(web), node, ANONYMOUS).parse::<SocketAddr>().unwrap().port()
    }

    #[test]
    fn a_bare_host_skips_a_web_server_beside_a_node() {
        let runtime = Runtime::new().unwrap();
        let node = serve_node(&runtime);
        let http1 = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let http1_port = http1.local_addr().unwrap().port();
        std::thread::spawn(move || {
            for mut stream in http1.incoming().flatten() {
                let _ = std::io::Write::write_all(&mut stream, b"HTTP/1.1 400 Bad Request\r\n\r\n");
            }
        });
        assert_eq!(chosen_port(http1_port, node), node);
        for status in [401, 403] {
            assert_eq!(chosen_port(serve(&runtime, Builder::new().status(status)), node), node);
        }
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        assert_eq!(chosen_port(silent.local_addr().unwrap().port(), node), node);
    }

    #[test]
    fn a_bare_host_keeps_a_grpc_proxy_beside_a_node() {
        let runtime = Runtime::new().unwrap();
        let proxy = serve_node(&runtime);
        assert_eq!(chosen_port(proxy, serve_node(&runtime)), proxy);
    }

    #[test]
    fn a_bare_host_keeps_an_authenticating_proxy_if_no_node_answers() {
        let runtime = Runtime::new().unwrap();
        let proxy = serve(&runtime, Builder::new().status(401));
        assert_eq!(chosen_port(proxy, serve(&runtime, Builder::new().status(404))), proxy);
    }

    #[test]
    fn a_bare_host_with_credentials_keeps_an_authenticating_proxy_beside_a_node() {
        let runtime = Runtime::new().unwrap();
        let node = serve_node(&runtime);
        let probe = Probe { has_credentials: true, ..ANONYMOUS };
        for status in [401, 403, 404] {
            let web = serve(&runtime, Builder::new().status(status));
            let port = if status == 404 { node } else { web };
            assert_eq!(with_port("127.0.0.1", Some(web), node, probe), format!("127.0.0.1:{port}"));
        }
    }

    fn nodes() -> Option<Vec<LocalNode>> {
        let node = |id: u32| LocalNode {
            id,
            pid: None,
            resp: format!("resp{id}"),
            grpc: format!("grpc{id}"),
            http: format!("http{id}"),
            gateway: false,
            resp_cluster: None,
        };
        Some(vec![node(1), node(2)])
    }

    #[test]
    fn defaults_to_local_cluster_or_default_port() {
        assert_eq!(choose(nodes(), None, false).unwrap(), ["grpc1", "grpc2"]);
        assert_eq!(choose(nodes(), Some(2), true).unwrap(), ["resp2"]);
        assert_eq!(choose(None, None, false).unwrap(), ["127.0.0.1:50051"]);
        assert_eq!(choose(None, None, true).unwrap(), ["127.0.0.1:6379"]);
    }

    #[test]
    fn unknown_node_is_usage_error() {
        assert!(choose(nodes(), Some(3), false).unwrap_err().to_string().contains("are 1, 2"));
        assert!(choose(None, Some(1), false).is_err());
    }
}
