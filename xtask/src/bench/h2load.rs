//! gRPC and REST load from h2load: 50 connections that put or get one key.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::load::VALUE_BYTES;

/// The API that is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Api {
    Grpc,
    Etcd,
    /// Over HTTP/1.1.
    Rest,
}

/// Runs requests and returns their rate. `body` is a file that it may write.
pub(super) fn run(api: Api, port: u16, puts: bool, requests: u32, body: &Path) -> Result<f64> {
    let value = vec![b'v'; VALUE_BYTES as usize];
    let mut command = Command::new("h2load");
    command.args(["--clients=50", &format!("--requests={requests}")]);
    let path = match (api, puts) {
        (Api::Grpc, true) => "/kvorum.v1.Kv/Put",
        (Api::Grpc, false) => "/kvorum.v1.Kv/Get",
        (Api::Etcd, true) => "/etcdserverpb.KV/Put",
        (Api::Etcd, false) => "/etcdserverpb.KV/Range",
        (Api::Rest, _) => "/v1/keyspaces/default/keys/key",
    };
    if api != Api::Rest {
        let fields = [&b"key"[..], &value].into_iter().take(1 + usize::from(puts));
        fs::write(body, message(if api == Api::Etcd { 1 } else { 2 }, fields)?)?;
        command
            .args(["-H", "content-type: application/grpc", "-H", "te: trailers", "-d"])
            .arg(body);
    } else if puts {
        fs::write(body, value)?;
        command.args(["--h1", "-H", ":method: PUT", "-d"]).arg(body);
    } else {
        command.arg("--h1");
    }
    command.arg(format!("http://127.0.0.1:{port}{path}"));
    let output = command.output().context("running h2load (Debian: nghttp2-client)")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let (per_second, data_bytes) =
        parse(&text, requests).with_context(|| format!("h2load said: {text}"))?;
    // A gRPC error has HTTP status 200 too, but no message.
    let least = if puts { 5 } else { VALUE_BYTES };
    ensure!(data_bytes >= f64::from(least) * f64::from(requests), "requests failed: {text}");
    Ok(per_second)
}

/// A gRPC message of short byte fields with consecutive numbers.
fn message<'a>(first: u8, fields: impl Iterator<Item = &'a [u8]>) -> Result<Vec<u8>> {
    let mut message = Vec::new();
    for (number, field) in (first..).zip(fields) {
        message.extend([number << 3 | 2, i8::try_from(field.len())?.cast_unsigned()]);
        message.extend(field);
    }
    Ok([&[0][..], &u32::try_from(message.len())?.to_be_bytes(), &message].concat())
}

/// The rate and the bytes of all response bodies, if every request has succeeded.
fn parse(text: &str, requests: u32) -> Option<(f64, f64)> {
    text.find(&format!("status codes: {requests} 2xx"))?;
    let per_second = text.split_once(" req/s")?.0.rsplit(' ').next()?.parse().ok()?;
    Some((per_second, text.split_once(") data")?.0.rsplit('(').next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_only_if_all_requests_succeeded() {
        let text = "finished in 1.20s, 8333.50 req/s, 1.30MB/s\n\
                    status codes: 10000 2xx, 0 3xx, 0 4xx, 0 5xx\n\
                    traffic: 1.56MB (1634550) total, 21KB (21950) headers, 1.28MB (1340000) data\n";
        assert_eq!(parse(text, 10_000), Some((8333.5, 1_340_000.0)));
        assert_eq!(parse(text, 10_001), None);
    }
}
