//! Fetching a JWKS over HTTPS, from the settings to the keys.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use kvorum_auth::testing::{fetch_error, first_keys};
use kvorum_config::{Config, Inputs};
use kvorum_tls::{CertificateAuthority, Files, ListenerKind, NodeTls, Role, TlsAcceptor};
use tokio::task::JoinHandle;

#[tokio::test]
async fn keys_are_fetched_only_from_trusted_tls_server() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let day = Duration::from_secs(86_400);
    let [authority, another] = [(); 2].map(|()| CertificateAuthority::found("keys", day).unwrap());
    let signing = CertificateAuthority::open(&authority.cert, &authority.key).unwrap();
    let own = signing.issue((Role::Node, "keys"), &["127.0.0.1".to_owned()], day, None).unwrap();
    let ca = write("ca", &authority.cert);
    let files = Files { cert: write("cert", &own.cert), key: write("key", &own.key), ca };
    let server = NodeTls::open(files.clone(), "keys", "keys").unwrap();
    let (address, served) = serve_keys(server.server(ListenerKind::Http).into()).await;

    let uri = format!("https://{address}/keys");
    let config = |ca: &Path| {
        let ca = ca.to_str().unwrap().to_owned();
        let flags = vec![("jwt_keys".to_owned(), uri.clone()), ("https_ca".to_owned(), ca)];
        Config::load(&Inputs { flags, ..Inputs::default() }).unwrap()
    };
    let authenticator = config(&files.ca).authenticator().unwrap();
    assert!(first_keys(authenticator).await.contains("new"));

    let foreign = config(&write("another", &another.cert)).authenticator().unwrap();
    let refused = fetch_error(&foreign, &uri.parse().unwrap()).await;
    assert!(refused.contains("invalid peer certificate"), "{refused}");
    served.abort();
}

/// Serves a set of keys by TLS.
async fn serve_keys(tls: TlsAcceptor) -> (SocketAddr, JoinHandle<()>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let set = r#"{"keys":[{"kty":"RSA","kid":"new","n":"AQAB","e":"AQAB"}]}"#;
    // As behind a firewall that refuses requests without `User-Agent`.
    let keys = move |headers: axum::http::HeaderMap| async move {
        if headers.contains_key("user-agent") { set } else { "" }
    };
    let router = axum::Router::new().route("/keys", axum::routing::get(keys));
    let served = tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            // A client that does not trust the server ends the handshake.
            let Ok(stream) = tls.accept(stream).await else { continue };
            let service = TowerToHyperService::new(router.clone());
            let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
            connection.await.unwrap();
        }
    });
    (address, served)
}
