//! The context of one step of a shard.

use kvorum_core::{Now, Store};

use crate::Out;

/// What the driver lends to the shard for one step.
pub(crate) struct Turn<'a> {
    /// In cluster time.
    pub(crate) now: Now,
    pub(crate) store: &'a mut dyn Store,
    pub(crate) out: &'a mut Vec<Out>,
}
