//! The one table from errors to gRPC status codes.

use kvorum_auth::UsersError;
use kvorum_core::{Error, Executed};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

/// The metadata entry with the stable code.
pub const CODE: &str = "kvorum-code";
/// The metadata entry that says whether the request may have taken effect.
pub const EXECUTED: &str = "kvorum-executed";

/// The status code of an error.
///
/// `Unavailable` always means that nothing was executed, because clients retry it on their own.
#[must_use]
pub const fn code(error: &Error) -> Code {
    match error {
        Error::Invalid(_) | Error::ScriptAborted(_) | Error::CrossSlot | Error::KeyReused => {
            Code::InvalidArgument
        }
        Error::NoKeyspace(_) => Code::NotFound,
        Error::NotStrong(_) | Error::WrongType(_) => Code::FailedPrecondition,
        Error::Unauthenticated(_) => Code::Unauthenticated,
        Error::Forbidden(_) => Code::PermissionDenied,
        Error::Unavailable { .. }
        | Error::NotServing(_)
        | Error::StaleLayout
        | Error::NotLeader { .. } => Code::Unavailable,
        Error::Timeout { .. } | Error::Unconfirmed(_) => Code::DeadlineExceeded,
        Error::Overloaded { .. } | Error::DiskFull { .. } | Error::IndexFull { .. } => {
            Code::ResourceExhausted
        }
        Error::Compacted => Code::OutOfRange,
        Error::ClockSkew { .. } => Code::Aborted,
        Error::Corrupt { .. } => Code::DataLoss,
        Error::CoordinatorLost { executed: Executed::No } => Code::Unavailable,
        Error::CoordinatorLost { executed: Executed::Unknown } | Error::SessionLost => {
            Code::Unknown
        }
    }
}

/// The status of an error, with its stable code and whether it was executed.
#[must_use]
#[allow(clippy::needless_pass_by_value, reason = "it stands in map_err")]
pub fn refuse(error: Error) -> Status {
    let executed = match error.executed() {
        Executed::No => "no",
        Executed::Unknown => "unknown",
    };
    with_metadata(code(&error), error.to_string(), error.code(), executed)
}

/// Like [`refuse`], for user management.
#[must_use]
pub fn refuse_users(error: UsersError) -> Status {
    if let UsersError::Commit(error) = error {
        return refuse(error);
    }
    let status = match error.code() {
        "NOUSERS" => Code::FailedPrecondition,
        "EXISTS" => Code::AlreadyExists,
        "NOTFOUND" => Code::NotFound,
        "INVALID" => Code::InvalidArgument,
        _ => Code::Unknown,
    };
    let executed = if error.executed() == Executed::No { "no" } else { "unknown" };
    with_metadata(status, error.to_string(), error.code(), executed)
}

/// The status of a call that the node has no time for at present; nothing was executed.
#[must_use]
pub fn busy(what: &str) -> Status {
    with_metadata(Code::ResourceExhausted, what.to_owned(), "OVERLOAD", "no")
}

fn with_metadata(
    code: Code,
    message: String,
    stable: &'static str,
    executed: &'static str,
) -> Status {
    let mut metadata = MetadataMap::new();
    metadata.insert(CODE, MetadataValue::from_static(stable));
    metadata.insert(EXECUTED, MetadataValue::from_static(executed));
    Status::with_metadata(code, message, metadata)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::memory::every_error;

    #[test]
    fn errors_carry_code_and_execution_outcome() {
        for error in every_error() {
            let status = refuse(error.clone());
            assert!(status.code() != Code::Ok && status.code() != Code::Internal, "{error}");
            let entry = |name| status.metadata().get(name).unwrap().to_str().unwrap().to_owned();
            assert_eq!(entry(CODE), error.code());
            assert_eq!(entry(EXECUTED), error.executed().to_string());
            assert_eq!(status.message(), error.to_string());
        }
    }

    #[test]
    fn unavailable_implies_not_executed() {
        for error in every_error() {
            if code(&error) == Code::Unavailable {
                assert_eq!(error.executed(), Executed::No, "{error}");
            }
        }
    }
}
