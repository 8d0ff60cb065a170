//! Authenticates a request and authorizes its route before the body is read.

use axum::extract::{MatchedPath, Request};
use axum::response::{IntoResponse, Response};
use http::header::WWW_AUTHENTICATE;
use http::{HeaderValue, StatusCode};
use kvorum_auth::{Privilege, client_of, on_behalf_of};

use super::app::App;
use super::problem::Problem;

/// What a page says of its requests that asks people for their credentials itself: a browser that were
/// told of a password would ask first.
const FROM_SCRIPT: &str = "x-requested-with";

/// Lets a request pass or refuses it.
pub async fn admit<F: Future<Output = Response>>(
    app: &App,
    mut request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    app.authenticator().resolve_client(&mut request);
    let path = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    let need = app.privileges().of(request.method(), path);
    if need != Privilege::Nothing
        && let Err(error) = app.authenticator().charge_address(client_of(request.extensions()))
    {
        return Problem::from(error).into_response();
    }
    if !app.authenticator().is_required() {
        return on_behalf_of(client_of(request.extensions()), next(request)).await;
    }
    // Never the path itself: it holds keys.
    let what = format!("{} {}", request.method(), path.unwrap_or("a path that does not exist"));
    let headers = request.headers();
    let extensions = request.extensions();
    match app.authenticator().admit(need, &what, headers, extensions).await {
        Ok(identity) => {
            request.extensions_mut().insert(identity);
            on_behalf_of(client_of(request.extensions()), next(request)).await
        }
        Err(error) => {
            let is_script = headers.contains_key(FROM_SCRIPT);
            let mut response = Problem::from(error).into_response();
            if is_script && response.status() == StatusCode::UNAUTHORIZED {
                response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            response
        }
    }
}
