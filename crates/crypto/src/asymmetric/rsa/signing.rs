//! RSA signatures: PSS and PKCS #1 v1.5.

use std::fmt;
use std::sync::OnceLock;

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der, PublicKeyX509Der};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::PublicEncryptingKey;
use aws_lc_rs::signature::{
    KeyPair, ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
    RSA_PKCS1_2048_8192_SHA512, RSA_PKCS1_SHA256, RSA_PKCS1_SHA384, RSA_PKCS1_SHA512,
    RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RSA_PSS_SHA256,
    RSA_PSS_SHA384, RSA_PSS_SHA512, RsaKeyPair, RsaParameters, RsaSignatureEncoding,
};

use super::{Size, check_private, public_size};
use crate::digest::Hash;
use crate::keys::{GenerateError, KeyError, PAIRWISE_TEST_MESSAGE};
use crate::secret::Secret;
use crate::signature::{SignError, SigningInput, VerifyError, import_digest};

/// The padding of an RSA signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Padding {
    /// RSASSA-PSS: MGF1 with the same hash function, a salt as long as the digest.
    Pss,
    /// RSASSA-PKCS1-v1_5.
    Pkcs1v15,
}

/// An RSA signature scheme.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Scheme {
    /// The padding.
    pub padding: Padding,
    /// The hash function.
    pub hash: Hash,
}

impl Scheme {
    /// All supported schemes. Every key works with every scheme; a key does not record the intended
    /// scheme.
    pub const ALL: [Self; 6] = [
        Self { padding: Padding::Pss, hash: Hash::Sha256 },
        Self { padding: Padding::Pss, hash: Hash::Sha384 },
        Self { padding: Padding::Pss, hash: Hash::Sha512 },
        Self { padding: Padding::Pkcs1v15, hash: Hash::Sha256 },
        Self { padding: Padding::Pkcs1v15, hash: Hash::Sha384 },
        Self { padding: Padding::Pkcs1v15, hash: Hash::Sha512 },
    ];

    /// The index of the scheme in [`Self::ALL`].
    fn index(self) -> usize {
        let hash_index = match self.hash {
            Hash::Sha256 => 0,
            Hash::Sha384 => 1,
            Hash::Sha512 => 2,
        };
        match self.padding {
            Padding::Pss => hash_index,
            Padding::Pkcs1v15 => 3 + hash_index,
        }
    }

    fn encoding(self) -> &'static RsaSignatureEncoding {
        match (self.padding, self.hash) {
            (Padding::Pss, Hash::Sha256) => &RSA_PSS_SHA256,
            (Padding::Pss, Hash::Sha384) => &RSA_PSS_SHA384,
            (Padding::Pss, Hash::Sha512) => &RSA_PSS_SHA512,
            (Padding::Pkcs1v15, Hash::Sha256) => &RSA_PKCS1_SHA256,
            (Padding::Pkcs1v15, Hash::Sha384) => &RSA_PKCS1_SHA384,
            (Padding::Pkcs1v15, Hash::Sha512) => &RSA_PKCS1_SHA512,
        }
    }

    fn parameters(self) -> &'static RsaParameters {
        match (self.padding, self.hash) {
            (Padding::Pss, Hash::Sha256) => &RSA_PSS_2048_8192_SHA256,
            (Padding::Pss, Hash::Sha384) => &RSA_PSS_2048_8192_SHA384,
            (Padding::Pss, Hash::Sha512) => &RSA_PSS_2048_8192_SHA512,
            (Padding::Pkcs1v15, Hash::Sha256) => &RSA_PKCS1_2048_8192_SHA256,
            (Padding::Pkcs1v15, Hash::Sha384) => &RSA_PKCS1_2048_8192_SHA384,
            (Padding::Pkcs1v15, Hash::Sha512) => &RSA_PKCS1_2048_8192_SHA512,
        }
    }
}

/// An RSA private key for signing, a slow operation. The key material is held and wiped by aws-lc.
pub struct SigningKey {
    size: Size,
    pair: RsaKeyPair,
    public: VerifyingKey,
}

impl SigningKey {
    /// Generates and tests a key pair, which can take many seconds of CPU time.
    ///
    /// # Errors
    /// [`GenerateError`] if the pairwise consistency test fails.
    pub fn generate(size: Size) -> Result<Self, GenerateError> {
        let failed = GenerateError { algorithm: size.name() };
        let pair = RsaKeyPair::generate(size.key_size()).map_err(|_| failed)?;
        let key = Self::from_pair(size, pair).map_err(|_| failed)?;
        key.check_pair().map_err(|_| failed)?;
        Ok(key)
    }

    /// Parses a PKCS#8 in DER. The key must have two primes, the given size, an odd public exponent
    /// of at least 65537, and consistent components.
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable.
    pub fn from_pkcs8(size: Size, pkcs8: &[u8]) -> Result<Self, KeyError> {
        check_private(size, pkcs8)?;
        let pair = RsaKeyPair::from_pkcs8(pkcs8);
        Self::from_pair(size, pair.map_err(|_| KeyError::Inconsistent)?)
    }

