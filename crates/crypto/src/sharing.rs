//! Shamir secret sharing of a 256-bit key over GF(256), by vsss-rs.
//!
//! To *deal* is to split a secret into shares. Dealing is deterministic: the caller supplies the
//! polynomial's coefficients, so any share can be recomputed exactly from the secret and the
//! coefficients.
//!
//! The field is the AES field (polynomial 0x11b). Byte i of the share at x is
//!
//! ```text
//! y[i] = secret[i] + c(i,1)·x + c(i,2)·x² + … + c(i,t−1)·x^(t−1)
//! c(i,j) = coefficients[i·(t−1) + (j−1)]
//! ```
//!
//! With threshold 1, the formula makes every share equal to the secret. vsss-rs rejects threshold
//! 1, so this module handles the case.
//!
//! Shares are not authenticated. Too few shares, or a wrong share, combine to a wrong key *without
//! an error*. Callers must verify the shares and the result against public check values.
//!
//! vsss-rs frees the polynomial of the last byte without wiping, so one of the 32 bytes may stay in
//! freed memory unless the allocator wipes.

#![expect(clippy::disallowed_methods, reason = "splits keys into shares, and combines them")]

use std::convert::Infallible;

use rand_core::{TryCryptoRng, TryRng};
use vsss_rs::{Gf256, IdentifierGf256};
use zeroize::Zeroize;

use crate::secret::{KEY_LEN, Key, Secret};

/// A point on the polynomials. Protect `y` like the secret itself.
#[derive(Debug)]
pub struct Share {
    /// The index of the share: the x coordinate, 1 to 255, unique within a dealing.
    pub x: u8,
    /// The values of the polynomials at `x`, one per byte of the secret.
    pub y: Key,
}

/// The length of the coefficients for a dealing with `threshold`, in bytes.
pub fn coefficients_len(threshold: u8) -> usize {
    KEY_LEN * usize::from(threshold.saturating_sub(1))
}

/// Deals a share for every index in `xs`. Any `threshold` shares combine to `secret`.
///
/// `coefficients` must be uniformly random and unique to the dealing. See the module documentation
/// for the layout.
///
/// # Errors
/// [`SharingError`] if the threshold is 0 or exceeds the number of indexes, an index is 0 or
/// repeated, or the coefficients are not [`coefficients_len`] bytes long.
pub fn deal(
    secret: &Key,
    threshold: u8,
    xs: &[u8],
    coefficients: &Secret,
) -> Result<Vec<Share>, SharingError> {
    if threshold == 0 {
        return Err(SharingError::ThresholdZero);
    }
    if xs.len() < usize::from(threshold) {
        return Err(SharingError::TooFewShares { threshold, count: xs.len() });
    }
    check_indexes(xs.iter().copied())?;
    let wanted = coefficients_len(threshold);
    if coefficients.len() != wanted {
        return Err(SharingError::CoefficientsLength { wanted, found: coefficients.len() });
    }
    if threshold == 1 {
        return Ok(xs.iter().map(|&x| Share { x, y: secret.duplicate() }).collect());
    }

    let mut rng = CoefficientRng { bytes: coefficients.expose(), drawn: 0 };
    let mut points = Gf256::split_bytes_with_participant_ids_iter(
        usize::from(threshold),
        xs.len(),
        secret.expose(),
        &mut rng,
        xs.iter().map(|&x| IdentifierGf256(Gf256(x))),
    )
    .map_err(|_| SharingError::Library)?;
    let drawn = rng.drawn;

    let shares = points.iter().map(|point| decode_share(point)).collect();
    points.zeroize();
    if drawn != wanted {
        return Err(SharingError::Library);
    }
    shares
}

/// Computes only the share that [`deal`] would return for `x`.
///
/// # Errors
/// See [`deal`], except that a single index is enough.
pub fn share_at(
    secret: &Key,
    threshold: u8,
    x: u8,
    coefficients: &Secret,
) -> Result<Share, SharingError> {
    // The library needs at least `threshold` indexes. The extra shares are dropped.
    let others = (1..=u8::MAX).filter(|&other| other != x);
    let xs: Vec<u8> = std::iter::once(x).chain(others).take(threshold.into()).collect();
    deal(secret, threshold, &xs, coefficients)?.into_iter().next().ok_or(SharingError::Library)
}

