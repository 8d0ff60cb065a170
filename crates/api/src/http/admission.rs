//! Authenticates a request and authorizes its route before the body is read.

use axum::extract::{MatchedPath, Request};
use axum::response::{IntoResponse, Response};
use http::header::WWW_AUTHENTICATE;
use http::{HeaderMap, HeaderValue, StatusCode};
use kvorum_auth::{Privilege, client_of, on_behalf_of};
use kvorum_core::Identity;

use super::app::App;
use super::problem::Problem;

/// What a page says of its requests that asks people for their credentials itself: a browser that were
/// told of a password would ask first.
const FROM_SCRIPT: &str = "x-requested-with";
/// The session of the admin UI that a request belongs to.
const SESSION: &str = "kvorum-session";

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
    let admitted = app.authenticator().admit(need, &what, headers, extensions).await;
    let admitted = admitted.map_err(Problem::from).and_then(|identity| match need {
        Privilege::Nothing => Ok(identity),
        _ => in_session(app, identity, headers),
    });
    match admitted {
        Ok(identity) => {
            request.extensions_mut().insert(identity);
            on_behalf_of(client_of(request.extensions()), next(request)).await
        }
        Err(problem) => {
            let is_script = headers.contains_key(FROM_SCRIPT);
            let mut response = problem.into_response();
            if is_script && response.status() == StatusCode::UNAUTHORIZED {
                response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            response
        }
    }
}

/// Refuses a request from a page whose user has logged out since.
fn in_session(app: &App, identity: Identity, headers: &HeaderMap) -> Result<Identity, Problem> {
    let Some(session) = headers.get(SESSION) else { return Ok(identity) };
    let session = session.to_str().ok().and_then(|text| text.parse::<u64>().ok());
    if session.is_some_and(|session| session >= app.authenticator().session(&identity)) {
        return Ok(identity);
    }
    Err(Problem::new(StatusCode::UNAUTHORIZED, "LOGGEDOUT", "this user has logged out"))
}
