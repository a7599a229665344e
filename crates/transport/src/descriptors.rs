//! Fits the connection quota to the process's limit on file descriptors.

use conclave_platform::process::raise_descriptor_limit;
use tracing::warn;

/// Descriptors reserved for files and outgoing connections. A flood of clients must not lock the
/// node out of its disk.
const RESERVED: u64 = 1_024;

/// Raises the soft limit to the hard limit. Returns the number of connections for each of the
/// `listeners`, at most `wanted`.
pub fn reserve_descriptors(wanted: usize, listeners: u64) -> usize {
    let possible = connections_that_fit(wanted, listeners, raise_descriptor_limit());
    if possible < wanted {
        warn!(
            possible,
            wanted, "too few file descriptors for limits.connections: raise LimitNOFILE"
        );
    }
    possible
}

/// `descriptors` is `None` if the process has no limit.
fn connections_that_fit(wanted: usize, listeners: u64, descriptors: Option<u64>) -> usize {
    let Some(descriptors) = descriptors else { return wanted };
    // Under a very low limit, reserve half of the descriptors.
    let reserved = RESERVED.min(descriptors / 2);
    let each = (descriptors - reserved) / listeners;
    wanted.min(usize::try_from(each).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_descriptors_for_the_disk() {
        assert_eq!(connections_that_fit(4_096, 2, None), 4_096);
        assert_eq!(connections_that_fit(4_096, 2, Some(65_536)), 4_096);
        assert_eq!(connections_that_fit(4_096, 2, Some(4_096)), 1_536);
        assert_eq!(connections_that_fit(4_096, 2, Some(1_024)), 256);
    }
}
