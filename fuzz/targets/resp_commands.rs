//! Requests of the Redis protocol, in pieces and at once.
#![no_main]

// The parser names them, which does not lie in this folder.
use {bytes as _, kvorum_commands as _, thiserror as _};

/// The parser alone: the crate that it belongs to takes many minutes to build.
#[path = "../../crates/resp/src"]
#[allow(dead_code)]
mod resp {
    mod arg;
    pub(crate) mod fuzzing;
    mod inline;
    mod parser;
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    kvorum_fuzz::within(512, input, resp::fuzzing::commands);
});
