//! RSA (RFC 8017) with moduli of 2048, 3072 and 4096 bits, by aws-lc-rs. A key serves either for
//! signatures ([`SigningKey`]) or for OAEP ([`DecryptingKey`]).
//!
//! aws-lc takes the randomness for primes, salts and padding from the operating system.
//!
//! Key generation takes between 0.1 s and many seconds of CPU time, and a private-key operation
//! takes a millisecond or more. Keep both off the event loop. Parsing a private key is slow too, so
//! reuse parsed keys.

mod oaep;
mod signing;

use aws_lc_rs::rsa::KeySize;
pub use oaep::{DecryptError, DecryptingKey, EncryptError, EncryptingKey, Oaep};
pub use signing::{Padding, Scheme, SigningKey, VerifyingKey};

use super::der::{self, AlgorithmId, INTEGER, Reader, SEQUENCE};
use crate::keys::KeyError;

/// The size of the modulus.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Size {
    /// 2048 bits.
    Rsa2048,
    /// 3072 bits.
    Rsa3072,
    /// 4096 bits.
    Rsa4096,
}

impl Size {
    /// All supported sizes.
    pub const ALL: [Self; 3] = [Self::Rsa2048, Self::Rsa3072, Self::Rsa4096];

    /// Bits of the modulus.
    pub const fn bits(self) -> usize {
        match self {
            Self::Rsa2048 => 2048,
            Self::Rsa3072 => 3072,
            Self::Rsa4096 => 4096,
        }
    }

    /// Length of the modulus, and so of a signature and a ciphertext, in bytes.
    pub const fn modulus_len(self) -> usize {
        self.bits() / 8
    }

    /// The name for error messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rsa2048 => "RSA-2048",
            Self::Rsa3072 => "RSA-3072",
            Self::Rsa4096 => "RSA-4096",
        }
    }

    fn bits_text(self) -> &'static str {
        match self {
            Self::Rsa2048 => "2048",
            Self::Rsa3072 => "3072",
            Self::Rsa4096 => "4096",
        }
    }

    fn key_size(self) -> KeySize {
        match self {
            Self::Rsa2048 => KeySize::Rsa2048,
            Self::Rsa3072 => KeySize::Rsa3072,
            Self::Rsa4096 => KeySize::Rsa4096,
        }
    }
}

/// `rsaEncryption`, whose parameters are NULL.
const RSA: AlgorithmId = AlgorithmId {
    name: "RSA (rsaEncryption)",
    der: b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00",
};

/// Checks that the modulus has the given size, and the exponent is odd and above 65536. Afterwards,
/// aws-lc checks the consistency of the components.
fn check_private(size: Size, pkcs8: &[u8]) -> Result<(), KeyError> {
    let key = der::private_key(pkcs8, &RSA)?;
    let (modulus, exponent) = private_parts(key).ok_or(KeyError::Inconsistent)?;
    let found = bits(modulus);
    if found != size.bits() {
        return Err(KeyError::RsaSize { expected: size.bits_text(), found });
    }
    let odd = exponent.last().is_some_and(|last| last & 1 == 1);
    if odd && bits(exponent) > 16 { Ok(()) } else { Err(KeyError::RsaExponent) }
}

/// The modulus and public exponent of a two-prime RSAPrivateKey (RFC 8017, A.1.2).
fn private_parts(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut parts = Reader::new(Reader::new(key).next(SEQUENCE)?);
    (parts.next(INTEGER)? == [0]).then_some(())?;
    Some((parts.next(INTEGER)?, parts.next(INTEGER)?))
}

/// The modulus and exponent of an RSAPublicKey (RFC 8017, A.1.1), without leading zeros.
fn public_parts(spki: &[u8]) -> Result<(&[u8], &[u8]), KeyError> {
    let key = der::public_key(spki, &RSA)?;
    let mut parts = Reader::new(Reader::new(key).next(SEQUENCE).ok_or(KeyError::Inconsistent)?);
    let modulus = parts.next(INTEGER).ok_or(KeyError::Inconsistent)?;
    let exponent = parts.next(INTEGER).ok_or(KeyError::Inconsistent)?;
    Ok((der::trim_zeros(modulus), der::trim_zeros(exponent)))
}

/// Reads the size of a public key. aws-lc validates the rest.
fn public_size(spki: &[u8]) -> Result<Size, KeyError> {
    let (modulus, _) = public_parts(spki)?;
    let found = bits(modulus);
    let of_that_size = Size::ALL.into_iter().find(|size| size.bits() == found);
    of_that_size.ok_or(KeyError::RsaSize { expected: "2048, 3072 or 4096", found })
}

/// The bit length of a positive INTEGER.
fn bits(integer: &[u8]) -> usize {
    let digits = der::trim_zeros(integer);
    digits.first().map_or(0, |first| 8 * digits.len() - first.leading_zeros() as usize)
}
