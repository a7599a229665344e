//! Parsed key material for all key specs.

#![expect(clippy::disallowed_methods, reason = "parses key material, and derives its id")]

use std::sync::OnceLock;

use conclave_crypto::ec::Curve;
use conclave_crypto::hmac::{MacAlgorithm, MacKey};
use conclave_crypto::secret::KEY_LEN;
use conclave_crypto::{
    Entropy, GenerateError, Key, KeyError, Secret, ber, ecdh, ecdsa, ed25519, hmac_sha256, ml_dsa,
    ml_kem, rsa, sha256,
};

use super::aws_enum::AwsEnum;
use super::key_ref::KeyId;
use super::key_store::{StoreObject, pair_fingerprint};
use super::spec::{KeySpec, KeyUsage};
use crate::model::refusal::invalid::MaterialError;

/// The id of a key material. The id derives from the material, so a repeated import gets the
/// original id.
pub(crate) type MaterialId = [u8; 32];

/// The id in lower-case hex, for a response. `hex::encode` is several times slower.
pub(crate) fn material_id_text(id: &MaterialId) -> String {
    let mut digits = vec![0; 2 * id.len()];
    hex::encode_to_slice(id, &mut digits).expect("the buffer has two digits for each byte");
    String::from_utf8(digits).expect("hex digits are ASCII")
}

/// The longest imported HMAC key, as in AWS KMS: 1,024 bits.
const MAC_KEY_BYTES_MAX: usize = 128;

/// Key material, both as stored bytes and in parsed form.
#[derive(Debug)]
pub(crate) enum Material {
    Symmetric(Key),
    Mac {
        bytes: Secret,
        key: Box<MacKey>,
    },
    KeyPair {
        pkcs8: Secret,
        pair: Box<KeyPair>,
    },
    /// One half of a symmetric key. The other half is a secret in a key store.
    StoreHalf {
        key: Key,
        secret: Box<StoreObject>,
    },
    /// The public key of a pair in a key store.
    StorePair {
        spki: Vec<u8>,
        pair: Box<StoreObject>,
    },
}

/// A key pair, parsed for the key's usage.
#[derive(Debug)]
pub(crate) enum KeyPair {
    RsaSign(Box<rsa::SigningKey>),
    RsaDecrypt(rsa::DecryptingKey),
    Ecdsa(ecdsa::SigningKey),
    Ecdh(ecdh::PrivateKey),
    Ed25519(ed25519::SigningKey),
    MlDsa(ml_dsa::SigningKey),
    MlKem(ml_kem::DecapsulationKey),
}

