//! Unit tests of `ports.rs`. They have a separate file because the test harness includes
//! `ports.rs`.

use std::net::{Ipv4Addr, TcpListener};

use super::ports::{EPHEMERAL_DEFAULT, Ports, non_ephemeral_range, parse};

#[test]
fn ports_are_outside_the_ephemeral_range() {
    for (file, expected) in [
        ("32768\t60999\n", 10_000..32_768),
        ("11000 65535", 10_000..11_000),
        ("1024\t32767", 32_768..65_536),
        ("1024\t5000", 10_000..65_536),
        ("1024\t65535", 10_000..65_536),
    ] {
        assert_eq!(non_ephemeral_range(&parse(file).unwrap()), expected, "{file:?}");
    }
    for file in ["", "7", "9 8", "1 70000", "a b"] {
        assert_eq!(parse(file), None, "{file:?}");
    }
}

/// A reservation holds whether or not a node listens on the port.
#[test]
fn a_port_is_claimed_once_at_a_time() {
    let range = non_ephemeral_range(&EPHEMERAL_DEFAULT);
    let range = range.end - 64..range.end;
    let held = Ports::claim_in(range.clone(), 20).unwrap();
    let others = Ports::claim_in(range.clone(), 20).unwrap();
    assert!(held.numbers.iter().all(|port| !others.numbers.contains(port)));
    assert!(Ports::claim_in(range.clone(), 30).is_err());
    drop(others);

    let listening = TcpListener::bind((Ipv4Addr::LOCALHOST, held.numbers[0])).unwrap();
    let port = held.numbers[0];
    drop(held);
    let rest = Ports::claim_in(range, 40).unwrap();
    assert!(!rest.numbers.contains(&port));
    drop(listening);
}
