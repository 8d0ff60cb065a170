//! HTTP probes of a node's readiness, membership and leader count.

use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http1;
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use kvorum_client::ClientTls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time;

const INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(2);
/// Longest response body that is read, in bytes.
const MAX_BODY: usize = 64 << 10;

/// A node's HTTP endpoint.
#[derive(Clone, Debug)]
pub struct Http {
    /// `host:port`.
    pub address: String,
    /// The certificates to connect with, if it speaks TLS.
    pub tls: Option<ClientTls>,
}

/// Returns once the node at `http` serves requests.
pub async fn until_ready(http: &Http) {
    while !is_ready(http).await {
        time::sleep(INTERVAL).await;
    }
}

/// Returns once the node at `http` is connected to so many nodes, itself among them. Gateways do not
/// count.
pub async fn until_connected(http: &Http, nodes: usize) {
    while members(http).await != Some(nodes) {
        time::sleep(INTERVAL).await;
    }
}

async fn is_ready(http: &Http) -> bool {
    // A rebuilding node fails the readiness probe but serves requests.
    let Err(body) = ready(http).await else { return true };
    let report = serde_json::from_str::<serde_json::Value>(&body);
    report.is_ok_and(|report| report.get("rebuilding_partitions").is_some())
}

/// Whether the node at `http` takes requests; if not, why.
///
/// # Errors
/// What it says of itself, or that it says nothing.
pub async fn ready(http: &Http) -> Result<(), String> {
    get(http, "/readyz").await.map(drop)
}

/// How many nodes the one at `http` says are connected.
async fn members(http: &Http) -> Option<usize> {
    let body = get(http, "/membership").await.ok()?;
    let members: serde_json::Map<String, serde_json::Value> = serde_json::from_slice(&body).ok()?;
    Some(members.values().filter(|member| member.get("weight") != Some(&0.into())).count())
}

/// How many partitions the node at `http`, whose id is `node`, says that it leads.
pub async fn leads(http: &Http, node: u32) -> Option<u64> {
    let body = get(http, "/v1/nodes").await.ok()?;
    let seen: serde_json::Value = serde_json::from_slice(&body).ok()?;
    let mut nodes = seen.get("nodes")?.as_array()?.iter();
    let own = nodes.find(|seen| seen.get("id").is_some_and(|id| *id == node))?;
    Some(own.get("leads")?.as_object()?.values().filter_map(serde_json::Value::as_u64).sum())
}

/// The body of a 200 response. Any other response's body is the error.
async fn get(http: &Http, path: &str) -> Result<Vec<u8>, String> {
    let Http { address, tls } = http;
    let response = time::timeout(TIMEOUT, async {
        match tls {
            Some(tls) => send(tls.connect(address, TIMEOUT).await?, address, path).await,
            None => send(kvorum_tls::connect_tcp(address).await?, address, path).await,
        }
    });
    match response.await {
        Ok(Ok((StatusCode::OK, body))) => Ok(body),
        Ok(Ok((_, body))) => Err(String::from_utf8_lossy(&body).into()),
        Ok(Err(error)) => Err(format!("{error:#}")),
        Err(_) => Err(format!("no answer in {} s", TIMEOUT.as_secs())),
    }
}

async fn send(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    address: &str,
    path: &str,
) -> anyhow::Result<(StatusCode, Vec<u8>)> {
    let request =
        Request::get(path).header(header::HOST, address).header(header::CONNECTION, "close");
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The task ends with the request, which also reports its errors.
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request.body(String::new())?).await?.into_parts();
    let body = Limited::new(body, MAX_BODY).collect().await.map_err(anyhow::Error::from_boxed)?;
    Ok((head.status, body.to_bytes().into()))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_status_200_means_ready() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = Http { address: listener.local_addr().unwrap().to_string(), tls: None };
        let answers = [("503 Service Unavailable", "starting"), ("-ERR unknown 200 ", "")];
        let server = tokio::spawn(answer(listener, "/readyz", answers));
        assert_eq!(ready(&http).await, Err("starting".to_owned()));
        assert!(ready(&http).await.is_err());
        server.await.unwrap();
    }

    /// Answers one request after the other, each with a status and a body.
    async fn answer(listener: TcpListener, path: &str, answers: [(&str, &str); 2]) {
        for (status, body) in answers {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let read = stream.read(&mut request).await.unwrap();
            assert!(request[..read].starts_with(format!("GET {path} HTTP/1.1\r\n").as_bytes()));
            let answer = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all(format!("{answer}{body}").as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn waits_until_node_reports_ready() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = Http { address: listener.local_addr().unwrap().to_string(), tls: None };
        let answers = [("503 Service Unavailable", ""), ("200 OK", "")];
        let server = tokio::spawn(answer(listener, "/readyz", answers));
        until_ready(&http).await;
        server.await.unwrap();
    }

    #[tokio::test]
    async fn waits_until_node_sees_all_members() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = Http { address: listener.local_addr().unwrap().to_string(), tls: None };
        let answers = [("200 OK", r#"{"node-1":{}}"#), ("200 OK", r#"{"node-1":{},"node-2":{}}"#)];
        let server = tokio::spawn(answer(listener, "/membership", answers));
        until_connected(&http, 2).await;
        server.await.unwrap();
    }
}