/// The public key of a signing pair. Verification never sees the private key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum VerifyingKeyRef<'k> {
    Rsa(&'k rsa::VerifyingKey),
    Ecdsa(&'k ecdsa::VerifyingKey),
    Ed25519(ed25519::VerifyingKey),
    MlDsa(&'k ml_dsa::VerifyingKey),
}

/// A key spec in the terms of `conclave_crypto`.
enum AlgorithmFamily {
    Symmetric,
    Mac(MacAlgorithm),
    Rsa(rsa::Size),
    Ec(Curve),
    Ed25519,
    MlDsa(ml_dsa::Parameters),
    MlKem(ml_kem::Parameters),
}

/// Returns `None` for the unsupported SM2.
fn algorithm_family(spec: KeySpec) -> Option<AlgorithmFamily> {
    Some(match spec {
        KeySpec::SymmetricDefault => AlgorithmFamily::Symmetric,
        KeySpec::Rsa2048 => AlgorithmFamily::Rsa(rsa::Size::Rsa2048),
        KeySpec::Rsa3072 => AlgorithmFamily::Rsa(rsa::Size::Rsa3072),
        KeySpec::Rsa4096 => AlgorithmFamily::Rsa(rsa::Size::Rsa4096),
        KeySpec::EccNistP256 => AlgorithmFamily::Ec(Curve::P256),
        KeySpec::EccNistP384 => AlgorithmFamily::Ec(Curve::P384),
        KeySpec::EccNistP521 => AlgorithmFamily::Ec(Curve::P521),
        KeySpec::EccSecgP256k1 => AlgorithmFamily::Ec(Curve::Secp256k1),
        KeySpec::EccNistEdwards25519 => AlgorithmFamily::Ed25519,
        KeySpec::Hmac224 => AlgorithmFamily::Mac(MacAlgorithm::HmacSha224),
        KeySpec::Hmac256 => AlgorithmFamily::Mac(MacAlgorithm::HmacSha256),
        KeySpec::Hmac384 => AlgorithmFamily::Mac(MacAlgorithm::HmacSha384),
        KeySpec::Hmac512 => AlgorithmFamily::Mac(MacAlgorithm::HmacSha512),
        KeySpec::MlDsa44 => AlgorithmFamily::MlDsa(ml_dsa::Parameters::MlDsa44),
        KeySpec::MlDsa65 => AlgorithmFamily::MlDsa(ml_dsa::Parameters::MlDsa65),
        KeySpec::MlDsa87 => AlgorithmFamily::MlDsa(ml_dsa::Parameters::MlDsa87),
        KeySpec::MlKem512 => AlgorithmFamily::MlKem(ml_kem::Parameters::MlKem512),
        KeySpec::MlKem768 => AlgorithmFamily::MlKem(ml_kem::Parameters::MlKem768),
        KeySpec::MlKem1024 => AlgorithmFamily::MlKem(ml_kem::Parameters::MlKem1024),
        KeySpec::Sm2 => return None,
    })
}

/// New key material for a request, generated on first use. After a conflicting commit, the server
/// runs the request again and reuses the material. The server triggers slow generation (RSA) ahead
/// of the first run, because a run holds locks that block other requests.
#[derive(Debug)]
pub(crate) struct LazyMaterial {
    spec: KeySpec,
    usage: KeyUsage,
    generated: OnceLock<Result<Material, GenerateError>>,
}

impl LazyMaterial {
    pub(crate) fn new(spec: KeySpec, usage: KeyUsage) -> Self {
        Self { spec, usage, generated: OnceLock::new() }
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.spec.is_slow_to_generate() && self.generated.get().is_none()
    }

    pub(crate) fn get(&self, entropy: &mut dyn Entropy) -> Result<&Material, GenerateError> {
        let generated =
            self.generated.get_or_init(|| Material::generate(self.spec, self.usage, entropy));
        generated.as_ref().map_err(|error| *error)
    }
}

impl KeySpec {
    /// Whether a key store can hold such a key. Each use must be a `C_Sign`.
    pub(crate) fn suits_key_store(self, usage: KeyUsage) -> bool {
        match algorithm_family(self) {
            Some(AlgorithmFamily::Symmetric) => true,
            Some(AlgorithmFamily::Rsa(_) | AlgorithmFamily::Ec(_) | AlgorithmFamily::Ed25519) => {
                usage == KeyUsage::SignVerify
            }
            _ => false,
        }
    }

    /// Whether key generation is too slow to run while the server holds its locks.
    fn is_slow_to_generate(self) -> bool {
        matches!(self, Self::Rsa2048 | Self::Rsa3072 | Self::Rsa4096)
    }
}

impl Material {
    /// Generates material and runs the pairwise consistency test. RSA can take seconds.
    pub(crate) fn generate(
        spec: KeySpec,
        usage: KeyUsage,
        entropy: &mut dyn Entropy,
    ) -> Result<Self, GenerateError> {
        let Some(family) = algorithm_family(spec) else {
            return Err(GenerateError { algorithm: spec.name() });
        };
        let for_key_agreement = usage == KeyUsage::KeyAgreement;
        let pair = match family {
            AlgorithmFamily::Symmetric => return Ok(Self::Symmetric(Key::generate(entropy))),
            AlgorithmFamily::Mac(algorithm) => {
                let bytes = algorithm.generate(entropy);
                return Ok(Self::Mac { key: Box::new(MacKey::new(algorithm, &bytes)), bytes });
            }
            AlgorithmFamily::Rsa(size) if usage == KeyUsage::SignVerify => {
                KeyPair::RsaSign(Box::new(rsa::SigningKey::generate(size)?))
            }
            AlgorithmFamily::Rsa(size) => KeyPair::RsaDecrypt(rsa::DecryptingKey::generate(size)?),
            AlgorithmFamily::Ec(curve) if for_key_agreement => {
                KeyPair::Ecdh(ecdh::PrivateKey::generate(curve)?)
            }
            AlgorithmFamily::Ec(curve) => KeyPair::Ecdsa(ecdsa::SigningKey::generate(curve)?),
            AlgorithmFamily::Ed25519 => KeyPair::Ed25519(ed25519::SigningKey::generate(entropy)?),
            AlgorithmFamily::MlDsa(parameters) => {
                KeyPair::MlDsa(ml_dsa::SigningKey::generate(parameters, entropy)?)
            }
            AlgorithmFamily::MlKem(parameters) => {
                KeyPair::MlKem(ml_kem::DecapsulationKey::generate(parameters, entropy)?)
            }
        };
        Ok(Self::KeyPair { pkcs8: pair.to_pkcs8(), pair: Box::new(pair) })
    }

    /// Parses stored or imported bytes.
    pub(crate) fn parse(spec: KeySpec, usage: KeyUsage, bytes: &[u8]) -> Result<Self, KeyError> {
        let Some(family) = algorithm_family(spec) else {
            return Err(KeyError::OtherAlgorithm { expected: spec.name() });
        };
        let for_key_agreement = usage == KeyUsage::KeyAgreement;
        let pair = match family {
            AlgorithmFamily::Symmetric => {
                let key = Key::from_slice(bytes).map_err(|_| KeyError::Inconsistent)?;
                return Ok(Self::Symmetric(key));
            }
            AlgorithmFamily::Mac(algorithm) => {
                let bytes = Secret::copy_from(bytes);
                return Ok(Self::Mac { key: Box::new(MacKey::new(algorithm, &bytes)), bytes });
            }
            AlgorithmFamily::Rsa(size) if usage == KeyUsage::SignVerify => {
                KeyPair::RsaSign(Box::new(rsa::SigningKey::from_pkcs8(size, bytes)?))
            }
            AlgorithmFamily::Rsa(size) => {
                KeyPair::RsaDecrypt(rsa::DecryptingKey::from_pkcs8(size, bytes)?)
            }
            AlgorithmFamily::Ec(curve) if for_key_agreement => {
                KeyPair::Ecdh(ecdh::PrivateKey::from_pkcs8(curve, bytes)?)
            }
            AlgorithmFamily::Ec(curve) => {
                KeyPair::Ecdsa(ecdsa::SigningKey::from_pkcs8(curve, bytes)?)
            }
            AlgorithmFamily::Ed25519 => KeyPair::Ed25519(ed25519::SigningKey::from_pkcs8(bytes)?),
            AlgorithmFamily::MlDsa(parameters) => {
                KeyPair::MlDsa(ml_dsa::SigningKey::from_pkcs8(parameters, bytes)?)
            }
            AlgorithmFamily::MlKem(parameters) => {
                KeyPair::MlKem(ml_kem::DecapsulationKey::from_pkcs8(parameters, bytes)?)
            }
        };
        Ok(Self::KeyPair { pkcs8: Secret::copy_from(bytes), pair: Box::new(pair) })
    }

    /// Parses the stored bytes of a version that needs `object`. `None` if they do not fit it.
    pub(crate) fn parse_for_store(
        spec: KeySpec,
        usage: KeyUsage,
        bytes: &[u8],
        object: StoreObject,
    ) -> Option<Self> {
        if spec == KeySpec::SymmetricDefault {
            let key = Key::from_slice(bytes).ok()?;
            return Some(Self::StoreHalf { key, secret: Box::new(object) });
        }
        let fits = spec.suits_key_store(usage)
            && pair_fingerprint(bytes) == object.fingerprint
            && VerifyingKeyRef::with_spki(spec, bytes, |_| ()).is_ok();
        fits.then(|| Self::StorePair { spki: bytes.to_vec(), pair: Box::new(object) })
    }

    /// Parses imported material and checks it like generated material. A private key may be in BER.
    pub(crate) fn import(
        spec: KeySpec,
        usage: KeyUsage,
        bytes: &Secret,
    ) -> Result<Self, MaterialError> {
        let found = bytes.len();
        let parsed = match algorithm_family(spec) {
            Some(AlgorithmFamily::Symmetric) if found != KEY_LEN => {
                return Err(MaterialError::Length { spec: spec.name(), expected: KEY_LEN, found });
            }
            Some(AlgorithmFamily::Mac(mac))
                if found < mac.key_len() || found > MAC_KEY_BYTES_MAX =>
            {
                let (min, max) = (mac.key_len(), MAC_KEY_BYTES_MAX);
                return Err(MaterialError::MacLength { spec: spec.name(), min, max, found });
            }
            Some(AlgorithmFamily::Symmetric | AlgorithmFamily::Mac(_)) => {
                Self::parse(spec, usage, bytes.expose())?
            }
            _ => Self::parse(spec, usage, ber::pkcs8_to_der(bytes.expose())?.expose())?,
        };
        match parsed {
            Self::KeyPair { pair, .. } => {
                pair.check()?;
                Ok(Self::KeyPair { pkcs8: pair.to_pkcs8(), pair })
            }
            symmetric => Ok(symmetric),
        }
    }

    /// The stored form.
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Self::Symmetric(key) | Self::StoreHalf { key, .. } => key.expose(),
            Self::StorePair { spki, .. } => spki,
            Self::Mac { bytes, .. } => bytes.expose(),
            Self::KeyPair { pkcs8, .. } => pkcs8.expose(),
        }
    }

    /// Copies the stored form.
    pub(crate) fn to_secret(&self) -> Secret {
        Secret::copy_from(self.bytes())
    }

    /// Derives the material's id with a one-way function. Equal material in two keys has two
    /// different ids.
    ///
    /// The public key identifies a pair, because a private key has many valid forms. For example,
    /// tools differ in the order of the RSA primes, and in the modulus of the private exponent.
    pub(crate) fn id(&self, key: KeyId) -> MaterialId {
        let spki = self.pair().map(KeyPair::spki);
        Self::id_of(spki.as_deref().unwrap_or(self.bytes()), key)
    }

    /// The id in a key that was migrated from format 1. There, the private key identifies a pair.
    pub(crate) fn format_1_id(&self, key: KeyId) -> MaterialId {
        Self::id_of(self.bytes(), key)
    }

    fn id_of(bytes: &[u8], key: KeyId) -> MaterialId {
        let hash = Secret::copy_from(&sha256(&[bytes]));
        let hashed = Key::from_secret(&hash).expect("a SHA-256 hash has a key's length");
        hmac_sha256(&hashed, &[b"conclave/kms/key-material-id/v1", key.bytes()])
    }

    /// `None` for a key of a store too, whose material must never encrypt or decrypt alone.
    pub(crate) fn symmetric(&self) -> Option<&Key> {
        match self {
            Self::Symmetric(key) => Some(key),
            _ => None,
        }
    }

    pub(crate) fn mac(&self) -> Option<&MacKey> {
        match self {
            Self::Mac { key, .. } => Some(key),
            _ => None,
        }
    }

    pub(crate) fn pair(&self) -> Option<&KeyPair> {
        match self {
            Self::KeyPair { pair, .. } => Some(pair),
            _ => None,
        }
    }

    /// The object that each use needs.
    pub(crate) fn object(&self) -> Option<&StoreObject> {
        match self {
            Self::StoreHalf { secret: object, .. } | Self::StorePair { pair: object, .. } => {
                Some(object)
            }
            Self::Symmetric(_) | Self::Mac { .. } | Self::KeyPair { .. } => None,
        }
    }
}

