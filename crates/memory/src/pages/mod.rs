//! Protected pages for the arena. The system calls are in a module for each platform.

#![expect(unsafe_code, reason = "mapping, locking and unmapping memory")]

#[cfg(miri)]
mod miri;
#[cfg(all(target_os = "linux", not(miri)))]
mod secret;
#[cfg(all(unix, not(miri)))]
mod unix;
#[cfg(all(windows, not(miri)))]
mod windows;

use std::fmt;
use std::ptr::NonNull;

#[cfg(miri)]
use self::miri as system;
pub(crate) use self::system::page_len;
#[cfg(all(unix, not(miri)))]
use self::unix as system;
#[cfg(all(windows, not(miri)))]
use self::windows as system;

/// The level of protection of a page, from strongest to weakest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PageKind {
    /// `memfd_secret`: locked, excluded from dumps, and removed from the kernel's direct map. The
    /// pages are out of reach of `/proc/PID/mem` and most kernel bugs. Available since Linux 5.14,
    /// and enabled by default since 6.5. The machine cannot hibernate while they exist.
    Secret,
    /// Anonymous and locked (`mlock` or `VirtualLock`). Linux also leaves them out of dumps.
    Locked,
    /// Ordinary heap memory. The only protection is wiping on free.
    Heap,
}

impl fmt::Display for PageKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Secret => "memfd_secret",
            Self::Locked => "mlock",
            Self::Heap => "heap",
        })
    }
}

/// A mapping of zeros, `len` bytes long and aligned to a page.
pub(crate) struct Pages {
    pub(crate) start: NonNull<u8>,
    pub(crate) len: usize,
}

impl Pages {
    /// Maps `len` bytes, a positive multiple of the page size. Returns `None` if the system does
    /// not support `kind`, or the limit of locked memory is reached.
    pub(crate) fn map(kind: PageKind, len: usize) -> Option<Self> {
        let start = match kind {
            #[cfg(all(target_os = "linux", not(miri)))]
            PageKind::Secret => secret::map_secret(len),
            PageKind::Locked => system::map_locked(len),
            _ => None,
        }?;
        Some(Self { start, len })
    }

    /// Unmaps the pages.
    ///
    /// # Safety
    /// No reference into the pages may remain.
    pub(crate) unsafe fn unmap(self) {
        // SAFETY: the range is a whole mapping from `map`, and the caller guarantees that it is
        // unused.
        unsafe { system::unmap(self.start, self.len) }
    }
}
