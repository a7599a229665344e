//! The algorithms that protect imported key material in transit.

use conclave_crypto::rsa::{DecryptingKey, Oaep, Size};
use conclave_crypto::{Secret, rsa_aes_wrap};

use crate::operations::prelude::*;

/// All wrapping algorithms of AWS KMS, including unsupported algorithms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum WrappingAlgorithm {
    RsaesPkcs1,
    RsaesOaepSha1,
    RsaesOaepSha256,
    RsaAesKeyWrapSha1,
    RsaAesKeyWrapSha256,
    Sm2Pke,
}

impl AwsEnum for WrappingAlgorithm {
    const ALL: &[Self] = &[
        Self::RsaesPkcs1,
        Self::RsaesOaepSha1,
        Self::RsaesOaepSha256,
        Self::RsaAesKeyWrapSha1,
        Self::RsaAesKeyWrapSha256,
        Self::Sm2Pke,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::RsaesPkcs1 => "RSAES_PKCS1_V1_5",
            Self::RsaesOaepSha1 => "RSAES_OAEP_SHA_1",
            Self::RsaesOaepSha256 => "RSAES_OAEP_SHA_256",
            Self::RsaAesKeyWrapSha1 => "RSA_AES_KEY_WRAP_SHA_1",
            Self::RsaAesKeyWrapSha256 => "RSA_AES_KEY_WRAP_SHA_256",
            Self::Sm2Pke => "SM2PKE",
        }
    }
}

/// The type of the wrapping key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum WrappingKeySpec {
    Rsa2048,
    Rsa3072,
    Rsa4096,
    Sm2,
}

impl AwsEnum for WrappingKeySpec {
    const ALL: &[Self] = &[Self::Rsa2048, Self::Rsa3072, Self::Rsa4096, Self::Sm2];

    fn name(self) -> &'static str {
        match self {
            Self::Rsa2048 => "RSA_2048",
            Self::Rsa3072 => "RSA_3072",
            Self::Rsa4096 => "RSA_4096",
            Self::Sm2 => "SM2",
        }
    }
}

/// A supported combination of algorithm and key size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Wrapping {
    method: Method,
    oaep: Oaep,
    pub(super) size: Size,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Method {
    /// RSA-OAEP encrypts the material.
    Direct,
    /// RSA-OAEP encrypts an AES key, and the AES key wraps the material.
    RsaAes,
}

impl Wrapping {
    const METHODS: [(WrappingAlgorithm, Method, Oaep); 4] = [
        (WrappingAlgorithm::RsaesOaepSha1, Method::Direct, Oaep::Sha1),
        (WrappingAlgorithm::RsaesOaepSha256, Method::Direct, Oaep::Sha256),
        (WrappingAlgorithm::RsaAesKeyWrapSha1, Method::RsaAes, Oaep::Sha1),
        (WrappingAlgorithm::RsaAesKeyWrapSha256, Method::RsaAes, Oaep::Sha256),
    ];

    const SIZES: [(WrappingKeySpec, Size, KeySpec); 3] = [
        (WrappingKeySpec::Rsa2048, Size::Rsa2048, KeySpec::Rsa2048),
        (WrappingKeySpec::Rsa3072, Size::Rsa3072, KeySpec::Rsa3072),
        (WrappingKeySpec::Rsa4096, Size::Rsa4096, KeySpec::Rsa4096),
    ];

    /// Parses the names in a request. `RSAES_PKCS1_V1_5` and SM2 are valid in the AWS KMS API, so
    /// they are refused as unsupported and not as unknown.
    pub(super) fn parse(algorithm: &str, spec: &str) -> Result<Self, Refusal> {
        if algorithm.is_empty() {
            return Err(Invalid::Missing { field: "wrappingAlgorithm" }.into());
        }
        if spec.is_empty() {
            return Err(Invalid::Missing { field: "wrappingKeySpec" }.into());
        }
        let algorithm = WrappingAlgorithm::parse("wrappingAlgorithm", algorithm)?;
        let spec = WrappingKeySpec::parse("wrappingKeySpec", spec)?;
        let unsupported = |feature: &str, name: &str| Refusal::Unsupported {
            feature: format!("Wrapping {feature} {name}"),
        };
        let method = Self::METHODS.into_iter().find(|(known, ..)| *known == algorithm);
        let (_, method, oaep) = method.ok_or_else(|| unsupported("algorithm", algorithm.name()))?;
        let size = Self::SIZES.into_iter().find(|(known, ..)| *known == spec);
        let (_, size, _) = size.ok_or_else(|| unsupported("key spec", spec.name()))?;
        Ok(Self { method, oaep, size })
    }

    /// The names of the algorithm and the wrapping key spec in the AWS KMS API.
    pub(super) fn names(self) -> (&'static str, &'static str) {
        let [algorithm, size] = self.table_indexes();
        (Self::METHODS[algorithm].0.name(), Self::SIZES[size].0.name())
    }

    pub(super) fn key_spec(self) -> KeySpec {
        Self::SIZES[self.table_indexes()[1]].2
    }

    /// The form in import tokens: the positions in `METHODS` and `SIZES`, counted from 1. Only
    /// append to these tables.
    pub(super) fn encode(self) -> [u8; 2] {
        self.table_indexes().map(|index| u8::try_from(index + 1).expect("the tables are short"))
    }

    pub(super) fn decode([algorithm, size]: [u8; 2]) -> Option<Self> {
        let index = |number: u8| usize::from(number).checked_sub(1);
        let (_, method, oaep) = *Self::METHODS.get(index(algorithm)?)?;
        let (_, size, _) = *Self::SIZES.get(index(size)?)?;
        Some(Self { method, oaep, size })
    }

    fn table_indexes(self) -> [usize; 2] {
        let method = |(_, method, oaep): &(_, _, _)| *method == self.method && *oaep == self.oaep;
        let size = |(_, size, _): &(_, _, _)| *size == self.size;
        let algorithm = Self::METHODS.iter().position(method);
        let size = Self::SIZES.iter().position(size);
        [
            algorithm.expect("every value comes from the tables"),
            size.expect("every value comes from the tables"),
        ]
    }

    /// Whether material of `spec` is short enough for the wrapping.
    pub(super) fn has_room_for(self, spec: KeySpec) -> bool {
        match (self.method, spec) {
            (Method::RsaAes, _) => true,
            (Method::Direct, KeySpec::Rsa2048 | KeySpec::Rsa3072 | KeySpec::Rsa4096) => false,
            (Method::Direct, KeySpec::EccNistP521) => self.size != Size::Rsa2048,
            (Method::Direct, _) => true,
        }
    }

    /// Returns `None` on failure, without revealing the cause.
    pub(super) fn unwrap(self, key: &DecryptingKey, wrapped: &[u8]) -> Option<Secret> {
        match self.method {
            Method::Direct => key.decrypt(self.oaep, wrapped).ok(),
            Method::RsaAes => rsa_aes_wrap::unwrap(key, self.oaep, wrapped).ok(),
        }
    }
}
