//! JSON responses that hold stored values.

use std::convert::Infallible;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use http::header::CONTENT_TYPE;
use serde_json::Value;

use crate::data::JsonChunks;
use crate::listen::Retained;

/// Like [`Json`], but a large document is encoded only as fast as the client reads it.
#[derive(Debug)]
pub struct StreamedJson(pub Value);

impl IntoResponse for StreamedJson {
    fn into_response(self) -> Response {
        if JsonChunks::is_small(&self.0) {
            return Json(self.0).into_response();
        }
        let chunks = JsonChunks::new(self.0);
        let retained = Extension(Retained(chunks.weight()));
        let body = Body::from_stream(tokio_stream::iter(chunks.map(Ok::<_, Infallible>)));
        ([(CONTENT_TYPE, "application/json")], retained, body).into_response()
    }
}
