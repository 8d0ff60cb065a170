//! Refuses writes with a header that cannot be honoured: ignoring it would store the wrong thing.

use axum::extract::{MatchedPath, Request};
use axum::response::{IntoResponse, Response};
use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_RANGE, IF_MATCH, IF_NONE_MATCH, TRANSFER_ENCODING,
};
use http::{HeaderMap, HeaderName, StatusCode};

use super::keys::KEY;
use super::problem::Problem;

/// The response to such a write.
pub fn refusal(request: &Request) -> Option<Response> {
    let route =
        request.extensions().get::<MatchedPath>().filter(|_| !request.method().is_safe())?;
    let headers = request.headers();
    let problem = |status, detail: &str| Problem::new(status, "INVALID", detail).into_response();
    // RFC 9110, section 14.5.
    if headers.contains_key(CONTENT_RANGE) {
        let detail = "Content-Range is not supported: a write replaces the whole value";
        return Some(problem(StatusCode::BAD_REQUEST, detail));
    }
    // RFC 9110, section 15.5.16.
    if has_other_coding(headers, &CONTENT_ENCODING, "identity") {
        let detail = "Content-Encoding is not supported: send the body uncompressed, or omit the \
                      header to store the bytes as they are";
        let problem = problem(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail);
        return Some(([(ACCEPT_ENCODING, "identity")], problem).into_response());
    }
    // RFC 9112, section 6.1.
    if has_other_coding(headers, &TRANSFER_ENCODING, "chunked") {
        let detail = "the only supported Transfer-Encoding is chunked";
        return Some(problem(StatusCode::NOT_IMPLEMENTED, detail));
    }
    let conditional = headers.contains_key(IF_MATCH) || headers.contains_key(IF_NONE_MATCH);
    (conditional && route.as_str() != KEY).then(|| {
        let detail = format!("a write can have If-Match or If-None-Match only at {KEY}");
        problem(StatusCode::BAD_REQUEST, &detail)
    })
}

fn has_other_coding(headers: &HeaderMap, name: &HeaderName, supported: &str) -> bool {
    let lists = headers.get_all(name).iter();
    let codings = lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b','));
    codings
        .map(<[u8]>::trim_ascii)
        .any(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(supported.as_bytes()))
}
