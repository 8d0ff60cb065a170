//! Measures what it costs to maintain the sums that replicas compare.
//!
//! A program of the storage crate puts the same records into two stores in memory, in turns; one
//! of them hashes.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Result;

use super::{Options, program};

pub(super) fn measure(root: &Path, _: &Path, _: &Options) -> Result<String> {
    let mut text =
        "Median CPU nanoseconds per put in a store of a million keys on an in-memory disk.\n\n\
        | put of | without digests | with digests |\n|---|--:|--:|\n"
            .to_owned();
    for (name, [without, with]) in program::run::<2>(root, "kvorum-storage", "digests", &[])? {
        writeln!(text, "| {name} | {without:.0} | {with:.0} |")?;
    }
    Ok(text)
}
