//! The two layouts of a strong keyspace.

use std::thread;

/// The layout of a strong keyspace `default`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// One partition.
    Unsharded,
    /// 16 partitions.
    Sharded,
}

impl Layout {
    /// Both layouts.
    pub const BOTH: [Layout; 2] = [Layout::Unsharded, Layout::Sharded];

    /// The value of `default_partitions`.
    #[must_use]
    pub const fn partitions(self) -> u32 {
        match self {
            Layout::Unsharded => 1,
            Layout::Sharded => 16,
        }
    }
}

/// Runs a test on both layouts concurrently, since fault tests mostly wait for timeouts. A panic
/// names its layout.
///
/// # Panics
/// The test does.
pub fn on_both_layouts(test: impl Fn(Layout) + Sync) {
    thread::scope(|scope| {
        for layout in Layout::BOTH {
            let named = thread::Builder::new().name(format!("{layout:?}"));
            let test = &test;
            named.spawn_scoped(scope, move || test(layout)).expect("a thread");
        }
    });
}
