//! JSON responses that hold stored values.

use std::convert::Infallible;

use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use serde_json::Value;

use crate::data::JsonChunks;

/// Like [`Json`], but a large document is encoded only as fast as the client reads it.
#[derive(Debug)]
pub struct StreamedJson(pub Value);

impl IntoResponse for StreamedJson {
    fn into_response(self) -> Response {
        if JsonChunks::is_small(&self.0) {
            return Json(self.0).into_response();
        }
        let chunks = tokio_stream::iter(JsonChunks::new(self.0).map(Ok::<_, Infallible>));
        ([(CONTENT_TYPE, "application/json")], Body::from_stream(chunks)).into_response()
    }
}
