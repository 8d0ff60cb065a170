//! The limit on the unbatched requests that all connections of a port have in flight.
//!
//! A lane has one request in flight, so strong keyspaces slow their senders down by themselves. Without
//! a limit, eventual requests queue inside the cluster until their deadlines pass, and the work that has
//! gone into them is lost.
//!
//! A connection may hold as many places as are still free (Choudhury and Hahne, *Dynamic Queue Length
//! Thresholds*, 1998). Busy connections thus converge to equal shares, and leave room for a new one.

use std::sync::{Arc, Weak};

pub(crate) const PLACES: usize = 8192;

/// The window of a port.
#[derive(Default)]
pub(crate) struct SharedWindow(Arc<()>);

/// A connection's view of it. The default sets no limit.
#[derive(Default)]
pub(crate) struct Places(Weak<()>);

/// Held by a request while it is in flight.
pub(super) type Place = Option<Arc<()>>;

impl SharedWindow {
    pub(crate) fn places(&self) -> Places {
        Places(Arc::downgrade(&self.0))
    }
}

impl Places {
    /// Whether a connection that holds so many may take another.
    pub(super) fn has_room(&self, held: usize) -> bool {
        held + self.0.strong_count() <= PLACES
    }

    pub(super) fn take(&self) -> Place {
        self.0.upgrade()
    }
}
