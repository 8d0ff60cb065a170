//! Errors as problem documents (RFC 9457), and the one table from errors to HTTP statuses.

use axum::Json;
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, ETAG, RETRY_AFTER, WWW_AUTHENTICATE};
use kvorum_auth::UsersError;
use kvorum_core::{Error, Executed, Refusal, Version};
use kvorum_node::CommandFailure;
use serde_json::{Value, json};

use super::body;
use super::keys::etag;

/// The status of an error.
#[must_use]
pub const fn status(error: &Error) -> StatusCode {
    match error {
        Error::Invalid(_) | Error::ScriptAborted(_) | Error::CrossSlot => StatusCode::BAD_REQUEST,
        Error::NoKeyspace(_) => StatusCode::NOT_FOUND,
        Error::NotStrong(_) | Error::WrongType(_) => StatusCode::CONFLICT,
        Error::Compacted => StatusCode::GONE,
        Error::KeyReused => StatusCode::UNPROCESSABLE_ENTITY,
        Error::Unauthenticated(_) => StatusCode::UNAUTHORIZED,
        Error::Forbidden(_) => StatusCode::FORBIDDEN,
        Error::Unavailable { .. }
        | Error::Overloaded { .. }
        | Error::ClockSkew { .. }
        | Error::NotServing(_)
        | Error::StaleLayout
        | Error::NotLeader { .. } => StatusCode::SERVICE_UNAVAILABLE,
        Error::Timeout { .. } | Error::Unconfirmed(_) => StatusCode::GATEWAY_TIMEOUT,
        Error::DiskFull { .. } | Error::IndexFull { .. } => StatusCode::INSUFFICIENT_STORAGE,
        Error::Corrupt { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        Error::CoordinatorLost { .. } | Error::SessionLost => StatusCode::BAD_GATEWAY,
    }
}

/// A problem document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    status: StatusCode,
    code: &'static str,
    detail: String,
    executed: Executed,
    version: Option<Version>,
}

impl Problem {
    /// A problem that kept the request from being executed.
    pub fn new(status: StatusCode, code: &'static str, detail: impl Into<String>) -> Problem {
        Problem { status, code, detail: detail.into(), executed: Executed::No, version: None }
    }

    /// There is no value under a key; `version` is that of its deletion.
    pub fn no_value(version: Option<Version>) -> Problem {
        let problem = Problem::new(StatusCode::NOT_FOUND, "NOTFOUND", "the key has no value");
        Problem { version, ..problem }
    }

    /// A condition of a write does not hold; `version` is that of the present value.
    pub fn precondition(version: Option<Version>) -> Problem {
        let detail = match version {
            Some(version) => format!("the value has another version: {version}"),
            None => "the key has no value".to_owned(),
        };
        let problem = Problem::new(StatusCode::PRECONDITION_FAILED, "PRECONDITION", detail);
        Problem { version, ..problem }
    }

    /// The key has another type than the request needs.
    pub fn wrong_type(detail: impl Into<String>) -> Problem {
        Problem::new(StatusCode::CONFLICT, "WRONGTYPE", detail)
    }

    /// The status of the response.
    pub const fn status(&self) -> StatusCode {
        self.status
    }

    /// What is wrong, in a sentence.
    pub fn detail(&self) -> &str {
        &self.detail
    }

    /// The response body.
    pub fn body(&self) -> body::Problem {
        body::Problem {
            r#type: "about:blank",
            title: self.status.canonical_reason().unwrap_or_default(),
            status: self.status.as_u16(),
            detail: self.detail.clone(),
            code: self.code,
            executed: self.executed.to_string(),
            version: self.version.map(|version| version.to_string()),
        }
    }

    /// The response body as a JSON value, for callers that reshape it.
    pub fn document(&self) -> Value {
        json!(self.body())
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Problem {
        Problem {
            status: status(&error),
            code: error.code(),
            detail: error.to_string(),
            executed: error.executed(),
            version: None,
        }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Problem {
        match refusal {
            Refusal::WrongType => Problem::wrong_type(refusal.to_string()),
            _ => Error::invalid(refusal.to_string()).into(),
        }
    }
}

impl From<CommandFailure> for Problem {
    fn from(CommandFailure { code, text, executed }: CommandFailure) -> Problem {
        let status = match code {
            "TIMEOUT" => StatusCode::GATEWAY_TIMEOUT,
            "UNAVAILABLE" | "OVERLOAD" | "CLUSTERDOWN" | "CLOCKSKEW" | "TRYAGAIN" | "BUSY" => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            "DISKFULL" | "INDEXFULL" | "OOM" => StatusCode::INSUFFICIENT_STORAGE,
            // A status of 4xx promises that nothing was executed.
            _ if code == "CORRUPT" || executed != Executed::No => StatusCode::INTERNAL_SERVER_ERROR,
            "NOPERM" => StatusCode::FORBIDDEN,
            "NOKEYSPACE" => StatusCode::NOT_FOUND,
            "WRONGTYPE" | "NOTSTRONG" => StatusCode::CONFLICT,
            _ => StatusCode::BAD_REQUEST,
        };
        Problem { executed, ..Problem::new(status, code, text) }
    }
}

impl From<UsersError> for Problem {
    fn from(error: UsersError) -> Problem {
        if let UsersError::Commit(error) = error {
            return error.into();
        }
        let status = match error.code() {
            "NOUSERS" | "EXISTS" => StatusCode::CONFLICT,
            "NOTFOUND" => StatusCode::NOT_FOUND,
            "INVALID" => StatusCode::BAD_REQUEST,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Problem {
            executed: error.executed(),
            ..Problem::new(status, error.code(), error.to_string())
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(self.body())).into_response();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if let (StatusCode::PRECONDITION_FAILED, Some(version)) = (self.status, self.version) {
            headers.insert(ETAG, etag(version));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            // The first one is what browsers can ask people for.
            headers.append(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"kvorum\""));
            headers.append(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

/// The answer to a path that does not exist.
pub async fn unknown_path(uri: Uri) -> Problem {
    let detail = format!("there is nothing at {}; /openapi.json lists what there is", uri.path());
    Problem::new(StatusCode::NOT_FOUND, "NOPATH", detail)
}

/// The answer to a method that the path does not have.
pub async fn wrong_method(method: Method, uri: Uri) -> Problem {
    let detail = format!("{} does not support {method}", uri.path());
    Problem::new(StatusCode::METHOD_NOT_ALLOWED, "NOMETHOD", detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::memory::every_error;

    #[test]
    fn errors_carry_status_and_execution_outcome() {
        for error in every_error() {
            let problem = Problem::from(error.clone());
            let status = problem.status();
            assert!(status.is_client_error() || status.is_server_error(), "{error}");
            // A client may repeat what it was refused for; a server's trouble it may not know.
            if status.is_client_error() {
                assert_eq!(error.executed(), Executed::No, "{error}");
            }
            let document = problem.document();
            assert_eq!(document["code"], error.code());
            assert_eq!(document["executed"], error.executed().to_string());
            assert_eq!(document["detail"], error.to_string());
            assert_eq!(document["status"], status.as_u16());
        }
    }
}
