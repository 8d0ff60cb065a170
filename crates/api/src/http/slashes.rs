//! Keys with unencoded slashes, such as `/v1/keyspaces/default/keys/config/db/host`.
//!
//! They are encoded before routing, so both spellings share one route, with its permissions and
//! metric labels.

use axum::extract::Request;
use http::Uri;

/// The subresource of a key. A key that ends like this needs its last slash encoded.
const REPLICAS: &str = "/replicas";

/// Percent-encodes the slashes in the key of a request's path.
pub fn encode(mut request: Request) -> Request {
    if let Some(uri) = encoded(request.uri()) {
        *request.uri_mut() = uri;
    }
    request
}

fn encoded(uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    let (key, suffix) = key_of(path).filter(|(key, _)| key.contains('/'))?;
    let prefix = path.strip_suffix(suffix)?.strip_suffix(key)?;
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let target = format!("{prefix}{}{suffix}{query}", key.replace('/', "%2F"));
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}

/// The key in a path, and what follows it.
fn key_of(path: &str) -> Option<(&str, &str)> {
    if let Some(key) = path.strip_prefix("/api/kv/").or_else(|| path.strip_prefix("/kv/")) {
        return Some((key, ""));
    }
    let (_keyspace, rest) = path.strip_prefix("/v1/keyspaces/")?.split_once('/')?;
    if let Some(key) = rest.strip_prefix("collections/") {
        return Some((key, ""));
    }
    let rest = rest.strip_prefix("keys/")?;
    Some(rest.strip_suffix(REPLICAS).map_or((rest, ""), |key| (key, REPLICAS)))
}
