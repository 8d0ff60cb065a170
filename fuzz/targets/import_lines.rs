//! JSON Lines for `kvorum import`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum_migrate::fuzzing::lines(input));
