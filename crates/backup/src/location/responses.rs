//! Gives the transient error responses of an S3 server a type. The S3 client's own error does not
//! tell their status.

use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};

/// The server is overloaded, has an internal error, or has waited too long for the request.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Busy(String);

/// Makes HTTP clients that fail with [`Busy`].
#[derive(Debug)]
pub(super) struct Connector;

#[derive(Debug)]
struct Service(HttpClient);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Service(ReqwestConnector::default().connect(options)?)))
    }
}

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.0.execute(request).await?;
        let status = response.status();
        if !matches!(status.as_u16(), 400 | 408 | 429 | 500 | 502..) {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = body.bytes().await?;
        let text = String::from_utf8_lossy(&body);
        if status == 400 && element(&text, "Code") != Some("RequestTimeout") {
            return Ok(HttpResponse::from_parts(head, body.into()));
        }
        let message = error_text(&text).unwrap_or_else(|| format!("the server answered {status}"));
        Err(HttpError::new(HttpErrorKind::Request, Busy(message)))
    }
}

/// The message and code of the S3 error document in a text.
pub(super) fn error_text(text: &str) -> Option<String> {
    Some(format!("{:.300} ({:.60})", element(text, "Message")?, element(text, "Code")?))
}

fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}
