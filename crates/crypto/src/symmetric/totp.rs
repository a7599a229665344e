//! Time-based one-time passwords (RFC 6238) with the parameters of all authenticator apps:
//! HMAC-SHA-1, 6 digits and steps of 30 seconds.

use aws_lc_rs::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY};
use subtle::ConstantTimeEq;

/// The length of a secret in bytes, as RFC 4226 recommends.
pub const SECRET_BYTES: usize = 20;
/// The duration of a time step.
pub const STEP_MS: u64 = 30_000;

/// The code for a time step, below 1,000,000 (RFC 4226, section 5.3).
pub fn code(secret: &[u8], step: u64) -> u32 {
    let key = hmac::Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret);
    let tag = hmac::sign(&key, &step.to_be_bytes());
    let offset = usize::from(tag.as_ref()[19] & 0x0f);
    let word = tag.as_ref()[offset..].first_chunk().expect("SHA-1 has 20 bytes");
    (u32::from_be_bytes(*word) & 0x7fff_ffff) % 1_000_000
}

/// The time step at which `given` is the code: the step of `unix_ms` or an adjacent step.
pub fn find_step(secret: &[u8], given: u32, unix_ms: u64) -> Option<u64> {
    let now = unix_ms / STEP_MS;
    (now.saturating_sub(1)..=now + 1).rfind(|step| code(secret, *step).ct_eq(&given).into())
}

/// The secret in base32 (RFC 4648), for an authenticator app. Ignores an incomplete group of 5 bytes.
pub fn secret_text(secret: &[u8]) -> String {
    const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    let mut text = String::new();
    for group in secret.as_chunks::<5>().0 {
        let bits = group.iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte));
        text.extend((0..8).rev().map(|n| char::from(ALPHABET[(bits >> (5 * n)) as usize & 31])));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last six digits of the SHA-1 vectors in appendix B of RFC 6238.
    #[test]
    fn published_vectors() {
        let secret = b"12345678901234567890";
        for (seconds, expected) in
            [(59, 287_082), (1_111_111_109, 81_804), (20_000_000_000, 353_130)]
        {
            let unix_ms = seconds * 1000;
            assert_eq!(find_step(secret, expected, unix_ms), Some(seconds / 30));
            assert_eq!(find_step(secret, expected, unix_ms + 2 * STEP_MS), None);
        }
        assert_eq!(secret_text(secret), "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ");
    }
}
