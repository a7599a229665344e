//! The protections of a process on Linux and macOS.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

#[cfg(target_os = "linux")]
pub(super) fn forbid_tracing() -> bool {
    use rustix::process::{DumpableBehavior, set_dumpable_behavior};
    set_dumpable_behavior(DumpableBehavior::NotDumpable).is_ok()
}

#[cfg(target_os = "macos")]
#[expect(unsafe_code, reason = "rustix does not have ptrace")]
pub(super) fn forbid_tracing() -> bool {
    // SAFETY: this request ignores the other arguments, and touches no memory.
    unsafe { libc::ptrace(libc::PT_DENY_ATTACH, 0, std::ptr::null_mut(), 0) == 0 }
}

pub(super) fn forbid_core_files() -> bool {
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) }).is_ok()
}

/// Returns the resulting limit.
pub(super) fn raise_lock_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Memlock);
    match setrlimit(Resource::Memlock, Rlimit { current: limit.maximum, ..limit }) {
        Ok(()) => limit.maximum,
        Err(_) => limit.current,
    }
}

/// Locks all present and future memory, if no limit applies to the process.
///
/// `CAP_IPC_LOCK` lifts the limit, but not if the process has the capability only in a user
/// namespace, as in a rootless container. So the kernel decides: under a limit of zero, `mlockall`
/// succeeds only with a capability that counts.
#[cfg(target_os = "linux")]
pub(super) fn lock_all_if_unlimited() -> bool {
    use rustix::mm::{MlockAllFlags, mlockall};
    let all = MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT;
    let limit = getrlimit(Resource::Memlock);
    if limit.current.is_none() {
        return mlockall(all).is_ok();
    }
    let zero = Rlimit { current: Some(0), ..limit };
    let locked = setrlimit(Resource::Memlock, zero).is_ok() && mlockall(all).is_ok();
    // A process may always raise its soft limit up to the hard limit.
    let _ = setrlimit(Resource::Memlock, limit);
    locked
}

/// macOS does not implement `mlockall`.
#[cfg(target_os = "macos")]
pub(super) fn lock_all_if_unlimited() -> bool {
    false
}
