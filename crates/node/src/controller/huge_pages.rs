//! Enables transparent huge pages once the process is large.
//!
//! Huge pages (2 MiB) reduce TLB misses, which saves a tenth of the CPU time with millions of keys.
//! But every touched part of the heap then takes 2 MiB, which doubles the size of an empty node.

/// A process that has more memory than this in use gets huge pages.
const LARGE: u64 = 96 << 20;

/// Whether this process gets huge pages.
#[derive(Debug)]
pub(super) struct HugePages {
    huge: bool,
}

impl HugePages {
    /// Those of a process that starts: small ones.
    pub(super) fn small() -> HugePages {
        set(false);
        HugePages { huge: false }
    }

    /// The process has so many bytes of memory in use.
    pub(super) fn suit(&mut self, memory: u64) {
        if !self.huge && memory > LARGE {
            self.huge = true;
            set(true);
        }
    }
}

/// A kernel without huge pages refuses, and gives none.
#[cfg(target_os = "linux")]
fn set(huge: bool) {
    let _ = rustix::thread::disable_transparent_huge_pages(!huge);
}

#[cfg(not(target_os = "linux"))]
const fn set(_huge: bool) {}