    fn from_pair(size: Size, pair: RsaKeyPair) -> Result<Self, KeyError> {
        let spki: PublicKeyX509Der<'_> =
            pair.public_key().as_der().map_err(|_| KeyError::Inconsistent)?;
        let public = VerifyingKey::from_spki(spki.as_ref())?;
        Ok(Self { size, pair, public })
    }

    /// Encodes the key as PKCS#8 (version 1) DER.
    ///
    /// # Panics
    /// If memory runs out.
    pub fn to_pkcs8(&self) -> Secret {
        let der: Pkcs8V1Der<'_> = self.pair.as_der().expect("a valid key can be encoded");
        Secret::copy_from(der.as_ref())
    }

    /// Signs a message or digest. PSS uses a random salt; PKCS #1 v1.5 is deterministic.
    ///
    /// # Errors
    /// [`SignError::Digest`] if a digest has the wrong length for the scheme's hash function.
    pub fn sign(&self, scheme: Scheme, input: SigningInput<'_>) -> Result<Vec<u8>, SignError> {
        let mut signature = vec![0; self.size.modulus_len()];
        let (encoding, out) = (scheme.encoding(), &mut signature[..]);
        let signed = match input {
            SigningInput::Message(message) => {
                self.pair.sign(encoding, &SystemRandom::new(), message, out)
            }
            SigningInput::Digest(bytes) => {
                self.pair.sign_digest(encoding, &import_digest(scheme.hash, bytes)?, out)
            }
        };
        signed.map_err(|_| SignError::Failed)?;
        Ok(signature)
    }

    /// The matching public key.
    pub fn public(&self) -> &VerifyingKey {
        &self.public
    }

    /// Runs the pairwise consistency test. `generate` does so already; call it after an import too.
    ///
    /// # Errors
    /// [`KeyError::Inconsistent`] if a test signature does not verify.
    pub fn check_pair(&self) -> Result<(), KeyError> {
        let (scheme, input) = (Scheme::ALL[0], SigningInput::Message(PAIRWISE_TEST_MESSAGE));
        let signature = self.sign(scheme, input).map_err(|_| KeyError::Inconsistent)?;
        self.public.verify(scheme, input, &signature).map_err(|_| KeyError::Inconsistent)
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("rsa::SigningKey").field("size", &self.size).finish_non_exhaustive()
    }
}

/// An RSA public key for verification. Reuse the key, because aws-lc precomputes values for the
/// modulus.
pub struct VerifyingKey {
    size: Size,
    spki: Vec<u8>,
    /// The parsed key per scheme, created on first use. aws-lc-rs binds a parsed key to a single
    /// scheme.
    parsed: [OnceLock<Option<ParsedPublicKey>>; Scheme::ALL.len()],
}

impl VerifyingKey {
    /// Parses a SubjectPublicKeyInfo in DER, with a modulus of any supported size.
    ///
    /// # Errors
    /// [`KeyError`] if the key is malformed or unsuitable.
    pub fn from_spki(spki: &[u8]) -> Result<Self, KeyError> {
        let size = public_size(spki)?;
        PublicEncryptingKey::from_der(spki).map_err(|_| KeyError::Inconsistent)?;
        Ok(Self { size, spki: spki.to_vec(), parsed: Default::default() })
    }

    /// The key as SubjectPublicKeyInfo DER.
    pub fn spki(&self) -> &[u8] {
        &self.spki
    }

    /// The modulus and the public exponent, big-endian and without leading zeros.
    pub fn modulus_and_exponent(&self) -> (&[u8], &[u8]) {
        super::public_parts(&self.spki).expect("`from_spki` has read both numbers")
    }

    /// The size of the modulus.
    pub fn size(&self) -> Size {
        self.size
    }

    /// Verifies `signature` over a message or digest.
    ///
    /// # Errors
    /// [`VerifyError::Digest`] if a digest has the wrong length for the scheme's hash function;
    /// [`VerifyError::BadSignature`] if the signature does not match the key and the input.
    pub fn verify(
        &self,
        scheme: Scheme,
        input: SigningInput<'_>,
        signature: &[u8],
    ) -> Result<(), VerifyError> {
        let parse = || ParsedPublicKey::new(scheme.parameters(), &self.spki).ok();
        let key = self.parsed[scheme.index()].get_or_init(parse).as_ref();
        let key = key.ok_or(VerifyError::BadSignature)?;
        let verified = match input {
            SigningInput::Message(message) => key.verify_sig(message, signature),
            SigningInput::Digest(bytes) => {
                key.verify_digest_sig(&import_digest(scheme.hash, bytes)?, signature)
            }
        };
        verified.map_err(|_| VerifyError::BadSignature)
    }
}

impl fmt::Debug for VerifyingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("rsa::VerifyingKey").field("size", &self.size).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::Scheme;

    #[test]
    fn indexes_match_the_list_of_schemes() {
        for (index, scheme) in Scheme::ALL.into_iter().enumerate() {
            assert_eq!(scheme.index(), index);
        }
    }
}