impl KeyPair {
    /// Runs the pairwise consistency test.
    fn check(&self) -> Result<(), KeyError> {
        match self {
            Self::RsaSign(key) => key.check_pair(),
            Self::RsaDecrypt(key) => key.check_pair(),
            Self::Ecdsa(key) => key.check_pair(),
            Self::Ecdh(key) => key.check_pair(),
            Self::Ed25519(key) => key.check_pair(),
            Self::MlDsa(key) => key.check_pair(),
            Self::MlKem(key) => key.check_pair(),
        }
    }

    /// Returns `None` unless the pair is for signing.
    pub(crate) fn public(&self) -> Option<VerifyingKeyRef<'_>> {
        match self {
            Self::RsaSign(key) => Some(VerifyingKeyRef::Rsa(key.public())),
            Self::Ecdsa(key) => Some(VerifyingKeyRef::Ecdsa(key.public())),
            Self::Ed25519(key) => Some(VerifyingKeyRef::Ed25519(key.verifying_key())),
            Self::MlDsa(key) => Some(VerifyingKeyRef::MlDsa(key.public())),
            Self::RsaDecrypt(_) | Self::Ecdh(_) | Self::MlKem(_) => None,
        }
    }

    fn to_pkcs8(&self) -> Secret {
        match self {
            Self::RsaSign(key) => key.to_pkcs8(),
            Self::RsaDecrypt(key) => key.to_pkcs8(),
            Self::Ecdsa(key) => key.to_pkcs8(),
            Self::Ecdh(key) => key.to_pkcs8(),
            Self::Ed25519(key) => key.to_pkcs8(),
            Self::MlDsa(key) => key.to_pkcs8(),
            Self::MlKem(key) => key.to_pkcs8(),
        }
    }

    /// The public key as DER-encoded SubjectPublicKeyInfo.
    pub(crate) fn spki(&self) -> Vec<u8> {
        match self {
            Self::RsaSign(key) => key.public().spki().to_vec(),
            Self::RsaDecrypt(key) => key.public().spki().to_vec(),
            Self::Ecdsa(key) => key.public().to_spki(),
            Self::Ecdh(key) => key.public().spki().to_vec(),
            Self::Ed25519(key) => key.verifying_key().to_spki(),
            Self::MlDsa(key) => key.public().to_spki(),
            Self::MlKem(key) => key.public().to_spki(),
        }
    }
}

