//! The system calls that map protected pages for the arena.

#![expect(unsafe_code, reason = "mapping, locking and unmapping memory")]

use std::fmt;
use std::ptr::NonNull;

/// The level of protection of a page, from strongest to weakest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PageKind {
    /// `memfd_secret`: locked, excluded from dumps, and removed from the kernel's direct map. The
    /// pages are out of reach of `/proc/PID/mem` and most kernel bugs. Available since Linux 5.14,
    /// and enabled by default since 6.5.
    Secret,
    /// Anonymous, locked (`mlock`) and left out of dumps (`MADV_DONTDUMP`).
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

/// The page size, in bytes.
pub(crate) fn page_len() -> usize {
    if cfg!(miri) { 4_096 } else { rustix::param::page_size() }
}

#[cfg(not(miri))]
mod system {
    use std::io;
    use std::os::fd::{FromRawFd, OwnedFd};
    use std::ptr::{NonNull, null_mut};

    use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mlock, mmap, mmap_anonymous, munmap};

    use super::{PageKind, Pages, page_len};

    impl Pages {
        /// Maps `len` bytes, a positive multiple of the page size. Returns `None` if the system
        /// does not support `kind`, or the limit of locked memory is reached.
        pub(crate) fn map(kind: PageKind, len: usize) -> Option<Self> {
            let pages = match kind {
                PageKind::Secret => map_secret(len),
                PageKind::Locked => map_locked(len),
                PageKind::Heap => None,
            }?;
            // Child processes always call exec and never need the pages.
            // SAFETY: the range is exactly the new mapping, and no reference into the range exists
            // yet.
            let _ = unsafe { madvise(pages.start.as_ptr().cast(), len, Advice::LinuxDontFork) };
            Some(pages)
        }

        /// Unmaps the pages.
        ///
        /// # Safety
        /// No reference into the pages may remain.
        pub(crate) unsafe fn unmap(self) {
            // SAFETY: the range is a whole mapping from `map`, and the caller guarantees that it is
            // unused. `munmap` cannot fail for a whole mapping.
            let _ = unsafe { munmap(self.start.as_ptr().cast(), self.len) };
        }
    }

    fn map_secret(len: usize) -> Option<Pages> {
        // SAFETY: the call takes only flags and reads no memory.
        let fd = unsafe { libc::syscall(libc::SYS_memfd_secret, libc::O_CLOEXEC) };
        let fd = i32::try_from(fd).ok().filter(|fd| *fd >= 0)?;
        // SAFETY: the kernel has just created the descriptor, so we are the only owner.
        let file = unsafe { OwnedFd::from_raw_fd(fd) };
        rustix::fs::ftruncate(&file, len.try_into().ok()?).ok()?;
        let protection = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: a new mapping at an address chosen by the kernel touches no existing memory. The
        // mapping outlives the descriptor. We hold the only descriptor, so the file cannot shrink.
        let start =
            unsafe { mmap(null_mut(), len, protection, MapFlags::SHARED, &file, 0) }.ok()?;
        let pages = Pages { start: NonNull::new(start.cast())?, len };
        if !populate(&pages) {
            // SAFETY: no pointer into the mapping has been handed out.
            unsafe { pages.unmap() };
            return None;
        }
        Some(pages)
    }

    /// Has the kernel allocate every page of a new `memfd_secret` mapping. Returns false if the
    /// kernel refuses a page.
    ///
    /// Linux 7.3 charges a page at its first use, against a limit that all processes of the user
    /// share. Beyond the limit, an access by the process raises SIGBUS, but an access by a system
    /// call only fails with `EFAULT`. `MAP_POPULATE`, `mlock` and `madvise` do not work on these
    /// pages, so `access` reads each page as a path: a page of zeros is the empty path, which gives
    /// `ENOENT`. An allocated page stays until the mapping ends, so no later access can fail.
    fn populate(pages: &Pages) -> bool {
        (0..pages.len).step_by(page_len()).all(|offset| {
            let page = pages.start.as_ptr().wrapping_add(offset);
            // SAFETY: the C library only passes the pointer on. The kernel checks the address, and
            // reads the first byte, a terminating zero. Nothing is written.
            let result = unsafe { libc::access(page.cast(), libc::F_OK) };
            result == -1 && io::Error::last_os_error().kind() == io::ErrorKind::NotFound
        })
    }

    fn map_locked(len: usize) -> Option<Pages> {
        let protection = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: a new mapping at an address chosen by the kernel touches no existing memory.
        let start =
            unsafe { mmap_anonymous(null_mut(), len, protection, MapFlags::PRIVATE) }.ok()?;
        let pages = Pages { start: NonNull::new(start.cast())?, len };
        // SAFETY: the range is exactly the new mapping, and the calls do not change the contents.
        let protected =
            unsafe { madvise(start, len, Advice::LinuxDontDump).and_then(|()| mlock(start, len)) };
        if protected.is_err() {
            // SAFETY: no pointer into the mapping has been handed out.
            unsafe { pages.unmap() };
            return None;
        }
        Some(pages)
    }
}

/// A heap-based substitute, because Miri lacks the system calls. Miri then checks the arena's
/// pointer arithmetic.
#[cfg(miri)]
impl Pages {
    pub(crate) fn map(kind: PageKind, len: usize) -> Option<Self> {
        if kind != PageKind::Locked {
            return None;
        }
        // SAFETY: the layout has a size above zero.
        let start = unsafe { std::alloc::alloc_zeroed(Self::layout(len)) };
        Some(Self { start: NonNull::new(start)?, len })
    }

    pub(crate) unsafe fn unmap(self) {
        // SAFETY: `map` allocated the memory with the same layout, and the caller guarantees that
        // it is unused.
        unsafe { std::alloc::dealloc(self.start.as_ptr(), Self::layout(self.len)) };
    }

    fn layout(len: usize) -> std::alloc::Layout {
        std::alloc::Layout::from_size_align(len, page_len()).expect("pages are far below isize")
    }
}
