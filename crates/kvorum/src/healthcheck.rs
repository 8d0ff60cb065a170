//! `kvorum healthcheck`: readiness probe for containers that hold no other binary.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::{Context, anyhow};
use clap::Args;
use kvorum_client::{ClientFiles, ClientTls};
use kvorum_server::config::Config;
use kvorum_tls::{Certificate, Files, read_pem};
use tokio::runtime::Builder;

use crate::dev::probe::{self, Http};
use crate::exit::Exit;
use crate::output;
use crate::settings::SettingFlags;

/// Options of `kvorum healthcheck`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  kvorum healthcheck
  kvorum healthcheck --config kvorum.toml

Reads the same settings as `kvorum server` to find the node's HTTP port. Exit code 1, with the
reason, if the node is not ready (starting, rebuilding or stopping).")]
pub struct Options {
    #[command(flatten)]
    settings: SettingFlags,
}

/// Asks the node.
///
/// # Errors
/// It takes no requests, or its settings make no sense.
pub fn run(options: Options) -> anyhow::Result<Exit> {
    let config = Config::load(&options.settings.given())
        .context("healthcheck needs the node's own settings, such as --config kvorum.toml")?;
    let http = http_of(&config)?;
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let answer = runtime.block_on(probe::ready(&http));
    answer.map_err(|why| anyhow!("the node at {} is not ready: {why}", http.address))?;
    output::line("ready")?;
    Ok(Exit::Ok)
}

/// Where the node with this configuration answers its own machine.
fn http_of(config: &Config) -> anyhow::Result<Http> {
    let mut address = config.http_address();
    match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    let tls = config.certificate_files()?.map(|files| trusting(&files)).transpose()?;
    Ok(Http { address: address.to_string(), tls })
}

/// Takes the node for what its own certificate calls it.
fn trusting(files: &Files) -> anyhow::Result<ClientTls> {
    let Files { cert, ca, .. } = files;
    let own = Certificate::read_all(&read_pem(cert)?)?.into_iter().next();
    let host = own.and_then(|own| own.server_name());
    let host = host.with_context(|| format!("{} contains no host name", cert.display()))?;
    Ok(ClientTls::open(&ClientFiles { ca: ca.clone(), own: None }, &[])?.expecting(&host))
}

#[cfg(test)]
mod tests {
    use kvorum_server::config::Inputs;

    use super::*;

    fn address(bind: &str) -> String {
        let set = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let flags = vec![
            set("bind", bind),
            set("http_port", "81"),
            set("insecure", "true"),
            set("advertise_host", "db1"),
        ];
        http_of(&Config::load(&Inputs { flags, ..Inputs::default() }).unwrap()).unwrap().address
    }

    #[test]
    fn a_node_is_asked_where_it_listens() {
        assert_eq!(address("0.0.0.0"), "127.0.0.1:81");
        assert_eq!(address("::"), "[::1]:81");
        assert_eq!(address("10.0.0.1"), "10.0.0.1:81");
    }
}
