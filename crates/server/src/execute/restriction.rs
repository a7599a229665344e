//! Keeps requests from using up the reserves while the disks are full; see [`crate::disk_space`].
//!
//! Every answer still has its audit entry. A request that may not write one gets no answer, not
//! even a denial.

use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::time::Instant;

use conclave_api::error::{ErrorKind, RequestError, unavailable};
use conclave_kms::{Action, Caller};
use conclave_proto::Exception;

use crate::disk_space::actions::{Fate, fate_of};
use crate::hosted::HostedDomain;
use crate::node::counters::RequestCounters;
use crate::node::throttle::Throttle;

/// The *ration* of each principal: the entries that its denials, reads and logins may write.
pub(crate) static RATIONS: LazyLock<Throttle> = LazyLock::new(Throttle::for_full_disks);

/// Refuses an action that has to wait until the disks have space.
pub(crate) fn check_restriction(hosted: &HostedDomain, action: Action) -> Result<(), RequestError> {
    match hosted.restriction() {
        // A sealed node hears no verdict, and has better advice.
        Some(reason) if fate_of(action) == Fate::Refused && hosted.is_open() => {
            Err(unavailable(format!(
                "{reason}, so the cluster refuses {}; an operator must free space, see docs/guides/full-disks.md",
                action.name()
            )))
        }
        _ => Ok(()),
    }
}

/// Charges an audit entry to the caller's ration, if the service is restricted.
pub(crate) fn take_ration(
    hosted: &HostedDomain,
    counters: &RequestCounters,
    caller: &Caller,
) -> Result<(), RequestError> {
    let Some(reason) = hosted.restriction() else { return Ok(()) };
    let holder = hosted.accounts.holder_of(caller);
    let Err(wait) = RATIONS.take(holder.name, Instant::now()) else { return Ok(()) };
    counters.throttled.fetch_add(1, Ordering::Relaxed);
    let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX).max(1);
    let message = format!(
        "{reason}, so the requests of this principal are rationed; nothing was done, retry in {wait_ms} ms"
    );
    let name = Exception::Throttling.name();
    let error = RequestError::named(ErrorKind::ResourceExhausted, name, message);
    Err(RequestError { retry_after_ms: Some(wait_ms), ..error })
}
