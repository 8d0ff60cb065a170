//! Files of a backup, their bodies, key files and times.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum_backup::fuzzing::reader(input));
