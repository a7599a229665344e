//! The protections of a process on Windows.

#![expect(unsafe_code, reason = "calls of the Windows API")]

use windows_sys::Win32::System::Diagnostics::Debug::{
    GetErrorMode, SEM_NOGPFAULTERRORBOX, SetErrorMode,
};

/// Every program of the same user can read the memory of a process.
pub(super) fn forbid_tracing() -> bool {
    false
}

/// Turns off Windows Error Reporting, which would write a dump after a crash, and may upload it.
pub(super) fn forbid_core_files() -> bool {
    // SAFETY: the calls only read and set flags of the process.
    unsafe {
        SetErrorMode(GetErrorMode() | SEM_NOGPFAULTERRORBOX);
        GetErrorMode() & SEM_NOGPFAULTERRORBOX != 0
    }
}

/// There is no fixed limit: the arena raises it as it grows.
pub(super) fn raise_lock_limit() -> Option<u64> {
    None
}

/// Windows locks only given ranges.
pub(super) fn lock_all_if_unlimited() -> bool {
    false
}
