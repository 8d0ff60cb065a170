//! Sources of JSON Web Key Sets (JWKS), and fetching one over HTTP.

use std::path::Path;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use http::header::{HOST, USER_AGENT};
use http::{Request, StatusCode, Uri};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use kvorum_tls::ClientTls;

use crate::outgoing::{connect, reasons};
use crate::tokens::KeySet;

/// The longest set of keys, in bytes.
const MAX_BYTES: usize = 1 << 20;

/// The location of a JWKS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A file.
    File(Arc<Path>),
    /// A server.
    Server(Uri),
}

/// Asks a server for its set of keys.
pub async fn fetch(uri: &Uri, tls: Option<&ClientTls>) -> Result<KeySet, String> {
    let stream = connect(uri, tls).await.map_err(|error| reasons(&error))?;
    let opened = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = opened.map_err(|error| reasons(&error))?;
    // It ends with the answer, which tells of its errors, or when nobody waits for that any more.
    tokio::spawn(connection);
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let host = uri.authority().map_or("", |authority| authority.as_str());
    let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
    // Some firewalls refuse requests without it.
    let agent = concat!("kvorum/", env!("CARGO_PKG_VERSION"));
    let request =
        Request::get(path).header(HOST, host).header(USER_AGENT, agent).body(Body::empty());
    let answer = sender.send_request(request.map_err(|error| error.to_string())?).await;
    let answer = answer.map_err(|error| reasons(&error))?;
    if answer.status() != StatusCode::OK {
        return Err(format!("the server answers {}", answer.status()));
    }
    let body = to_bytes(Body::new(answer.into_body()), MAX_BYTES).await;
    KeySet::parse(&body.map_err(|error| reasons(&error))?)
}