impl VerifyingKeyRef<'_> {
    /// Parses a DER-encoded SubjectPublicKeyInfo for `spec` and passes the key to `use_key`.
    pub(crate) fn with_spki<T>(
        spec: KeySpec,
        spki: &[u8],
        use_key: impl FnOnce(VerifyingKeyRef<'_>) -> T,
    ) -> Result<T, KeyError> {
        let other = KeyError::OtherAlgorithm { expected: spec.name() };
        Ok(match algorithm_family(spec) {
            Some(AlgorithmFamily::Rsa(size)) => {
                let key = rsa::VerifyingKey::from_spki(spki)?;
                if key.size() != size {
                    return Err(other);
                }
                use_key(VerifyingKeyRef::Rsa(&key))
            }
            Some(AlgorithmFamily::Ec(curve)) => {
                use_key(VerifyingKeyRef::Ecdsa(&ecdsa::VerifyingKey::from_spki(curve, spki)?))
            }
            Some(AlgorithmFamily::Ed25519) => {
                use_key(VerifyingKeyRef::Ed25519(ed25519::VerifyingKey::from_spki(spki)?))
            }
            Some(AlgorithmFamily::MlDsa(parameters)) => {
                use_key(VerifyingKeyRef::MlDsa(&ml_dsa::VerifyingKey::from_spki(parameters, spki)?))
            }
            Some(
                AlgorithmFamily::Symmetric | AlgorithmFamily::Mac(_) | AlgorithmFamily::MlKem(_),
            )
            | None => {
                return Err(other);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_material_id_is_lower_case_hex() {
        let id: MaterialId = std::array::from_fn(|at| at as u8 * 8 + 1);
        assert_eq!(material_id_text(&id), hex::encode(id));
    }
}
