//! The *fence* keeps an old Raft group from serving beside a promoted standby. A fenced replica
//! takes no part in Raft, but answers polls. See docs/design/recovery.md.
//!
//! [`Fence`] decides, and has no I/O. `readiness` applies the decision to every Raft message, and
//! `replica::fence` polls the members. The server says whether the domain needs a fence.
//! [`verdict`] decides whether the fences allow a promotion.

mod rules;
pub mod verdict;

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

pub use self::rules::{
    BootTime, Challenge, FENCE_TIMEOUT, Fence, FenceStatus, POLL_WINDOW, Poll, PollResponse,
};

/// Reads `CLOCK_BOOTTIME`. The clock of `Instant` stands still while the machine is suspended.
pub fn boot_time() -> BootTime {
    Duration::try_from(clock_gettime(ClockId::Boottime)).expect("the boot time is not negative")
}
