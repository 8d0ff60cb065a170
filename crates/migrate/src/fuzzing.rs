//! The property that the fuzz target `import_lines` checks.

use crate::Error;
use crate::jsonl::{self, Reader};

/// Any input is refused with the number of one of its lines, or its records survive being written
/// and read again.
///
/// # Panics
/// If not.
pub fn lines(input: &[u8]) {
    let mut reader = Reader::new(input);
    let mut records = Vec::new();
    let mut written = Vec::new();
    loop {
        match reader.next() {
            Ok(Some(record)) => records.push(record),
            Ok(None) => break,
            Err(error) => {
                let lines = 1..=input.split(|byte| *byte == b'\n').count() as u64;
                let numbered =
                    matches!(error, Error::Line { number, .. } if lines.contains(&number));
                assert!(numbered, "{error} names no line of the input");
                break;
            }
        }
    }
    for record in &records {
        assert!(jsonl::write(&mut written, record).is_ok(), "{record:?} cannot be written");
    }
    let mut reader = Reader::new(written.as_slice());
    for record in records {
        assert_eq!(reader.next().ok().flatten(), Some(record), "a record changed");
    }
}
