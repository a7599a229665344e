//! Detection of requests that were delayed in the network.
//!
//! An attacker on the network can deliver a request after the client has given up. For example, a
//! held-back EnableKey could undo a later DisableKey. Every request therefore carries its send
//! time, measured from the start of the connection, so the wall clocks need not agree.
//!
//! 1. The node starts its clock, and sends its [domain proof](crate::domain), the first bytes after
//!    the TLS handshake.
//! 2. The client starts its clock when the proof arrives, and adds a `stamp` to each request.
//! 3. The node computes the `delay` of each request, and refuses a request that is too late.
//!
//! The node's clock starts first, so an attacker can only increase the measured delay.

use std::time::{Duration, Instant};

/// The request header with the send time, in the format `TAG-MILLISECONDS`.
pub const SENT_HEADER: &str = "conclave-sent";

/// Measures time from the start of a TLS connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionClock {
    /// Identifies the connection. Both ends derive the tag from the TLS exporter.
    tag: u32,
    began: Instant,
}

impl ConnectionClock {
    /// The clock of a connection that begins now.
    pub fn start(exporter: &[u8; 32]) -> Self {
        let [a, b, c, d, ..] = *exporter;
        Self { tag: u32::from_be_bytes([a, b, c, d]), began: Instant::now() }
    }

    /// The value of the header for a request that is sent now.
    pub fn stamp(&self) -> String {
        format!("{:08x}-{}", self.tag, self.began.elapsed().as_millis())
    }

    /// The transit time of a request with the header value `stamp`.
    ///
    /// A request without a valid stamp for this connection was waiting for the connection to open,
    /// and counts as sent at the start.
    pub fn delay(&self, stamp: Option<&str>) -> Duration {
        let (tag, ms) = stamp.and_then(|stamp| stamp.split_once('-')).unwrap_or_default();
        let is_this_connection = u32::from_str_radix(tag, 16) == Ok(self.tag);
        let sent_ms = ms.parse().ok().filter(|_| is_this_connection).unwrap_or_default();
        self.began.elapsed().saturating_sub(Duration::from_millis(sent_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_as_old_as_its_stamp_says() {
        let minute = Duration::from_secs(60);
        let mut clock = ConnectionClock::start(&[7; 32]);
        clock.began -= minute;
        let stamp = clock.stamp();
        assert!(clock.delay(Some(&stamp)) < minute / 2);
        assert!(clock.delay(None) >= minute);
        clock.began -= minute;
        assert!(clock.delay(Some(&stamp)) >= minute);
        // A stamp from an earlier connection, and malformed stamps.
        for other in ["08080808-120000", "", "07070707", "07070707-", "07070707-x", "-5"] {
            assert!(clock.delay(Some(other)) >= 2 * minute);
        }
    }
}
