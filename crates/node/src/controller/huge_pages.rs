//! How large the pages of memory are that the kernel gives this process.
//!
//! Huge pages (2 MiB) spare a processor misses of its address cache: requests to some millions of keys took a
//! tenth less of its time. But every part of the heap that is touched then takes 2 MiB at once, which made an
//! empty node twice as large. So a process gets them once it is large.

/// A process that has more memory than this in use gets huge pages.
const LARGE: u64 = 96 << 20;

/// Whether this process gets huge pages.
#[derive(Debug)]
pub(super) struct Pages {
    huge: bool,
}

impl Pages {
    /// Those of a process that starts: small ones.
    pub(super) fn small() -> Pages {
        set(false);
        Pages { huge: false }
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
