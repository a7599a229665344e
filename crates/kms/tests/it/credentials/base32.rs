//! The secret of a second factor, as people get it.

/// Decodes the base32 that an authenticator app reads.
pub(crate) fn decode_totp_secret(text: &str) -> Vec<u8> {
    let mut secret = Vec::new();
    for group in text.as_bytes().chunks(8) {
        let digit = |c: &u8| u64::from(if c.is_ascii_digit() { c - b'2' + 26 } else { c - b'A' });
        let bits = group.iter().fold(0, |bits, c| bits << 5 | digit(c));
        secret.extend(&bits.to_be_bytes()[3..]);
    }
    secret
}