/// Reconstructs the secret from all given shares.
///
/// Pass `threshold` shares. Extra shares do no harm if all shares are correct.
///
/// # Errors
/// [`SharingError`] if `shares` is empty, or an index is 0 or repeated. Too few shares or wrong
/// shares cause no error, so check the result.
pub fn combine(shares: &[Share]) -> Result<Key, SharingError> {
    check_indexes(shares.iter().map(|share| share.x))?;
    match shares {
        [] => Err(SharingError::NoShares),
        [only] => Ok(only.y.duplicate()),
        _ => {
            let mut points: Vec<Vec<u8>> = shares.iter().map(encode_share).collect();
            let combined = Gf256::combine_bytes(&points);
            points.zeroize();
            let secret = Secret::from_vec(combined.map_err(|_| SharingError::Library)?);
            Key::from_slice(secret.expose()).map_err(|_| SharingError::Library)
        }
    }
}

/// Computes the share at `x` from all given shares. Index 0 yields the secret.
///
/// # Errors
/// See [`combine`].
pub fn interpolate(shares: &[Share], x: u8) -> Result<Share, SharingError> {
    if let Some(given) = shares.iter().find(|share| share.x == x) {
        return Ok(Share { x, y: given.y.duplicate() });
    }
    // Shift the polynomial by `x`, so the wanted share lies at 0. Subtraction in GF(256) is XOR.
    let shifted = |share: &Share| Share { x: share.x ^ x, y: share.y.duplicate() };
    let shifted: Vec<Share> = shares.iter().map(shifted).collect();
    Ok(Share { x, y: combine(&shifted)? })
}

fn check_indexes(xs: impl Iterator<Item = u8>) -> Result<(), SharingError> {
    let mut seen = [false; 256];
    for x in xs {
        if x == 0 {
            return Err(SharingError::IndexZero);
        }
        if std::mem::replace(&mut seen[usize::from(x)], true) {
            return Err(SharingError::DuplicateIndex { x });
        }
    }
    Ok(())
}

/// Parses a share in the format of vsss-rs: x ‖ y.
fn decode_share(point: &[u8]) -> Result<Share, SharingError> {
    let (&x, y) = point.split_first().ok_or(SharingError::Library)?;
    Ok(Share { x, y: Key::from_slice(y).map_err(|_| SharingError::Library)? })
}

fn encode_share(share: &Share) -> Vec<u8> {
    let mut point = Vec::with_capacity(1 + KEY_LEN);
    point.push(share.x);
    point.extend_from_slice(share.y.expose());
    point
}

/// Feeds the caller's coefficients to vsss-rs in place of randomness.
///
/// vsss-rs draws a `u32` per coefficient and keeps the low byte. The order is by byte of the
/// secret, then by ascending power of x.
struct CoefficientRng<'a> {
    bytes: &'a [u8],
    /// The number of coefficients drawn. [`deal`] checks for exactly `bytes.len()`.
    drawn: usize,
}

impl CoefficientRng<'_> {
    fn next(&mut self) -> u8 {
        let byte = self.bytes.get(self.drawn).copied().unwrap_or_default();
        self.drawn += 1;
        byte
    }
}

impl TryRng for CoefficientRng<'_> {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(self.next().into())
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.next().into())
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), Infallible> {
        out.fill_with(|| self.next());
        Ok(())
    }
}

impl TryCryptoRng for CoefficientRng<'_> {}

/// Why dealing or combining failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SharingError {
    /// Threshold 0 would make the secret public.
    #[error("the threshold must be at least 1")]
    ThresholdZero,
    /// Fewer shares than the threshold could never be combined.
    #[error(
        "{count} shares never reach a threshold of {threshold}; create more shares or lower the threshold"
    )]
    TooFewShares {
        /// The number of shares needed to combine.
        threshold: u8,
        /// The number of shares requested.
        count: usize,
    },
    /// An index is 0. The share at 0 would be the secret itself.
    #[error("a share index must be 1 to 255, not 0")]
    IndexZero,
    /// An index is repeated. A repeated share does not count towards the threshold.
    #[error("two shares have the same index {x}; give each share once")]
    DuplicateIndex {
        /// The repeated index.
        x: u8,
    },
    /// The coefficients do not fit the threshold.
    #[error("the split needs {wanted} bytes of coefficients, not {found}")]
    CoefficientsLength {
        /// The required length, in bytes.
        wanted: usize,
        /// The actual length, in bytes.
        found: usize,
    },
    /// The list of shares is empty.
    #[error("no shares were given")]
    NoShares,
    /// vsss-rs violated an assumption of this module. The cause is a bug, not the caller's input.
    #[error("the secret sharing library behaved unexpectedly; report this as a bug")]
    Library,
}
