//! Key specs and key usages, with the names of AWS KMS.

use conclave_proto::record;

use super::algorithm::{EncryptionAlgorithm, MacAlgorithm, SigningAlgorithm};
use super::aws_enum::AwsEnum;

/// The maximum number of versions per key. All versions share a record, and every use of the key
/// reads the record. Four automatic rotations a year reach the limit after 25 years.
pub const VERSIONS_MAX: u32 = 100;

/// The type of a key's material.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum KeySpec {
    SymmetricDefault,
    Rsa2048,
    Rsa3072,
    Rsa4096,
    EccNistP256,
    EccNistP384,
    EccNistP521,
    EccSecgP256k1,
    EccNistEdwards25519,
    Hmac224,
    Hmac256,
    Hmac384,
    Hmac512,
    MlDsa44,
    MlDsa65,
    MlDsa87,
    MlKem512,
    MlKem768,
    MlKem1024,
    Sm2,
}

impl AwsEnum for KeySpec {
    const ALL: &[Self] = &[
        Self::SymmetricDefault,
        Self::Rsa2048,
        Self::Rsa3072,
        Self::Rsa4096,
        Self::EccNistP256,
        Self::EccNistP384,
        Self::EccNistP521,
        Self::EccSecgP256k1,
        Self::EccNistEdwards25519,
        Self::Hmac224,
        Self::Hmac256,
        Self::Hmac384,
        Self::Hmac512,
        Self::MlDsa44,
        Self::MlDsa65,
        Self::MlDsa87,
        Self::MlKem512,
        Self::MlKem768,
        Self::MlKem1024,
        Self::Sm2,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::SymmetricDefault => "SYMMETRIC_DEFAULT",
            Self::Rsa2048 => "RSA_2048",
            Self::Rsa3072 => "RSA_3072",
            Self::Rsa4096 => "RSA_4096",
            Self::EccNistP256 => "ECC_NIST_P256",
            Self::EccNistP384 => "ECC_NIST_P384",
            Self::EccNistP521 => "ECC_NIST_P521",
            Self::EccSecgP256k1 => "ECC_SECG_P256K1",
            Self::EccNistEdwards25519 => "ECC_NIST_EDWARDS25519",
            Self::Hmac224 => "HMAC_224",
            Self::Hmac256 => "HMAC_256",
            Self::Hmac384 => "HMAC_384",
            Self::Hmac512 => "HMAC_512",
            Self::MlDsa44 => "ML_DSA_44",
            Self::MlDsa65 => "ML_DSA_65",
            Self::MlDsa87 => "ML_DSA_87",
            Self::MlKem512 => "ML_KEM_512",
            Self::MlKem768 => "ML_KEM_768",
            Self::MlKem1024 => "ML_KEM_1024",
            Self::Sm2 => "SM2",
        }
    }
}

/// The single purpose of a key, fixed at creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum KeyUsage {
    EncryptDecrypt,
    SignVerify,
    GenerateVerifyMac,
    KeyAgreement,
    EncapsulateDecapsulate,
}

impl AwsEnum for KeyUsage {
    const ALL: &[Self] = &[
        Self::EncryptDecrypt,
        Self::SignVerify,
        Self::GenerateVerifyMac,
        Self::KeyAgreement,
        Self::EncapsulateDecapsulate,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::EncryptDecrypt => "ENCRYPT_DECRYPT",
            Self::SignVerify => "SIGN_VERIFY",
            Self::GenerateVerifyMac => "GENERATE_VERIFY_MAC",
            Self::KeyAgreement => "KEY_AGREEMENT",
            Self::EncapsulateDecapsulate => "ENCAPSULATE_DECAPSULATE",
        }
    }
}

/// The source of key material.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum Origin {
    AwsKms,
    External,
    AwsCloudHsm,
    ExternalKeyStore,
}

impl AwsEnum for Origin {
    const ALL: &[Self] = &[Self::AwsKms, Self::External, Self::AwsCloudHsm, Self::ExternalKeyStore];

