//! Converts between bytes and their usual notations: hex digits, UUIDs, numbers and addresses.
//!
//! An entry has several such texts, and every node expands them. `std::fmt` would take longer than
//! the rest of the unpacking.

use std::net::SocketAddr;

pub(super) const UUID_TEXT_LEN: usize = 36;
/// The position of each byte's two digits in the text of a UUID.
const UUID_DIGITS: [usize; 16] = [0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34];
const UUID_HYPHENS: [usize; 4] = [8, 13, 18, 23];
const DIGITS: &[u8; 16] = b"0123456789abcdef";

/// The two hex digits of each byte.
static DIGIT_PAIRS: [[u8; 2]; 256] = {
    let mut pairs = [[0; 2]; 256];
    let mut byte = 0;
    while byte < pairs.len() {
        pairs[byte] = [DIGITS[byte >> 4], DIGITS[byte & 15]];
        byte += 1;
    }
    pairs
};

/// The value of each lower-case hex digit, and `u8::MAX` for any other byte.
static DIGIT_VALUES: [u8; 256] = {
    let mut values = [u8::MAX; 256];
    let mut value = 0;
    while value < DIGITS.len() {
        values[DIGITS[value] as usize] = value as u8;
        value += 1;
    }
    values
};

/// The byte that two lower-case hex digits stand for.
#[inline]
pub(super) fn parse_hex_byte(digits: [u8; 2]) -> Option<u8> {
    let high = DIGIT_VALUES[usize::from(digits[0])];
    let low = DIGIT_VALUES[usize::from(digits[1])];
    ((high | low) < 16).then_some(high << 4 | low)
}

pub(super) fn push_hex(bytes: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + 2 * bytes.len(), 0);
    for (digits, byte) in out[start..].as_chunks_mut::<2>().0.iter_mut().zip(bytes) {
        *digits = DIGIT_PAIRS[usize::from(*byte)];
    }
}

/// The bytes of a UUID, if [`push_uuid`] prints exactly `text` for them.
pub(super) fn parse_uuid(text: &[u8]) -> Option<[u8; 16]> {
    if text.len() != UUID_TEXT_LEN || UUID_HYPHENS.iter().any(|at| text[*at] != b'-') {
        return None;
    }
    let mut uuid = [0; 16];
    for (byte, at) in uuid.iter_mut().zip(&UUID_DIGITS) {
        *byte = parse_hex_byte([text[*at], text[*at + 1]])?;
    }
    Some(uuid)
}

pub(super) fn push_uuid(uuid: &[u8; 16], out: &mut Vec<u8>) {
    let mut text = [b'-'; UUID_TEXT_LEN];
    for (byte, at) in uuid.iter().zip(&UUID_DIGITS) {
        text[*at..*at + 2].copy_from_slice(&DIGIT_PAIRS[usize::from(*byte)]);
    }
    out.extend_from_slice(&text);
}

pub(super) fn push_decimal(number: u16, out: &mut Vec<u8>) {
    for unit in [10_000, 1_000, 100, 10] {
        if number >= unit {
            out.push(b'0' + (number / unit % 10) as u8);
        }
    }
    out.push(b'0' + (number % 10) as u8);
}

/// Appends the address as its `Display` prints it.
pub(super) fn push_address(address: SocketAddr, out: &mut Vec<u8>) {
    let SocketAddr::V4(v4) = address else {
        return out.extend_from_slice(address.to_string().as_bytes());
    };
    for (octet, separator) in v4.ip().octets().into_iter().zip(b"...:") {
        push_decimal(octet.into(), out);
        out.push(*separator);
    }
    push_decimal(v4.port(), out);
}
