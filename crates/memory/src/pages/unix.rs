//! Locked pages on Linux and macOS.

use std::ptr::{NonNull, null_mut};

use rustix::mm::{self, MapFlags, ProtFlags};

/// The page size, in bytes.
pub(crate) fn page_len() -> usize {
    rustix::param::page_size()
}

pub(super) fn map_locked(len: usize) -> Option<NonNull<u8>> {
    let protection = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: a new mapping at an address chosen by the kernel touches no existing memory.
    let mapped =
        unsafe { mm::mmap_anonymous(null_mut(), len, protection, MapFlags::PRIVATE) }.ok()?;
    let start = NonNull::new(mapped.cast())?;
    // SAFETY: the range is exactly the new mapping, and the calls do not change the contents.
    let protect = || unsafe {
        #[cfg(target_os = "linux")]
        {
            // Child processes always call exec and never need the pages.
            let _ = mm::madvise(mapped, len, mm::Advice::LinuxDontFork);
            mm::madvise(mapped, len, mm::Advice::LinuxDontDump)?;
        }
        mm::mlock(mapped, len)
    };
    if protect().is_err() {
        // SAFETY: no pointer into the mapping has been handed out.
        unsafe { unmap(start, len) };
        return None;
    }
    Some(start)
}

/// # Safety
/// The range must be a whole mapping, into which no reference remains.
pub(super) unsafe fn unmap(start: NonNull<u8>, len: usize) {
    // SAFETY: the caller's guarantee. `munmap` cannot fail for a whole mapping.
    let _ = unsafe { mm::munmap(start.as_ptr().cast(), len) };
}
