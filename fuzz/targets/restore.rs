//! Payloads of RESTORE and FUNCTION RESTORE.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum_fuzz::within(
    0,
    input,
    kvorum_rdb::fuzzing::payload
));
