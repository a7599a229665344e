//! Errors of parsing and generating key pairs, shared by all algorithms.

/// Why an encoded key was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The input is not PKCS#8, or has trailing bytes.
    #[error(
        "not a private key in PKCS#8, or followed by extra bytes; export the key unencrypted, as DER, not PEM"
    )]
    NotPkcs8,
    /// The input is not SubjectPublicKeyInfo DER, or has trailing bytes.
    #[error(
        "not a public key in SubjectPublicKeyInfo DER, or followed by extra bytes; send DER, not PEM"
    )]
    NotSpki,
    /// The key is for a different algorithm, curve or parameter set.
    #[error("wrong key type: expected {expected}")]
    OtherAlgorithm {
        /// The name of the required algorithm.
        expected: &'static str,
    },
    /// The RSA modulus has a wrong or unsupported size.
    #[error("the RSA modulus has {found} bits, but must have {expected}")]
    RsaSize {
        /// The required size in bits, or the list of supported sizes.
        expected: &'static str,
        /// The actual size in bits.
        found: usize,
    },
    /// The public exponent is even or below 65537 (FIPS 186-5, A.1.1).
    #[error("the RSA public exponent is even or below 65537; generate a key with exponent 65537")]
    RsaExponent,
    /// The private key has only the expanded form. Keys are stored in a single canonical form,
    /// which needs the seed.
    #[error("the private key has no seed; export it in the seed form")]
    NoSeed,
    /// The components are out of range, not on the curve, or do not belong together.
    #[error("the components of the key are inconsistent or out of range")]
    Inconsistent,
    /// The curve is supported for signatures only.
    #[error("{curve} is not supported for key agreement")]
    NotForAgreement {
        /// The name of the curve.
        curve: &'static str,
    },
}

/// Key generation produced no consistent pair. The machine's randomness, processor or memory may be
/// faulty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot generate a key pair for {algorithm} that passes the pairwise consistency test; check this machine's memory and processor before creating more keys"
)]
pub struct GenerateError {
    /// The name of the requested algorithm.
    pub algorithm: &'static str,
}

/// The message for the pairwise consistency tests.
pub(crate) const PAIRWISE_TEST_MESSAGE: &[u8] = b"pairwise consistency test";
