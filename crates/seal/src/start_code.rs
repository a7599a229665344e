//! The start code of a node: how a person recognizes one process of one machine.
//!
//! A node makes a *start key* (X25519) in memory at each start. The start code is a hash of the public half, of the
//! enrolment key and of a secret salt, and only the machine itself shows the code. So data that is encrypted to a start
//! key with the right code reaches that process only, even if an attacker has the TLS key and the disk of the node.
//!
//! The code is never sent in the clear. The node shows everybody the salt, encrypted with the code, so who knows the code
//! can check the keys of the node, and nobody learns the code from the keys.

use std::fmt;
use std::str::FromStr;

use conclave_crypto::entropy::Entropy;
use conclave_crypto::hpke::{self, HpkeError, HpkePrivateKey, HpkePublicKey};
use conclave_crypto::{Key, Secret, aead};
use conclave_pki::domain::NotProven;
use conclave_proto::seal::{RootKey, SignedRootKey};
use prost::Message;
use zeroize::{Zeroize, Zeroizing};

use crate::identity_key::IdentityKey;
use crate::ids::{DomainId, EpochNumber, RaftId};
use crate::labels;

/// What others encrypt to one process of a node with, and the code that shows people which process this is.
#[derive(Debug)]
pub struct StartKeys {
    /// What is encrypted to the start key reaches this process and no other.
    pub key: HpkePrivateKey,
    /// The start code.
    pub code: StartCode,
    /// With this, who knows the start code can check the keys of this process.
    pub encrypted_salt: Vec<u8>,
    /// Whether the keys derive from a join token. Others may have the token, so people must not see this start code.
    pub is_of_token: bool,
}

impl StartKeys {
    /// New keys for a node with that enrolment key.
    pub fn generate(enrolment: &HpkePublicKey, entropy: &mut dyn Entropy) -> Self {
        let key = HpkePrivateKey::generate(entropy);
        let (code, encrypted_salt) = StartCode::generate((&key.public(), enrolment), entropy);
        Self { key, code, encrypted_salt, is_of_token: false }
    }
}

/// Characters of a start code; each stands for 5 bits.
const LEN: usize = 25;
/// Characters between two hyphens.
const GROUP: usize = 5;
/// Base32 (RFC 4648, section 6).
const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/// 125 bits of a hash, written as `K7QF2-MZD4A-…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartCode(String);

impl StartCode {
    /// Makes the code of a process with these public keys, and the encrypted salt, which is public.
    pub fn generate(
        keys: (&HpkePublicKey, &HpkePublicKey),
        entropy: &mut dyn Entropy,
    ) -> (Self, Vec<u8>) {
        let salt = Key::generate(entropy);
        let code = Self::of(keys, salt.expose());
        let encrypted = aead::seal(&code.salt_key(), entropy, labels::SALT_AAD, salt.expose());
        (code, encrypted)
    }

    /// Whether this is the code of the process with that start key, enrolment key and encrypted salt.
    pub fn is_of(&self, keys: (&HpkePublicKey, &HpkePublicKey), encrypted_salt: &[u8]) -> bool {
        aead::open(&self.salt_key(), labels::SALT_AAD, encrypted_salt)
            .is_ok_and(|salt| Self::of(keys, salt.expose()).ct_eq(self))
    }

    fn salt_key(&self) -> Key {
        labels::start_code_key(&self.0)
    }

    fn of((start_key, enrolment_key): (&HpkePublicKey, &HpkePublicKey), salt: &[u8]) -> Self {
        let keys = [start_key, enrolment_key].map(HpkePublicKey::as_bytes);
        let digest = labels::start_code_digest(keys, salt);
        let character = |at: usize| {
            let (byte, shift) = (at * 5 / 8, at * 5 % 8);
            let bits = u16::from_be_bytes([digest[byte], digest[byte + 1]]);
            char::from(ALPHABET[usize::from(bits >> (11 - shift) & 31)])
        };
        Self((0..LEN).map(character).collect())
    }

    /// Compares two codes in constant time.
    pub fn ct_eq(&self, other: &Self) -> bool {
        Secret::copy_from(self.0.as_bytes()).ct_eq(other.0.as_bytes())
    }
}

impl fmt::Display for StartCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, character) in self.0.chars().enumerate() {
            if number > 0 && number % GROUP == 0 {
                f.write_str("-")?;
            }
            write!(f, "{character}")?;
        }
        Ok(())
    }
}

impl FromStr for StartCode {
    type Err = StartCodeError;

    /// Reads a code with or without hyphens, in upper or lower case.
    fn from_str(text: &str) -> Result<Self, StartCodeError> {
        let code: String =
            text.trim().chars().filter(|it| *it != '-').map(|it| it.to_ascii_uppercase()).collect();
        let is_code = code.len() == LEN && code.bytes().all(|byte| ALPHABET.contains(&byte));
        if is_code { Ok(Self(code)) } else { Err(StartCodeError) }
    }
}

/// The text is no start code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a start code has {LEN} letters and digits, such as K7QF2-MZD4A-…; read the code in /run/conclave/start-code or the configured start_code_file"
)]
pub struct StartCodeError;

/// How a node gets into a domain. A root key for one way is worth nothing for the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// As a founder.
    Founding = 1,
    /// As a new node of a domain that exists.
    Admission = 2,
}

