//! Checks that the listeners could be bound, without taking a port from a running node.

use std::fs;
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};

use crate::config::{Config, ConfigError, Warnings};

pub(super) fn check_listeners(config: &Config, warnings: &mut Warnings) -> Result<(), ConfigError> {
    let is_dual_stack = kernel_setting("ipv6/bindv6only") == Some(0);
    let first_free_port = kernel_setting("ipv4/ip_unprivileged_port_start").unwrap_or(1_024);
    let listeners = config.listeners();
    for (earlier, &(key, address)) in listeners.iter().enumerate() {
        if listeners[..earlier].iter().any(|(_, other)| overlap(address, *other, is_dual_stack)) {
            let expected = "is taken by another listener of this node; choose another port";
            return Err(ConfigError::Value { key, value: address.to_string(), expected });
        }
        let mut any_port = address;
        any_port.set_port(0);
        if UdpSocket::bind(any_port).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
        {
            warnings.add(key, format!("{} is not an address of this machine, so the node would not start here; give a local address, or 0.0.0.0", address.ip()));
        }
        if (1..first_free_port).contains(&address.port()) && !rustix::process::geteuid().is_root() {
            warnings.add(key, format!("the node starts only if its service has CAP_NET_BIND_SERVICE; otherwise choose a port from {first_free_port} on"));
        }
    }
    Ok(())
}

/// Whether the second `bind` would fail. With `is_dual_stack`, `[::]` includes the IPv4 addresses.
fn overlap(a: SocketAddr, b: SocketAddr, is_dual_stack: bool) -> bool {
    let covers = |wide: SocketAddr, other: SocketAddr| {
        let (wide, other) = (wide.ip().to_canonical(), other.ip().to_canonical());
        let has_family = wide.is_ipv4() == other.is_ipv4() || (wide.is_ipv6() && is_dual_stack);
        wide == other || (wide.is_unspecified() && has_family)
    };
    a.port() == b.port() && a.port() != 0 && (covers(a, b) || covers(b, a))
}

fn kernel_setting(name: &str) -> Option<u16> {
    fs::read_to_string(format!("/proc/sys/net/{name}")).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_overlap_where_the_kernel_refuses_the_second() {
        for (a, b, dual_stack, separate_stacks) in [
            ("127.0.0.1:1", "127.0.0.1:1", true, true),
            ("127.0.0.1:1", "0.0.0.0:1", true, true),
            ("127.0.0.1:1", "[::ffff:127.0.0.1]:1", true, true),
            ("127.0.0.1:1", "[::]:1", true, false),
            ("0.0.0.0:1", "[::1]:1", false, false),
            ("127.0.0.1:1", "127.0.0.2:1", false, false),
            ("0.0.0.0:1", "0.0.0.0:2", false, false),
            ("127.0.0.1:0", "127.0.0.1:0", false, false),
        ] {
            let found = [true, false].map(|it| overlap(a.parse().unwrap(), b.parse().unwrap(), it));
            assert_eq!(found, [dual_stack, separate_stacks], "{a} and {b}");
        }
    }
}
