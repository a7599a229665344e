//! The cryptographic algorithms, with the names of AWS KMS.

use super::aws_enum::AwsEnum;

/// The algorithms of Encrypt and Decrypt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum EncryptionAlgorithm {
    SymmetricDefault,
    RsaesOaepSha1,
    RsaesOaepSha256,
    Sm2Pke,
}

impl AwsEnum for EncryptionAlgorithm {
    const ALL: &[Self] =
        &[Self::SymmetricDefault, Self::RsaesOaepSha1, Self::RsaesOaepSha256, Self::Sm2Pke];

    fn name(self) -> &'static str {
        match self {
            Self::SymmetricDefault => "SYMMETRIC_DEFAULT",
            Self::RsaesOaepSha1 => "RSAES_OAEP_SHA_1",
            Self::RsaesOaepSha256 => "RSAES_OAEP_SHA_256",
            Self::Sm2Pke => "SM2PKE",
        }
    }
}

/// The algorithms of Sign and Verify.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum SigningAlgorithm {
    RsassaPssSha256,
    RsassaPssSha384,
    RsassaPssSha512,
    RsassaPkcs1Sha256,
    RsassaPkcs1Sha384,
    RsassaPkcs1Sha512,
    EcdsaSha256,
    EcdsaSha384,
    EcdsaSha512,
    Sm2Dsa,
    MlDsaShake256,
    Ed25519Sha512,
    Ed25519PhSha512,
}

impl AwsEnum for SigningAlgorithm {
    const ALL: &[Self] = &[
        Self::RsassaPssSha256,
        Self::RsassaPssSha384,
        Self::RsassaPssSha512,
        Self::RsassaPkcs1Sha256,
        Self::RsassaPkcs1Sha384,
        Self::RsassaPkcs1Sha512,
        Self::EcdsaSha256,
        Self::EcdsaSha384,
        Self::EcdsaSha512,
        Self::Sm2Dsa,
        Self::MlDsaShake256,
        Self::Ed25519Sha512,
        Self::Ed25519PhSha512,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::RsassaPssSha256 => "RSASSA_PSS_SHA_256",
            Self::RsassaPssSha384 => "RSASSA_PSS_SHA_384",
            Self::RsassaPssSha512 => "RSASSA_PSS_SHA_512",
            Self::RsassaPkcs1Sha256 => "RSASSA_PKCS1_V1_5_SHA_256",
            Self::RsassaPkcs1Sha384 => "RSASSA_PKCS1_V1_5_SHA_384",
            Self::RsassaPkcs1Sha512 => "RSASSA_PKCS1_V1_5_SHA_512",
            Self::EcdsaSha256 => "ECDSA_SHA_256",
            Self::EcdsaSha384 => "ECDSA_SHA_384",
            Self::EcdsaSha512 => "ECDSA_SHA_512",
            Self::Sm2Dsa => "SM2DSA",
            Self::MlDsaShake256 => "ML_DSA_SHAKE_256",
            Self::Ed25519Sha512 => "ED25519_SHA_512",
            Self::Ed25519PhSha512 => "ED25519_PH_SHA_512",
        }
    }
}

/// The algorithms of GenerateMac and VerifyMac.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum MacAlgorithm {
    HmacSha224,
    HmacSha256,
    HmacSha384,
    HmacSha512,
}

impl AwsEnum for MacAlgorithm {
    const ALL: &[Self] = &[Self::HmacSha224, Self::HmacSha256, Self::HmacSha384, Self::HmacSha512];

    fn name(self) -> &'static str {
        match self {
            Self::HmacSha224 => "HMAC_SHA_224",
            Self::HmacSha256 => "HMAC_SHA_256",
            Self::HmacSha384 => "HMAC_SHA_384",
            Self::HmacSha512 => "HMAC_SHA_512",
        }
    }
}

/// The algorithms of DeriveSharedSecret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum KeyAgreementAlgorithm {
    Ecdh,
}

impl AwsEnum for KeyAgreementAlgorithm {
    const ALL: &[Self] = &[Self::Ecdh];

    fn name(self) -> &'static str {
        match self {
            Self::Ecdh => "ECDH",
        }
    }
}

/// The algorithms of Encapsulate and Decapsulate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum EncapsulationAlgorithm {
    MlKem,
}

impl AwsEnum for EncapsulationAlgorithm {
    const ALL: &[Self] = &[Self::MlKem];

    fn name(self) -> &'static str {
        match self {
            Self::MlKem => "ML_KEM",
        }
    }
}

impl SigningAlgorithm {
    /// Whether a pair in a key store signs with it. PKCS#11 has no way to pass Ed25519ph a digest.
    pub(crate) fn suits_key_store(self) -> bool {
        self != Self::Ed25519PhSha512
    }
}
