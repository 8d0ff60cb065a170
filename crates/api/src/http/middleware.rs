//! What every request passes before its handler.
//!
//! The steps share one layer, because each layer of a router clones all those below it per request.

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;

use super::app::App;
use super::{admission, event_source, origin, unsupported};
use crate::listen::count_if_long;

/// Measures a request, checks its origin, credentials and headers, and runs it.
pub async fn run(State(app): State<App>, request: Request, next: Next) -> Response {
    let measurement = app.meters().begin(&request);
    let is_event_source = event_source::is_sent_by_one(&request);
    let backlog = request.extensions().get().cloned();
    let response = match origin::refusal(&request) {
        Some(refusal) => refusal,
        None => admission::admit(&app, request, |request| admitted(request, next)).await,
    };
    measurement.end();
    let response =
        count_if_long(response, &app.data().request_memory(), app.data().buffers(), backlog);
    if is_event_source { event_source::with_retry(response).await } else { response }
}

async fn admitted(request: Request, next: Next) -> Response {
    match unsupported::refusal(&request) {
        Some(refusal) => refusal,
        None => next.run(request).await,
    }
}
