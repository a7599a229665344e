//! The parser for versions 1 (text) and 2 (binary) of the header, as specified in HAProxy's
//! `doc/proxy-protocol.txt`.

use std::net::{IpAddr, SocketAddr};

use thiserror::Error;

/// The longest accepted header of version 2, with its extensions.
pub const HEADER_BYTES_MAX: usize = 4_096;

const V1_SIGNATURE: &[u8] = b"PROXY ";
/// The specification's limit, with the line end.
const V1_BYTES_MAX: usize = 107;
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The signature, the command, the protocol and the length of the rest.
pub(super) const V2_FIXED_BYTES: usize = 16;

const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;
const V2_UNSPECIFIED: u8 = 0x00;
const V2_TCP4: u8 = 0x11;
const V2_TCP6: u8 = 0x21;

/// A complete header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxyHeader {
    /// The balancer's client. `None` if the balancer calls for itself, as in a health check.
    pub client: Option<SocketAddr>,
    /// In bytes. The TLS handshake begins at this offset.
    pub len: usize,
}

/// Why the first bytes of a connection are not a valid header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ProxyHeaderError {
    /// The bytes begin with neither signature.
    #[error("the connection begins without a PROXY header")]
    Missing,
    /// The header exceeds the limit of its version, given in bytes.
    #[error("the PROXY header is longer than {0} bytes")]
    TooLong(usize),
    /// The named part of the header is invalid.
    #[error("the PROXY header has an invalid {0}")]
    Invalid(&'static str),
}

impl ProxyHeader {
    /// Parses the start of a connection. `None`: all of `bytes` belongs to an incomplete header.
    ///
    /// # Errors
    /// If `bytes` does not begin with a valid header.
    pub fn parse(bytes: &[u8]) -> Result<Option<Self>, ProxyHeaderError> {
        if bytes.starts_with(V1_SIGNATURE) {
            parse_v1(bytes)
        } else if bytes.starts_with(V2_SIGNATURE) {
            parse_v2(bytes)
        } else if V1_SIGNATURE.starts_with(bytes) || V2_SIGNATURE.starts_with(bytes) {
            Ok(None)
        } else {
            Err(ProxyHeaderError::Missing)
        }
    }
}

pub(super) fn has_signature(bytes: &[u8]) -> bool {
    bytes.starts_with(V1_SIGNATURE) || bytes.starts_with(V2_SIGNATURE)
}

fn parse_v1(bytes: &[u8]) -> Result<Option<ProxyHeader>, ProxyHeaderError> {
    let Some(end) = bytes.iter().take(V1_BYTES_MAX).position(|byte| *byte == b'\n') else {
        return match bytes.len() < V1_BYTES_MAX {
            true => Ok(None),
            false => Err(ProxyHeaderError::TooLong(V1_BYTES_MAX)),
        };
    };
    let line = bytes[V1_SIGNATURE.len()..end].strip_suffix(b"\r");
    let line = line.ok_or(ProxyHeaderError::Invalid("line end"))?;
    let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    let client = match fields[..] {
        [b"UNKNOWN", ..] => None,
        [protocol @ (b"TCP4" | b"TCP6"), source, destination, source_port, destination_port] => {
            let is_ipv4 = protocol == b"TCP4";
            parse_v1_address(destination, destination_port, is_ipv4)?;
            Some(parse_v1_address(source, source_port, is_ipv4)?)
        }
        [b"TCP4" | b"TCP6", ..] => return Err(ProxyHeaderError::Invalid("number of fields")),
        _ => return Err(ProxyHeaderError::Invalid("protocol")),
    };
    Ok(Some(ProxyHeader { client, len: end + 1 }))
}

fn parse_v1_address(ip: &[u8], port: &[u8], is_ipv4: bool) -> Result<SocketAddr, ProxyHeaderError> {
    let ip = str::from_utf8(ip).ok().and_then(|text| text.parse::<IpAddr>().ok());
    let ip = ip.filter(|ip| ip.is_ipv4() == is_ipv4).ok_or(ProxyHeaderError::Invalid("address"))?;
    // The specification forbids signs and leading zeros.
    let number = str::from_utf8(port).ok().and_then(|text| text.parse::<u16>().ok());
    let number = number.filter(|number| number.to_string().as_bytes() == port);
    Ok(SocketAddr::new(ip, number.ok_or(ProxyHeaderError::Invalid("port"))?))
}

fn parse_v2(bytes: &[u8]) -> Result<Option<ProxyHeader>, ProxyHeaderError> {
    let Some(&[.., command, protocol, high, low]) = bytes.first_chunk::<V2_FIXED_BYTES>() else {
        return Ok(None);
    };
    if !matches!(command, V2_LOCAL | V2_PROXY) {
        return Err(ProxyHeaderError::Invalid("version or command"));
    }
    let len = V2_FIXED_BYTES + usize::from(u16::from_be_bytes([high, low]));
    if len > HEADER_BYTES_MAX {
        return Err(ProxyHeaderError::TooLong(HEADER_BYTES_MAX));
    }
    let Some(body) = bytes.get(V2_FIXED_BYTES..len) else { return Ok(None) };
    let client = match (command, protocol) {
        (V2_LOCAL, _) | (_, V2_UNSPECIFIED) => None,
        (_, V2_TCP4) => Some(parse_v2_source::<4>(body)?),
        (_, V2_TCP6) => Some(parse_v2_source::<16>(body)?),
        _ => return Err(ProxyHeaderError::Invalid("protocol")),
    };
    Ok(Some(ProxyHeader { client, len }))
}

/// `body` has two addresses of `N` bytes, two ports, and the extensions.
fn parse_v2_source<const N: usize>(body: &[u8]) -> Result<SocketAddr, ProxyHeaderError>
where
    IpAddr: From<[u8; N]>,
{
    let too_short = ProxyHeaderError::Invalid("length");
    let (source, rest) = body.split_first_chunk::<N>().ok_or(too_short)?;
    let (_destination, rest) = rest.split_first_chunk::<N>().ok_or(too_short)?;
    let (&[high, low, _, _], extensions) = rest.split_first_chunk::<4>().ok_or(too_short)?;
    skip_extensions(extensions)?;
    Ok(SocketAddr::new(IpAddr::from(*source), u16::from_be_bytes([high, low])))
}

/// Checks only the framing of the type-length-value fields. No decision uses their contents.
fn skip_extensions(mut rest: &[u8]) -> Result<(), ProxyHeaderError> {
    let invalid = ProxyHeaderError::Invalid("extension");
    while !rest.is_empty() {
        let (&[_, high, low], value) = rest.split_first_chunk::<3>().ok_or(invalid)?;
        rest = value.get(usize::from(u16::from_be_bytes([high, low]))..).ok_or(invalid)?;
    }
    Ok(())
}
