//! Locked pages on Windows.

use std::ptr::{NonNull, null};

use windows_sys::Win32::Foundation::{ERROR_WORKING_SET_QUOTA, GetLastError};
use windows_sys::Win32::System::Memory::{
    MEM_COMMIT, MEM_RELEASE, MEM_RESERVE, PAGE_READWRITE, VirtualAlloc, VirtualFree, VirtualLock,
};
use windows_sys::Win32::System::Threading::{
    GetCurrentProcess, GetProcessWorkingSetSize, SetProcessWorkingSetSize,
};

/// The page size, in bytes, on both x86-64 and arm64.
pub(crate) fn page_len() -> usize {
    4_096
}

pub(super) fn map_locked(len: usize) -> Option<NonNull<u8>> {
    // SAFETY: a new mapping at an address chosen by the kernel touches no existing memory.
    let mapped = unsafe { VirtualAlloc(null(), len, MEM_RESERVE | MEM_COMMIT, PAGE_READWRITE) };
    let start = NonNull::new(mapped.cast())?;
    // SAFETY: the range is exactly the new mapping, and the call does not change the contents.
    let lock = || unsafe { VirtualLock(mapped, len) } != 0;
    // SAFETY: the call only reads a value of this thread.
    let is_at_limit = || unsafe { GetLastError() } == ERROR_WORKING_SET_QUOTA;
    if lock() || (is_at_limit() && grow_working_set(len) && lock()) {
        return Some(start);
    }
    // SAFETY: no pointer into the mapping has been handed out.
    unsafe { unmap(start, len) };
    None
}

/// # Safety
/// The range must be a whole mapping, into which no reference remains.
pub(super) unsafe fn unmap(start: NonNull<u8>, _len: usize) {
    // SAFETY: the caller's guarantee. The length zero stands for the whole mapping.
    unsafe { VirtualFree(start.as_ptr().cast(), 0, MEM_RELEASE) };
}

/// A process can lock only its minimum working set, which begins at about 200 KiB.
fn grow_working_set(len: usize) -> bool {
    let mut minimum = 0;
    let mut maximum = 0;
    // SAFETY: the handle of the own process is always valid, and both results are writable.
    unsafe {
        let process = GetCurrentProcess();
        GetProcessWorkingSetSize(process, &mut minimum, &mut maximum) != 0
            && SetProcessWorkingSetSize(process, minimum + len, maximum.saturating_add(len)) != 0
    }
}
