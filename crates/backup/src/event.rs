//! What a long operation reports while it runs.

use crate::Summary;

/// Receives the events of an operation.
pub type Observer<'a> = &'a dyn Fn(Event<'_>);

/// One report.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// How far the operation is, in keys or files.
    Progress {
        /// The finished units.
        done: u64,
        /// An estimate of all units.
        total: u64,
    },
    /// Something that the operator should know.
    Note(&'a str),
    /// A backup is complete.
    Created {
        /// Its id.
        id: &'a str,
        /// What it holds.
        summary: &'a Summary,
    },
}
