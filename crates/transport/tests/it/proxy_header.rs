//! The PROXY header, against an encoder that follows the specification.

use std::net::{IpAddr, SocketAddr};

use conclave_transport::{HEADER_BYTES_MAX, ProxyHeader, ProxyHeaderError};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

fn v1(client: SocketAddr) -> Vec<u8> {
    let (protocol, node) = if client.is_ipv4() { ("TCP4", "10.0.0.1") } else { ("TCP6", "::1") };
    format!("PROXY {protocol} {} {node} {} 7400\r\n", client.ip(), client.port()).into_bytes()
}

fn v2(client: SocketAddr, extensions: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let (protocol, mut body) = match client.ip() {
        IpAddr::V4(ip) => (0x11, [ip.octets(), [9; 4]].concat()),
        IpAddr::V6(ip) => (0x21, [ip.octets(), [9; 16]].concat()),
    };
    body.extend([client.port(), 7400].map(u16::to_be_bytes).concat());
    for (kind, value) in extensions {
        body.push(*kind);
        body.extend((value.len() as u16).to_be_bytes());
        body.extend(value);
    }
    frame(0x21, protocol, &body)
}

fn frame(command: u8, protocol: u8, body: &[u8]) -> Vec<u8> {
    let len = (body.len() as u16).to_be_bytes();
    [&b"\r\n\r\n\0\r\nQUIT\n"[..], &[command, protocol], &len, body].concat()
}

#[test]
fn a_header_gives_its_client_wherever_the_bytes_are_split() {
    let ip = prop_oneof![
        any::<[u8; 4]>().prop_map(IpAddr::from),
        any::<[u8; 16]>().prop_map(IpAddr::from)
    ];
    let extensions = vec((any::<u8>(), vec(any::<u8>(), 0..40)), 0..4);
    let inputs = (ip, any::<u16>(), extensions, vec(any::<u8>(), 0..110));
    let config = Config { cases: 200, failure_persistence: None, ..Config::default() };
    let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let outcome = TestRunner::new_with_rng(config, rng).run(&inputs, |(ip, port, fields, tls)| {
        let client = SocketAddr::new(ip, port);
        for header in [v1(client), v2(client, &fields)] {
            let expected = ProxyHeader { client: Some(client), len: header.len() };
            let bytes = [header, tls.clone()].concat();
            for len in 0..=bytes.len() {
                let expected = (len >= expected.len).then_some(expected);
                prop_assert_eq!(ProxyHeader::parse(&bytes[..len]), Ok(expected));
            }
        }
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn a_health_check_has_no_client() {
    for header in [
        b"PROXY UNKNOWN\r\n".to_vec(),
        format!("{:105}\r\n", "PROXY UNKNOWN ::1 ::1 1 2").into_bytes(),
        frame(0x20, 0x00, &[]),
        frame(0x20, 0x11, &[1; 12]),
        frame(0x21, 0x00, &[0; HEADER_BYTES_MAX - 16]),
    ] {
        let expected = ProxyHeader { client: None, len: header.len() };
        assert_eq!(ProxyHeader::parse(&header), Ok(Some(expected)));
    }
}

#[test]
fn a_flawed_header_is_refused_with_its_flaw() {
    use ProxyHeaderError::{Invalid, Missing, TooLong};
    let line = |text: &str| format!("PROXY {text}\r\n").into_bytes();
    for (header, error) in [
        (b"\x16\x03\x01".to_vec(), Missing),
        (b"POST / HTTP/1.1\r\n".to_vec(), Missing),
        (b"PROXY UNKNOWN\n".to_vec(), Invalid("line end")),
        (line(&format!("{:100}", "UNKNOWN")), TooLong(107)),
        (line(""), Invalid("protocol")),
        (line("UDP4 1.2.3.4 1.2.3.4 1 2"), Invalid("protocol")),
        (line("TCP4 1.2.3.4  1.2.3.4 1 2"), Invalid("number of fields")),
        (line("TCP4 ::1 1.2.3.4 1 2"), Invalid("address")),
        (line("TCP6 ::1 1.2.3.4 1 2"), Invalid("address")),
        (line("TCP4 01.2.3.4 1.2.3.4 1 2"), Invalid("address")),
        (line("TCP4 1.2.3.4 1.2.3.4 01 2"), Invalid("port")),
        (line("TCP4 1.2.3.4 1.2.3.4 1 65536"), Invalid("port")),
        (frame(0x11, 0x11, &[1; 12]), Invalid("version or command")),
        (frame(0x22, 0x11, &[1; 12]), Invalid("version or command")),
        (frame(0x21, 0x12, &[1; 12]), Invalid("protocol")),
        (frame(0x21, 0x31, &[1; 216]), Invalid("protocol")),
        (frame(0x21, 0x11, &[1; 11]), Invalid("length")),
        (frame(0x21, 0x21, &[1; 12]), Invalid("length")),
        (frame(0x21, 0x11, &[1; 14]), Invalid("extension")),
        (frame(0x21, 0x11, &[1; 20]), Invalid("extension")),
        (frame(0x20, 0x00, &[0; HEADER_BYTES_MAX - 15])[..16].to_vec(), TooLong(HEADER_BYTES_MAX)),
    ] {
        assert_eq!(ProxyHeader::parse(&header), Err(error), "{}", header.escape_ascii());
    }
}
