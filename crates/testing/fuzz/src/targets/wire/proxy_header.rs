//! The target for the PROXY header, which a load balancer sends before the TLS handshake.

use conclave_transport::{HEADER_BYTES_MAX, ProxyHeader};

use crate::Target;

pub(crate) const PROXY_HEADER: Target =
    Target { name: "proxy_header", run: header, valid: headers, smoke_cases: 2_000 };

fn headers() -> Vec<Vec<u8>> {
    let v2 = |rest: &[&[u8]]| [&b"\r\n\r\n\0\r\nQUIT\n"[..], &rest.concat()].concat();
    vec![
        b"PROXY TCP4 192.0.2.1 10.0.0.1 4711 7400\r\n\x16\x03\x01".to_vec(),
        b"PROXY TCP6 2001:db8::1 ::1 4711 7400\r\n".to_vec(),
        b"PROXY UNKNOWN\r\n".to_vec(),
        v2(&[b"\x20\0\0\0"]),
        v2(&[b"\x21\x11\0\x0c", &[7; 12], b"\x16\x03\x01"]),
        v2(&[b"\x21\x21\0\x29", &[7; 36], b"\x01\0\x02h2"]),
    ]
}

/// The reader of a socket relies on these properties, however the network splits the bytes.
fn header(input: &[u8]) -> bool {
    match ProxyHeader::parse(input) {
        Ok(Some(header)) => {
            assert!(header.len <= HEADER_BYTES_MAX);
            assert_eq!(ProxyHeader::parse(&input[..header.len]), Ok(Some(header)));
            for len in 0..header.len {
                assert_eq!(ProxyHeader::parse(&input[..len]), Ok(None), "after {len} bytes");
            }
            true
        }
        Ok(None) => {
            assert!(input.len() < HEADER_BYTES_MAX, "a full buffer needs a decision");
            false
        }
        Err(_) => false,
    }
}
