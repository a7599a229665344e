//! The `memfd_secret` pages of Linux.

use std::io;
use std::os::fd::{FromRawFd, OwnedFd};
use std::ptr::{NonNull, null_mut};

use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap};

use super::unix::{page_len, unmap};

pub(super) fn map_secret(len: usize) -> Option<NonNull<u8>> {
    // SAFETY: the call takes only flags and reads no memory.
    let fd = unsafe { libc::syscall(libc::SYS_memfd_secret, libc::O_CLOEXEC) };
    let fd = i32::try_from(fd).ok().filter(|fd| *fd >= 0)?;
    // SAFETY: the kernel has just created the descriptor, so we are the only owner.
    let file = unsafe { OwnedFd::from_raw_fd(fd) };
    rustix::fs::ftruncate(&file, len.try_into().ok()?).ok()?;
    let protection = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: a new mapping at an address chosen by the kernel touches no existing memory. The
    // mapping outlives the descriptor. We hold the only descriptor, so the file cannot shrink.
    let start = unsafe { mmap(null_mut(), len, protection, MapFlags::SHARED, &file, 0) }.ok()?;
    // Child processes always call exec and never need the pages.
    // SAFETY: the range is exactly the new mapping, and the call does not change the contents.
    let _ = unsafe { madvise(start, len, Advice::LinuxDontFork) };
    let start = NonNull::new(start.cast())?;
    if !populate(start, len) {
        // SAFETY: no pointer into the mapping has been handed out.
        unsafe { unmap(start, len) };
        return None;
    }
    Some(start)
}

/// Has the kernel allocate every page of a new `memfd_secret` mapping. Returns false if the
/// kernel refuses a page.
///
/// Linux 7.3 charges a page at its first use, against a limit that all processes of the user
/// share. Beyond the limit, an access by the process raises SIGBUS, but an access by a system
/// call only fails with `EFAULT`. `MAP_POPULATE`, `mlock` and `madvise` do not work on these
/// pages, so `access` reads each page as a path: a page of zeros is the empty path, which gives
/// `ENOENT`. An allocated page stays until the mapping ends, so no later access can fail.
fn populate(start: NonNull<u8>, len: usize) -> bool {
    (0..len).step_by(page_len()).all(|offset| {
        let page = start.as_ptr().wrapping_add(offset);
        // SAFETY: the C library only passes the pointer on. The kernel checks the address, and
        // reads the first byte, a terminating zero. Nothing is written.
        let result = unsafe { libc::access(page.cast(), libc::F_OK) };
        result == -1 && io::Error::last_os_error().kind() == io::ErrorKind::NotFound
    })
}
