//! Fuzz corpora, seeded from the files of a real store. `KVORUM_BLESS=1 cargo test -p
//! kvorum-storage fuzzing` writes them again.

use std::fs;
use std::path::{Path, PathBuf};

use super::disk::plain_files;
use crate::log::BLOCK;
use crate::log::frame::{HEADER, OPENING};

fn corpus(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus").join(target)
}

fn write(target: &str, name: &str, bytes: &[u8]) {
    if std::env::var_os("KVORUM_BLESS").is_some() {
        fs::create_dir_all(corpus(target)).unwrap();
        fs::write(corpus(target).join(name), bytes).unwrap();
    }
}

/// Hands every file of a corpus to what its target checks.
fn repeat(target: &str, check: fn(&[u8])) {
    let files = fs::read_dir(corpus(target)).unwrap();
    let inputs = files.map(|file| fs::read(file.unwrap().path()).unwrap());
    assert!(inputs.map(|input| check(&input)).count() > 0);
}

#[test]
fn the_corpus_of_formats_holds() {
    for (name, bytes) in plain_files() {
        if name.ends_with(".log") {
            let frame = &bytes[BLOCK..2 * BLOCK];
            let end = frame.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            write("log_formats", "record", &[&[0], &frame[HEADER + OPENING..end]].concat());
            write("log_formats", "frame", &[&[1], &frame[..end]].concat());
            write("log_formats", "segment", &[&[2], &bytes[..80]].concat());
        } else if name.starts_with("checkpoint") {
            write("log_formats", "checkpoint", &[&[3], &bytes[..]].concat());
        }
    }
    repeat("log_formats", super::formats);
}

#[test]
fn the_corpus_of_recovery_holds() {
    for mode in 0..4 {
        write("log_recovery", &format!("mode-{mode}"), &[mode]);
    }
    // The mishaps, each to another file, with fields that any of them can read.
    for (kind, mishap) in
        (0..).zip(["bytes", "cut", "gone", "copied", "named", "misplaced", "longer", "sealed"])
    {
        write("log_recovery", mishap, &[0, kind, kind, 1, 17, 0, 0, 4, 1, 2, 3, 4, kind, 1, 1, 2]);
    }
    repeat("log_recovery", super::recovery);
}
