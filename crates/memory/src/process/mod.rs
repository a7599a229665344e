//! Process-wide protection against core dumps, tracing and swapping, as far as the system allows.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::fmt;

#[cfg(unix)]
use self::unix as system;
#[cfg(windows)]
use self::windows as system;

/// The protections that [`ProcessHardening::apply`] obtained. `Display` gives a summary for
/// operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessHardening {
    /// No core dump is written, and only root can trace the process or read its memory. On macOS,
    /// this means only that no debugger can attach.
    pub undumpable: bool,
    /// The core file limit is zero, in case the process becomes dumpable again. On Windows,
    /// error reporting is off.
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
        let undumpable = system::forbid_tracing();
        let no_core_files = system::forbid_core_files();
        let lock_limit = system::raise_lock_limit();
        let locked = system::lock_all_if_unlimited();
        let lock_limit = lock_limit.filter(|_| !locked);
        Self { undumpable, no_core_files, locked, lock_limit }
    }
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