/// Encrypts the root key of `epoch` to the process with that key and start code, which becomes a node of `domain` with the
/// Raft id `to`. Compare the start code first.
///
/// # Errors
/// [`HpkeError::WeakPublicKey`] if the key is none that a node makes.
pub fn encrypt_root_key(
    (epoch, root): (EpochNumber, &Key),
    (domain, to, way): (DomainId, RaftId, Way),
    (process_key, start_code): (&HpkePublicKey, &str),
    identity: &IdentityKey,
    entropy: &mut dyn Entropy,
) -> Result<Vec<u8>, HpkeError> {
    let (key, start_code) = (root.expose().to_vec(), start_code.to_owned());
    let mut message = RootKey { epoch: epoch.0, key, start_code };
    let plaintext = Zeroizing::new(message.encode_to_vec());
    message.key.zeroize();
    let info = labels::root_key_info(domain, to, way);
    let encrypted = hpke::hpke_seal(process_key, &info, &[], &plaintext, entropy)?;
    let proof = identity.sign(&[&info[..], &encrypted].concat());
    Ok(SignedRootKey { encrypted, proof }.encode_to_vec())
}

/// Reads a root key that was encrypted to this process, and its share epoch. `known`: any id of the domain.
///
/// # Errors
/// [`RootKeyError`].
pub fn decrypt_root_key(
    signed: &[u8],
    (domain, to, way): (DomainId, RaftId, Way),
    (process_key, start_code): (&HpkePrivateKey, &StartCode),
    known: DomainId,
) -> Result<(EpochNumber, Key), RootKeyError> {
    let refused = RootKeyError::Hpke(HpkeError::NotAuthentic);
    let signed = SignedRootKey::decode(signed).map_err(|_| refused)?;
    let info = labels::root_key_info(domain, to, way);
    known.check(&signed.proof, &[&info[..], &signed.encrypted].concat())?;
    let plaintext = hpke::hpke_open(process_key, &info, &[], &signed.encrypted)?;
    let mut message = RootKey::decode(plaintext.expose()).map_err(|_| refused)?;
    let root = Key::from_slice(&message.key);
    message.key.zeroize();
    let knows_code = message.start_code.parse().is_ok_and(|code| start_code.ct_eq(&code));
    match root {
        Ok(root) if knows_code => Ok((EpochNumber(message.epoch), root)),
        _ => Err(refused),
    }
}

/// Why a root key does not open this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RootKeyError {
    /// The sender is no open node of the domain.
    #[error(transparent)]
    Domain(#[from] NotProven),
    /// The root key was encrypted to another process, for another domain or Raft id, changed, or sent by somebody who does not
    /// know the start code.
    #[error(transparent)]
    Hpke(#[from] HpkeError),
}

/// The method of an encrypted request. An attacker cannot pass the request to another method, and return that answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of gRPC methods")]
pub enum Method {
    Describe = 1,
    PrepareInit = 2,
    PrepareOperatorShares = 3,
    CommitOperatorShares = 4,
    Unseal = 5,
    Recover = 6,
}

/// Separates the operator shares in a request for [`Method::Unseal`] or [`Method::Recover`].
pub const SHARE_SEPARATOR: &str = "\0";

/// What the answer to an encrypted request is encrypted with.
#[derive(Debug)]
pub struct ReplyKey(Key);

/// Encrypts a request to the process with that start key. Only this process can answer.
///
/// # Errors
/// [`HpkeError::WeakPublicKey`] if the start key is none that a node makes.
pub fn encrypt_request(
    method: Method,
    request: &[u8],
    start_key: &HpkePublicKey,
    entropy: &mut dyn Entropy,
) -> Result<(Vec<u8>, ReplyKey), HpkeError> {
    let key = Key::generate(entropy);
    let plaintext = Zeroizing::new([key.expose(), request].concat());
    let encrypted =
        hpke::hpke_seal(start_key, labels::REQUEST_INFO, &[method as u8], &plaintext, entropy)?;
    Ok((encrypted, ReplyKey(key)))
}

/// The request that was encrypted to this process.
///
/// # Errors
/// [`HpkeError`] if the request was encrypted to another process or for another method, or changed.
pub fn decrypt_request(
    method: Method,
    encrypted: &[u8],
    start_key: &HpkePrivateKey,
) -> Result<(Secret, ReplyKey), HpkeError> {
    let plaintext = hpke::hpke_open(start_key, labels::REQUEST_INFO, &[method as u8], encrypted)?;
    let (key, request) =
        plaintext.expose().split_first_chunk::<32>().ok_or(HpkeError::NotAuthentic)?;
    let key = Key::from_slice(key).map_err(|_| HpkeError::NotAuthentic)?;
    Ok((Secret::copy_from(request), ReplyKey(key)))
}

impl ReplyKey {
    /// Encrypts the answer.
    pub fn encrypt(&self, answer: &[u8], entropy: &mut dyn Entropy) -> Vec<u8> {
        aead::seal(&self.0, entropy, labels::REQUEST_INFO, answer)
    }

    /// Decrypts the answer.
    ///
    /// # Errors
    /// [`HpkeError::NotAuthentic`] if somebody else answered.
    pub fn decrypt(&self, answer: &[u8]) -> Result<Secret, HpkeError> {
        aead::open(&self.0, labels::REQUEST_INFO, answer).map_err(|_| HpkeError::NotAuthentic)
    }
}

#[cfg(test)]
mod tests {
    use conclave_crypto::SystemEntropy;

    use super::*;

    #[test]
    fn a_request_is_good_for_one_method() {
        let key = HpkePrivateKey::generate(&mut SystemEntropy);
        let (request, _) =
            encrypt_request(Method::Recover, b"share", &key.public(), &mut SystemEntropy).unwrap();
        assert!(decrypt_request(Method::Unseal, &request, &key).is_err());
        assert!(decrypt_request(Method::Recover, &request, &key).is_ok());
    }
}
