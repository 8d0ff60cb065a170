//! Explains the transport errors that a gRPC client gets from a port of another kind.

use std::error::Error as _;
use std::io;

use tonic::{Code, Status};

/// The likely cause of a failed call, if a wrong port would give this status. It is only a hint, and
/// says nothing about whether the call was executed.
#[must_use]
pub fn wrong_port_hint(status: &Status) -> Option<&'static str> {
    let causes = || std::iter::successors(status.source(), |&error| error.source());
    // With TLS, the peer port closes the connection when it finds no node certificate.
    let was_closed = causes().filter_map(|cause| cause.downcast_ref::<io::Error>()).any(|error| {
        matches!(
            error.kind(),
            io::ErrorKind::UnexpectedEof
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::BrokenPipe
        )
    });
    // HTTP/2 reads the start of a text reply, such as `-ERR`, as the length of an oversized frame.
    let mut http2 = causes().filter_map(|cause| cause.downcast_ref::<h2::Error>());
    if http2.any(|error| error.reason() == Some(h2::Reason::FRAME_SIZE_ERROR)) {
        Some(
            "wrong port, probably the Redis port, the peer port or a web server; use the node's gRPC port, 50051 by default",
        )
    } else if status.code() == Code::Unimplemented {
        Some(
            "this is not the gRPC port of a kvorum node, 50051 by default, \
             or the node is too old for this request",
        )
    } else if was_closed
        || matches!(
            status.message(),
            "transport error" | "h2 protocol error: http2 error" | "operation was canceled"
        )
    {
        Some("the node has stopped, or this is its Redis or peer port instead of its gRPC port")
    } else {
        None
    }
}
