//! Keeps plain HTTP requests away from gRPC services.
//!
//! gRPC reports its errors with HTTP status 200, which any other client takes for success. "gRPC
//! over HTTP2" therefore asks for 415 when the content type is not gRPC's.

use std::task::{Context, Poll};

use tonic::body::Body;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use tonic::codegen::{BoxFuture, Service};

const PROBLEM: &str = r#"{"code":"INVALID","detail":"this port serves gRPC only (POST, application/grpc); REST is on http_port","executed":"no","status":415,"title":"Unsupported Media Type","type":"about:blank"}"#;

/// Wraps a gRPC service and answers 415 to every request that is not gRPC.
#[derive(Clone, Debug)]
pub struct GrpcOnly<S>(pub S);

/// Whether a request is a gRPC call. gRPC-Web is another protocol.
pub fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = content_type.and_then(|text| text.split(['+', ';']).next());
    request.version() == Version::HTTP_2
        && request.method() == Method::POST
        && media_type.is_some_and(|text| text.trim().eq_ignore_ascii_case("application/grpc"))
}

impl<S, B> Service<Request<B>> for GrpcOnly<S>
where
    S: Service<Request<B>, Response = Response<Body>, Future: Send + 'static>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<S::Response, S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        if is_grpc(&request) {
            return Box::pin(self.0.call(request));
        }
        let body = if request.method() == Method::HEAD { "" } else { PROBLEM };
        let mut response = Response::new(Body::new(body.to_owned()));
        *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        let problem = HeaderValue::from_static("application/problem+json");
        response.headers_mut().insert(CONTENT_TYPE, problem);
        Box::pin(async { Ok(response) })
    }
}
