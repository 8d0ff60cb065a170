//! Gives a stable code to calls that are refused before they reach their method: a message that is
//! too long or not decodable, a method that does not exist.

use http::{HeaderMap, HeaderValue};
use tonic::Code;

use super::status::{CODE, EXECUTED};

/// Names the refusal if the answer is one. What a method has refused is named already.
pub fn name(headers: &mut HeaderMap) {
    // A refusal carries its status in the headers; a stream that has begun does so behind it.
    let status = headers.get("grpc-status").map(|status| Code::from_bytes(status.as_bytes()));
    let code = match status {
        _ if headers.contains_key(CODE) => return,
        Some(Code::OutOfRange | Code::ResourceExhausted | Code::Internal) => {
            headers.insert("grpc-status", HeaderValue::from(Code::InvalidArgument as i32));
            "INVALID"
        }
        Some(Code::Unimplemented) => {
            headers
                .entry("grpc-message")
                .or_insert(HeaderValue::from_static("there is no such method here"));
            "UNIMPLEMENTED"
        }
        _ => return,
    };
    headers.insert(CODE, HeaderValue::from_static(code));
    headers.insert(EXECUTED, HeaderValue::from_static("no"));
}
