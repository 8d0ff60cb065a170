//! JSON for `cjson.decode` in a script.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum_script::fuzzing::cjson(input));
