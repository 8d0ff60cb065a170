//! The file of a configuration.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum_config::fuzzing::settings(input));
