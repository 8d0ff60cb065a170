//! Asks a node over HTTP whether it is ready, and whom it sees.

use std::io;
use std::time::Duration;

use kvorum_client::ClientTls;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time;

const INTERVAL: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(2);
/// No answer that matters here is longer, in bytes.
const LONGEST_ANSWER: u64 = 64 << 10;

/// Where a node answers HTTP.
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
    ready(http).await.err().is_none_or(|body| body.contains("\"rebuilding_partitions\""))
}

/// Whether the node at `http` takes requests; if not, why.
///
/// # Errors
/// What it says of itself, or that it says nothing.
pub async fn ready(http: &Http) -> Result<(), String> {
    ask(http, "/readyz").await.map(drop)
}

/// How many nodes the one at `http` says are connected.
async fn members(http: &Http) -> Option<usize> {
    let body = ask(http, "/membership").await.ok()?;
    let members: serde_json::Map<String, serde_json::Value> = serde_json::from_slice(&body).ok()?;
    Some(members.values().filter(|member| member.get("weight") != Some(&0.into())).count())
}

/// How many partitions the node at `http`, whose id is `node`, says that it leads.
pub async fn leads(http: &Http, node: u32) -> Option<u64> {
    let body = ask(http, "/v1/nodes").await.ok()?;
    let seen: serde_json::Value = serde_json::from_slice(&body).ok()?;
    let mut nodes = seen.get("nodes")?.as_array()?.iter();
    let own = nodes.find(|seen| seen.get("id").is_some_and(|id| *id == node))?;
    Some(own.get("leads")?.as_object()?.values().filter_map(serde_json::Value::as_u64).sum())
}

/// The body of the answer if its status is 200; otherwise what is wrong.
async fn ask(http: &Http, path: &str) -> Result<Vec<u8>, String> {
    let answer = time::timeout(TIMEOUT, exchange(http, path)).await;
    let answer = answer.map_err(|_| format!("no answer in {} s", TIMEOUT.as_secs()))?;
    let answer = answer.map_err(|error| error.to_string())?;
    let end = answer.windows(4).position(|window| window == b"\r\n\r\n");
    let body = end.and_then(|end| answer.get(end + 4..)).ok_or("the answer is no HTTP")?;
    if says_ok(&answer) { Ok(body.to_vec()) } else { Err(String::from_utf8_lossy(body).into()) }
}

/// One request per connection needs no more of HTTP than this.
async fn exchange(http: &Http, path: &str) -> io::Result<Vec<u8>> {
    let Http { address, tls } = http;
    match tls {
        Some(tls) => converse(tls.connect(address, TIMEOUT).await?, address, path).await,
        None => converse(TcpStream::connect(address).await?, address, path).await,
    }
}

async fn converse(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    address: &str,
    path: &str,
) -> io::Result<Vec<u8>> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut answer = Vec::new();
    stream.take(LONGEST_ANSWER).read_to_end(&mut answer).await?;
    Ok(answer)
}

/// Whether a status line (RFC 9112, section 4) says 200.
fn says_ok(head: &[u8]) -> bool {
    head.starts_with(b"HTTP/1.") && head.get(8..13) == Some(b" 200 ")
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn only_status_200_means_ready() {
        assert!(says_ok(b"HTTP/1.1 200 OK\r"));
        assert!(!says_ok(b"HTTP/1.1 503 Serv"));
        assert!(!says_ok(b"-ERR unknown 200 "));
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
    async fn a_node_is_ready_when_it_says_so_and_not_before() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = Http { address: listener.local_addr().unwrap().to_string(), tls: None };
        let answers = [("503 Service Unavailable", ""), ("200 OK", "")];
        let server = tokio::spawn(answer(listener, "/readyz", answers));
        until_ready(&http).await;
        server.await.unwrap();
    }

    #[tokio::test]
    async fn a_node_is_connected_when_it_sees_all_and_not_before() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = Http { address: listener.local_addr().unwrap().to_string(), tls: None };
        let answers = [("200 OK", r#"{"node-1":{}}"#), ("200 OK", r#"{"node-1":{},"node-2":{}}"#)];
        let server = tokio::spawn(answer(listener, "/membership", answers));
        until_connected(&http, 2).await;
        server.await.unwrap();
    }
}