    fn name(self) -> &'static str {
        match self {
            Self::AwsKms => "AWS_KMS",
            Self::External => "EXTERNAL",
            Self::AwsCloudHsm => "AWS_CLOUDHSM",
            Self::ExternalKeyStore => "EXTERNAL_KEY_STORE",
        }
    }
}

impl KeySpec {
    /// The possible usages of the spec. The first usage is the default.
    pub fn usages(self) -> &'static [KeyUsage] {
        use KeyUsage::{
            EncapsulateDecapsulate, EncryptDecrypt, GenerateVerifyMac, KeyAgreement, SignVerify,
        };
        match self {
            Self::SymmetricDefault => &[EncryptDecrypt],
            Self::Rsa2048 | Self::Rsa3072 | Self::Rsa4096 => &[EncryptDecrypt, SignVerify],
            Self::EccNistP256 | Self::EccNistP384 | Self::EccNistP521 => {
                &[SignVerify, KeyAgreement]
            }
            Self::EccSecgP256k1
            | Self::EccNistEdwards25519
            | Self::MlDsa44
            | Self::MlDsa65
            | Self::MlDsa87 => &[SignVerify],
            Self::Hmac224 | Self::Hmac256 | Self::Hmac384 | Self::Hmac512 => &[GenerateVerifyMac],
            Self::MlKem512 | Self::MlKem768 | Self::MlKem1024 => &[EncapsulateDecapsulate],
            Self::Sm2 => &[EncryptDecrypt, SignVerify, KeyAgreement],
        }
    }

    /// The general type of key. UpdateAlias requires equal types.
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Self::Hmac224 | Self::Hmac256 | Self::Hmac384 | Self::Hmac512 => "HMAC",
            _ if self.is_asymmetric() => "asymmetric",
            _ => "symmetric",
        }
    }

    /// Whether keys of the spec have a public key.
    pub fn is_asymmetric(self) -> bool {
        !matches!(
            self,
            Self::SymmetricDefault | Self::Hmac224 | Self::Hmac256 | Self::Hmac384 | Self::Hmac512
        )
    }

    /// Whether the spec is a value of AWS's deprecated `CustomerMasterKeySpec`.
    pub fn is_customer_master_key_spec(self) -> bool {
        !matches!(
            self,
            Self::EccNistEdwards25519
                | Self::MlDsa44
                | Self::MlDsa65
                | Self::MlDsa87
                | Self::MlKem512
                | Self::MlKem768
                | Self::MlKem1024
        )
    }

    /// The algorithms for the usage `ENCRYPT_DECRYPT`.
    pub fn encryption_algorithms(self) -> &'static [EncryptionAlgorithm] {
        use EncryptionAlgorithm::{RsaesOaepSha1, RsaesOaepSha256, Sm2Pke, SymmetricDefault};
        match self {
            Self::SymmetricDefault => &[SymmetricDefault],
            Self::Rsa2048 | Self::Rsa3072 | Self::Rsa4096 => &[RsaesOaepSha1, RsaesOaepSha256],
            Self::Sm2 => &[Sm2Pke],
            _ => &[],
        }
    }

    /// The algorithms for the usage `SIGN_VERIFY`.
    pub fn signing_algorithms(self) -> &'static [SigningAlgorithm] {
        use SigningAlgorithm as Alg;
        match self {
            Self::Rsa2048 | Self::Rsa3072 | Self::Rsa4096 => &[
                Alg::RsassaPkcs1Sha256,
                Alg::RsassaPkcs1Sha384,
                Alg::RsassaPkcs1Sha512,
                Alg::RsassaPssSha256,
                Alg::RsassaPssSha384,
                Alg::RsassaPssSha512,
            ],
            Self::EccNistP256 | Self::EccSecgP256k1 => &[Alg::EcdsaSha256],
            Self::EccNistP384 => &[Alg::EcdsaSha384],
            Self::EccNistP521 => &[Alg::EcdsaSha512],
            Self::EccNistEdwards25519 => &[Alg::Ed25519Sha512, Alg::Ed25519PhSha512],
            Self::MlDsa44 | Self::MlDsa65 | Self::MlDsa87 => &[Alg::MlDsaShake256],
            Self::Sm2 => &[Alg::Sm2Dsa],
            _ => &[],
        }
    }

    /// The algorithms for the usage `GENERATE_VERIFY_MAC`.
    pub fn mac_algorithms(self) -> &'static [MacAlgorithm] {
        match self {
            Self::Hmac224 => &[MacAlgorithm::HmacSha224],
            Self::Hmac256 => &[MacAlgorithm::HmacSha256],
            Self::Hmac384 => &[MacAlgorithm::HmacSha384],
            Self::Hmac512 => &[MacAlgorithm::HmacSha512],
            _ => &[],
        }
    }

    pub(crate) fn to_proto(self) -> record::KeySpec {
        match self {
            Self::SymmetricDefault => record::KeySpec::SymmetricDefault,
            Self::Rsa2048 => record::KeySpec::Rsa2048,
            Self::Rsa3072 => record::KeySpec::Rsa3072,
            Self::Rsa4096 => record::KeySpec::Rsa4096,
            Self::EccNistP256 => record::KeySpec::EccNistP256,
            Self::EccNistP384 => record::KeySpec::EccNistP384,
            Self::EccNistP521 => record::KeySpec::EccNistP521,
            Self::EccSecgP256k1 => record::KeySpec::EccSecgP256k1,
            Self::EccNistEdwards25519 => record::KeySpec::EccNistEdwards25519,
            Self::Hmac224 => record::KeySpec::Hmac224,
            Self::Hmac256 => record::KeySpec::Hmac256,
            Self::Hmac384 => record::KeySpec::Hmac384,
            Self::Hmac512 => record::KeySpec::Hmac512,
            Self::MlDsa44 => record::KeySpec::MlDsa44,
            Self::MlDsa65 => record::KeySpec::MlDsa65,
            Self::MlDsa87 => record::KeySpec::MlDsa87,
            Self::MlKem512 => record::KeySpec::MlKem512,
            Self::MlKem768 => record::KeySpec::MlKem768,
            Self::MlKem1024 => record::KeySpec::MlKem1024,
            Self::Sm2 => record::KeySpec::Unspecified,
        }
    }

    pub(crate) fn from_proto(spec: i32) -> Option<Self> {
        Self::ALL.iter().copied().find(|known| spec != 0 && known.to_proto() as i32 == spec)
    }
}

