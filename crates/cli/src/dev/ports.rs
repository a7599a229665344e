//! Reserves loopback ports for nodes, so that a stopped node can restart on the same ports.
//!
//! The ports are outside the ephemeral range, so outgoing connections never take them. An abstract
//! Unix socket named after each port keeps other clusters away, and disappears with its process
//! even after a crash. The test harness includes this file for additional nodes.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

/// The range of ports that Linux assigns to outgoing connections.
const EPHEMERAL: &str = "/proc/sys/net/ipv4/ip_local_port_range";
/// The Linux default, used if the file cannot be read.
pub(super) const EPHEMERAL_DEFAULT: Range<u32> = 32_768..61_000;
/// Lower ports are left to well-known services.
const FIRST: u32 = 10_000;
/// One more than the highest port.
const END: u32 = 1 << 16;
/// The minimum size of a range to choose from.
const RANGE_MIN: u32 = 1_000;

/// Distinct ports, reserved until the value is dropped.
pub(crate) struct Ports {
    pub(crate) numbers: Vec<u16>,
    _claims: Vec<UnixListener>,
}

impl Ports {
    /// Reserves ports that are neither in use nor reserved.
    ///
    /// # Errors
    /// If fewer than `count` ports are free.
    pub(crate) fn claim(count: usize) -> io::Result<Self> {
        let ephemeral = std::fs::read_to_string(EPHEMERAL).ok();
        let ephemeral = ephemeral.and_then(|text| parse(&text)).unwrap_or(EPHEMERAL_DEFAULT);
        Self::claim_in(non_ephemeral_range(&ephemeral), count)
    }

    pub(super) fn claim_in(range: Range<u32>, count: usize) -> io::Result<Self> {
        // A random start makes collisions between concurrent clusters rare.
        let span = range.end - range.start;
        let begin = (RandomState::new().hash_one(()) % u64::from(span)) as u32;
        let (mut numbers, mut claims) = (Vec::new(), Vec::new());
        for step in 0..span {
            if numbers.len() == count {
                break;
            }
            if let Ok(port) = u16::try_from(range.start + (begin + step) % span)
                && let Ok(claim) = claim(port)
                && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
            {
                numbers.push(port);
                claims.push(claim);
            }
        }
        if numbers.len() < count {
            let message = format!("fewer than {count} ports from {} on are free", range.start);
            return Err(io::Error::new(io::ErrorKind::AddrInUse, message));
        }
        Ok(Self { numbers, _claims: claims })
    }
}

fn claim(port: u16) -> io::Result<UnixListener> {
    let name = format!("conclave-dev/{port}");
    UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)
}

/// Returns the ports below the ephemeral range, or above the range if there is no room below.
pub(super) fn non_ephemeral_range(ephemeral: &Range<u32>) -> Range<u32> {
    if ephemeral.start >= FIRST + RANGE_MIN {
        FIRST..ephemeral.start
    } else if ephemeral.end + RANGE_MIN <= END {
        ephemeral.end.max(FIRST)..END
    } else {
        // Nearly all ports are ephemeral, so no choice is safe.
        FIRST..END
    }
}

/// Parses the first and the last port of `ip_local_port_range`.
pub(super) fn parse(text: &str) -> Option<Range<u32>> {
    let mut numbers = text.split_whitespace().map(|number| number.parse::<u16>().ok());
    let (first, last) = (numbers.next()??, numbers.next()??);
    (first <= last).then(|| u32::from(first)..u32::from(last) + 1)
}
