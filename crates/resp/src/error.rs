//! The error codes of this front end. `kvorum_commands` maps request errors to them.

pub(crate) use kvorum_commands::ErrorReply;
use kvorum_core::{Error, Reply};

/// Every code this front end answers with.
pub(crate) const CODES: [&str; 31] = [
    "ERR",
    "EXECABORT",
    "NOPROTO",
    "WRONGPASS",
    "NOAUTH",
    "NOPERM",
    "NOTSTRONG",
    "CROSSSLOT",
    "MOVED",
    "TRYAGAIN",
    "UNAVAILABLE",
    "TIMEOUT",
    "OVERLOAD",
    "DISKFULL",
    "INDEXFULL",
    "CLOCKSKEW",
    "CORRUPT",
    "CLUSTERDOWN",
    "NOKEYSPACE",
    "WRONGTYPE",
    "NOSCRIPT",
    "NOGROUP",
    "BUSYGROUP",
    "UNBLOCKED",
    "NOTBUSY",
    "BUSY",
    "BUSYKEY",
    "INVALIDOBJ",
    "OOM",
    "NOQUORUM",
    "IDONTKNOW",
];

/// The reply of a command that needs the layout before the node knows its cluster.
pub(crate) fn layout_unknown() -> ErrorReply {
    ErrorReply::from(Error::NotServing("it does not know the layout of its cluster yet".into()))
}

/// The node's answer does not fit the request, which is a bug.
pub(crate) fn unexpected(reply: &Reply) -> ErrorReply {
    tracing::error!(?reply, "the node answered with a reply of another operation");
    ErrorReply::incomplete()
}

#[cfg(test)]
mod tests {
    use kvorum_core::Executed;

    use super::*;

    /// One error of every kind and outcome, with the code it must be answered with. The match in
    /// [`From`] fails to compile when a kind is added; this list says what the client sees.
    fn table() -> Vec<(Error, &'static str)> {
        let mut table = vec![
            (Error::invalid("key is empty"), "ERR"),
            (Error::NoKeyspace("x".to_owned()), "NOKEYSPACE"),
            (Error::NotStrong("INCR"), "NOTSTRONG"),
            (Error::Unavailable { need: 2, live: 1 }, "UNAVAILABLE"),
            (Error::NotServing("starting".into()), "CLUSTERDOWN"),
            (Error::NotLeader { leader: None }, "UNAVAILABLE"),
            (Error::CrossSlot, "CROSSSLOT"),
            (Error::SessionLost, "TIMEOUT"),
            (Error::KeyReused, "ERR"),
            (Error::Unauthenticated("no".into()), "NOAUTH"),
            (Error::Forbidden("no".to_owned()), "NOPERM"),
        ];
        for executed in [Executed::No, Executed::Unknown] {
            let lost = if executed == Executed::No { "UNAVAILABLE" } else { "TIMEOUT" };
            table.extend([
                (Error::Timeout { need: 2, acked: 1, executed }, "TIMEOUT"),
                (
                    Error::Overloaded { what: kvorum_core::Queue::Other("the queue"), executed },
                    "OVERLOAD",
                ),
                (Error::DiskFull { executed }, "DISKFULL"),
                (Error::IndexFull { executed }, "INDEXFULL"),
                (Error::ClockSkew { executed }, "CLOCKSKEW"),
                (Error::Corrupt { executed }, "CORRUPT"),
                (Error::CoordinatorLost { executed }, lost),
            ]);
        }
        table
    }

    #[test]
    fn replies_carry_code_and_execution_outcome() {
        for (error, code) in table() {
            let reply = ErrorReply::from(&error);
            assert_eq!(reply.code, code, "{error:?}");
            assert!(CODES.contains(&code));
            let said = match error.executed() {
                Executed::No => "nothing was executed",
                Executed::Unknown => "the outcome is unknown",
            };
            assert!(reply.text.ends_with(said), "{}", reply.text);
        }
    }
}