impl KeyUsage {
    pub(crate) fn to_proto(self) -> record::KeyUsage {
        match self {
            Self::EncryptDecrypt => record::KeyUsage::EncryptDecrypt,
            Self::SignVerify => record::KeyUsage::SignVerify,
            Self::GenerateVerifyMac => record::KeyUsage::GenerateVerifyMac,
            Self::KeyAgreement => record::KeyUsage::KeyAgreement,
            Self::EncapsulateDecapsulate => record::KeyUsage::EncapsulateDecapsulate,
        }
    }

    pub(crate) fn from_proto(usage: i32) -> Option<Self> {
        Self::ALL.iter().copied().find(|known| known.to_proto() as i32 == usage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specs_and_usages_survive_a_round_trip() {
        for spec in KeySpec::ALL {
            let known = (*spec != KeySpec::Sm2).then_some(*spec);
            assert_eq!(KeySpec::from_proto(spec.to_proto() as i32), known);
            assert!(!spec.usages().is_empty());
        }
        for usage in KeyUsage::ALL {
            assert_eq!(KeyUsage::from_proto(usage.to_proto() as i32), Some(*usage));
        }
        assert_eq!(KeyUsage::from_proto(0), None);
    }

    #[test]
    fn the_refusal_of_an_unknown_name_lists_all_values() {
        let refused = KeyUsage::parse("keyUsage", "sign").unwrap_err().reason();
        assert_eq!(
            refused,
            "ValidationException: 1 validation error detected: Value 'sign' at 'keyUsage' failed to \
             satisfy constraint: Member must satisfy enum value set: [ENCRYPT_DECRYPT, SIGN_VERIFY, \
             GENERATE_VERIFY_MAC, KEY_AGREEMENT, ENCAPSULATE_DECAPSULATE]"
        );
    }
}
