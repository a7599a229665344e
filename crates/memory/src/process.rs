//! Process-wide protection against core dumps, tracing and swapping, as far as the system allows.

use std::fmt;

use rustix::mm::{MlockAllFlags, mlockall};
use rustix::process::{
    DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit,
};

/// The protections that [`ProcessHardening::apply`] obtained. `Display` gives a summary for
/// operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessHardening {
    /// No core dump is written, and only root can trace the process or read its memory.
    pub undumpable: bool,
    /// The core file limit is zero, in case the process becomes dumpable again.
    pub no_core_files: bool,
    /// All memory stays out of swap, not only the pages for secrets.
    pub locked: bool,
    /// The limit of locked memory in bytes, or `None` if unlimited.
    pub lock_limit: Option<u64>,
}

impl ProcessHardening {
    /// Hardens the process permanently, skipping any step that the system refuses.
    ///
    /// All memory is locked only if there is no lock limit, because a limit would make later
    /// allocations fail. Untouched pages use no RAM even when locked.
    pub fn apply() -> Self {
        let undumpable = set_dumpable_behavior(DumpableBehavior::NotDumpable).is_ok();
        let none = Rlimit { current: Some(0), maximum: Some(0) };
        let no_core_files = setrlimit(Resource::Core, none).is_ok();

        let limit = getrlimit(Resource::Memlock);
        let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
        let lock_limit = match setrlimit(Resource::Memlock, raised) {
            Ok(()) => limit.maximum,
            Err(_) => limit.current,
        };
        let locked = lock_all_if_unlimited();
        let lock_limit = lock_limit.filter(|_| !locked);
        Self { undumpable, no_core_files, locked, lock_limit }
    }
}

/// Locks all present and future memory, if no limit applies to the process.
///
/// `CAP_IPC_LOCK` lifts the limit, but not if the process has the capability only in a user
/// namespace, as in a rootless container. So the kernel decides: under a limit of zero, `mlockall`
/// succeeds only with a capability that counts.
fn lock_all_if_unlimited() -> bool {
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

impl fmt::Display for ProcessHardening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let yes = |is: bool| if is { "yes" } else { "NO" };
        write!(f, "no dumps: {}", yes(self.undumpable || self.no_core_files))?;
        write!(f, ", no ptrace: {}", yes(self.undumpable))?;
        write!(f, ", all memory locked: {}", yes(self.locked))?;
        match self.lock_limit {
            Some(bytes) => write!(f, " (memlock limit: {} KiB)", bytes / 1024),
            None => Ok(()),
        }
    }
}
