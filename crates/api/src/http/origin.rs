//! CSRF protection, CORS, and the `Host` check against DNS rebinding.
//!
//! Browsers attach cached passwords and client certificates to cross-site requests. The sending
//! page cannot read the response, but it could write. `Sec-Fetch-Site` (Fetch Metadata) and
//! `Origin` (RFC 6454) identify that page, which cannot forge them.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{AppendHeaders, IntoResponse, Response};
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST,
    ORIGIN, VARY,
};
use http::uri::Authority;

use super::problem::Problem;

/// What pages of another site may use: the gateway of a3.store, whose dashboard is such a site.
const OPEN_PATHS: &str = "/api/";

/// Marks a request from the allowed CORS origin.
#[derive(Clone, Copy, Debug)]
struct CorsAllowed;

/// Lets pages of `origin` use the gateway of a3.store, and answers for it when browsers ask before
/// they send anything (Fetch, "CORS protocol").
pub async fn cors(State(origin): State<HeaderValue>, mut request: Request, next: Next) -> Response {
    let from = request.headers().get(ORIGIN);
    let is_allowed = from.is_some_and(|from| origin == "*" || *from == origin);
    if !request.uri().path().starts_with(OPEN_PATHS) {
        return next.run(request).await;
    }
    if !is_allowed {
        // A cache must not serve this response, which lacks the CORS headers, to the allowed origin.
        return (AppendHeaders([(VARY, "Origin")]), next.run(request).await).into_response();
    }
    let mut response = if request.method() == Method::OPTIONS {
        StatusCode::NO_CONTENT.into_response()
    } else {
        request.extensions_mut().insert(CorsAllowed);
        next.run(request).await
    };
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    let methods = HeaderValue::from_static("GET, POST, PUT, OPTIONS");
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, methods);
    let allowed = HeaderValue::from_static("Content-Type, Authorization, Last-Event-ID");
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    headers.append(VARY, HeaderValue::from_static("Origin"));
    response
}

/// The response to a page of another site that wants to change something.
pub fn refusal(request: &Request) -> Option<Response> {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
    let is_allowed = request.extensions().get::<CorsAllowed>().is_some();
    if reads || is_allowed || is_own(request) {
        return None;
    }
    let detail = "cross-site requests may not make changes";
    Some(Problem::new(StatusCode::FORBIDDEN, "OTHERSITE", detail).into_response())
}

/// Whether a request is from a page of this site, or from no page at all.
fn is_own(request: &Request) -> bool {
    let headers = request.headers();
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    if let Some(site) = text("sec-fetch-site") {
        return matches!(site, "same-origin" | "none");
    }
    // Without HTTPS, browsers tell the origin alone.
    let Some(origin) = text(ORIGIN.as_str()) else { return true };
    origin.split_once("://").is_some_and(|(_, host)| Some(host) == authority(request))
}

/// The host and port that a request is for: `:authority` in HTTP/2, usually `Host` in HTTP/1.1.
fn authority(request: &Request) -> Option<&str> {
    let host = request.headers().get(HOST).map(|host| host.to_str().unwrap_or_default());
    request.uri().authority().map(Authority::as_str).or(host)
}

/// Refuses a request for a name that is not the node's. Any page can have its own name lead to this
/// machine (DNS rebinding): then its browser takes the page and this node for one site, and lets the page
/// read and write here.
pub async fn refuse_other_names(
    State(names): State<Arc<[String]>>,
    request: Request,
    next: Next,
) -> Response {
    let Some(host) = authority(&request).filter(|host| !is_own_name(host, &names)) else {
        return next.run(request).await;
    };
    let detail = format!(
        "unknown host {host:?}: without authentication this node accepts only its \
         addresses and its own names; add the name to allowed_hosts, or set auth=required"
    );
    Problem::new(StatusCode::MISDIRECTED_REQUEST, "OTHERNAME", detail).into_response()
}

/// Whether a host, with or without a port, is an address, this machine, or one of these names.
fn is_own_name(host: &str, names: &[String]) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let address = name.trim_start_matches('[').trim_end_matches(']');
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    address.parse::<IpAddr>().is_ok()
        || name == "localhost"
        || name.ends_with(".localhost")
        || names.iter().any(|own| own.eq_ignore_ascii_case(&name))
}

#[cfg(test)]
mod tests {
    use super::super::testing::Page;
    use super::*;

    #[test]
    fn a_node_knows_its_names() {
        let names = ["Desk".to_owned()];
        let own =
            ["127.0.0.1:8001", "[::1]:8001", "[::1]", "localhost", "LOCALHOST:1", "a.localhost"];
        for host in own.iter().chain(&["desk:8001", "desk."]) {
            assert!(is_own_name(host, &names), "{host}");
        }
        for host in ["evil.example:8001", "localhost.evil.example", "127.0.0.1.evil.example", ""] {
            assert!(!is_own_name(host, &names), "{host}");
        }
    }

    #[tokio::test]
    async fn allowed_origin_reaches_only_gateway() {
        let page = Page::new().open_to("http://dashboard:5173");
        let send = async |method: &str, uri: &str, origin: &str| {
            let headers = [("origin", origin), ("sec-fetch-site", "cross-site")];
            let answer = page.send(method, uri, &headers, r#"{"value":"v"}"#).await;
            (answer.status, answer.header("access-control-allow-origin").to_owned())
        };
        let known = "http://dashboard:5173";
        let other = "http://elsewhere";
        let cors = |status| (status, known.to_owned());
        assert_eq!(send("OPTIONS", "/api/kv/k", known).await, cors(StatusCode::NO_CONTENT));
        assert_eq!(send("PUT", "/api/kv/k", known).await, cors(StatusCode::OK));
        assert_eq!(send("GET", "/api/kv/k", known).await, cors(StatusCode::OK));
        let refused = (StatusCode::FORBIDDEN, String::new());
        assert_eq!(send("PUT", "/api/kv/k", other).await, refused);
        assert_eq!(send("PUT", "/v1/keyspaces/default/keys/k", known).await, refused);
        assert_eq!(send("GET", "/api/kv/k", other).await, (StatusCode::OK, String::new()));
    }

    #[tokio::test]
    async fn wildcard_opens_gateway_to_any_origin() {
        let page = Page::new().open_to("*");
        let answer = page.send("PUT", "/api/kv/k", &[("origin", "null")], r#"{"value":"v"}"#).await;
        let allowed = answer.header("access-control-allow-origin");
        assert_eq!((answer.status, allowed), (StatusCode::OK, "*"));
    }
}
