//! The start code, which lets a person authenticate a specific process on a specific machine.
//!
//! Before sending operator shares or a root key to a node, an operator reads the code on the node's
//! machine and gives the code to the CLI.
//!
//! A node generates a *start key* (X25519) in memory at every start. The node also has an
//! *enrolment key* (X25519) on disk, to which new root keys are encrypted. The start code is a hash
//! of both public keys and a secret salt, and only the machine itself shows the code. So data
//! encrypted to a start key with the right code reaches only that process, even if an attacker has
//! the node's TLS key and disk.
//!
//! The code is never sent in the clear. The node publishes the salt, encrypted with the code. A
//! person with the code can then verify the node's keys, but the keys do not reveal the code.
//!
//! The module also encrypts the messages to a verified process: the root key for a joining node
//! (`encrypt_root_key`), and the operators' requests (`encrypt_request`).

#![expect(clippy::disallowed_methods, reason = "encrypts root and reply keys to a process")]

use std::fmt;
use std::str::FromStr;

use conclave_crypto::entropy::Entropy;
use conclave_crypto::hpke::{self, HpkeError, HpkePrivateKey, HpkePublicKey};
use conclave_crypto::{Key, Secret, aead};
use conclave_pki::domain::ProofError;
use conclave_proto::seal::{RootKey, SignedRootKey};
use prost::Message;
use zeroize::{Zeroize, Zeroizing};

use crate::identity_key::IdentityKey;
use crate::ids::{DomainId, EpochNumber, RaftId};
use crate::labels;

/// The start key and the start code of a process.
#[derive(Debug)]
pub struct StartKeys {
    /// The private start key. Only this process can decrypt data encrypted to the key.
    pub key: HpkePrivateKey,
    /// The start code.
    pub code: StartCode,
    /// The public value that, with the start code, verifies the keys of the process.
    pub encrypted_salt: Vec<u8>,
    /// Whether the keys derive from a join token, a file that lets a node join unattended. The
    /// token may have been copied, so the start code must not be shown to people.
    pub is_from_join_token: bool,
}

impl StartKeys {
    /// Generates start keys for the node with the enrolment key `enrolment`.
    pub fn generate(enrolment: &HpkePublicKey, entropy: &mut dyn Entropy) -> Self {
        let key = HpkePrivateKey::generate(entropy);
        let (code, encrypted_salt) = StartCode::generate((&key.public(), enrolment), entropy);
        Self { key, code, encrypted_salt, is_from_join_token: false }
    }
}

/// The number of characters in a start code, at 5 bits per character.
const LEN: usize = 25;
/// Characters between two hyphens.
const GROUP: usize = 5;
/// Base32 (RFC 4648, section 6).
const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/// 125 bits of a hash, written as `K7QF2-MZD4A-…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartCode(String);

impl StartCode {
    /// Generates the code for a start key and an enrolment key. Also returns the encrypted salt,
    /// which is public.
    pub fn generate(
        keys: (&HpkePublicKey, &HpkePublicKey),
        entropy: &mut dyn Entropy,
    ) -> (Self, Vec<u8>) {
        let salt = Key::generate(entropy);
        let code = Self::compute(keys, salt.expose());
        let encrypted =
            aead::encrypt_secret(&code.salt_key(), entropy, labels::SALT_AAD, salt.as_secret());
        (code, encrypted)
    }

    /// Whether the code belongs to the given start key, enrolment key and encrypted salt.
    pub fn matches_keys(
        &self,
        keys: (&HpkePublicKey, &HpkePublicKey),
        encrypted_salt: &[u8],
    ) -> bool {
        aead::decrypt(&self.salt_key(), labels::SALT_AAD, encrypted_salt)
            .is_ok_and(|salt| Self::compute(keys, salt.expose()).ct_eq(self))
    }

    fn salt_key(&self) -> Key {
        labels::start_code_key(&self.0)
    }

    fn compute((start_key, enrolment_key): (&HpkePublicKey, &HpkePublicKey), salt: &[u8]) -> Self {
        let keys = [start_key, enrolment_key].map(HpkePublicKey::as_bytes);
        let digest = labels::start_code_digest(keys, salt);
        // Character `at` encodes the 5 bits from bit `5 * at`, which may span two bytes.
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

    /// Reads a code with or without hyphens and spaces, in upper or lower case.
    fn from_str(text: &str) -> Result<Self, StartCodeError> {
        let characters = text.chars().filter(|it| *it != '-' && !it.is_whitespace());
        let code: String = characters.map(|it| it.to_ascii_uppercase()).collect();
        let is_code = code.len() == LEN && code.bytes().all(|byte| ALPHABET.contains(&byte));
        if is_code { Ok(Self(code)) } else { Err(StartCodeError) }
    }
}

/// The text is not a start code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a start code has {LEN} letters and digits, such as K7QF2-MZD4A-…; read the code in /run/conclave/start-code or the configured start_code_file"
)]
pub struct StartCodeError;

/// The way a node enters a domain. An encrypted root key is bound to the kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinKind {
    /// The node is an initial member of a new domain.
    Init = 1,
    /// The node joins an existing domain.
    Admission = 2,
}

/// Encrypts the root key of `epoch` to a process that joins `domain` with the Raft id `to`. Verify
/// `process_key` against the start code first.
///
/// # Errors
/// [`HpkeError::WeakPublicKey`] if the key is weak. Honest nodes never generate weak keys.
pub fn encrypt_root_key(
    (epoch, root): (EpochNumber, &Key),
    (domain, to, kind): (DomainId, RaftId, JoinKind),
    (process_key, start_code): (&HpkePublicKey, &str),
    identity: &IdentityKey,
    entropy: &mut dyn Entropy,
) -> Result<Vec<u8>, HpkeError> {
    let (key, start_code) = (root.expose().to_vec(), start_code.to_owned());
    let mut message = RootKey { epoch: epoch.0, key, start_code };
    let plaintext = Zeroizing::new(message.encode_to_vec());
    message.key.zeroize();
    let info = labels::root_key_info(domain, to, kind as u8);
    let encrypted = hpke::hpke_seal(process_key, &info, &[], &plaintext, entropy)?;
    let proof = identity.sign(&[&info[..], &encrypted].concat());
    Ok(SignedRootKey { encrypted, proof }.encode_to_vec())
}

/// Verifies and decrypts the output of [`encrypt_root_key`]. `known` is a trusted domain id: the
/// hash of an identity key of the domain. The sender must have signed with that key or a successor.
///
/// # Errors
/// [`RootKeyError`].
pub fn decrypt_root_key(
    signed: &[u8],
    (domain, to, kind): (DomainId, RaftId, JoinKind),
    (process_key, start_code): (&HpkePrivateKey, &StartCode),
    known: DomainId,
) -> Result<(EpochNumber, Key), RootKeyError> {
    let refused = RootKeyError::Hpke(HpkeError::NotAuthentic);
    let signed = SignedRootKey::decode(signed).map_err(|_| refused)?;
    let info = labels::root_key_info(domain, to, kind as u8);
    known.verify_proof(&signed.proof, &[&info[..], &signed.encrypted].concat())?;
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

/// An encrypted root key was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RootKeyError {
    /// The sender is not an open node of the domain.
    #[error(transparent)]
    Domain(#[from] ProofError),
    /// The message was altered or is for a different process, domain or Raft id, or the sender does
    /// not know the start code.
    #[error(transparent)]
    Hpke(#[from] HpkeError),
}

/// The method that an encrypted request is bound to. An attacker cannot redirect the request to a
/// different method and return the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of gRPC methods")]
pub enum Method {
    Describe = 1,
    PrepareInit = 2,
    PrepareOperatorShares = 3,
    CommitOperatorShares = 4,
    Unseal = 5,
    Recover = 6,
    CommitInit = 7,
}

/// Separates the operator shares in a request for [`Method::Unseal`] or [`Method::Recover`].
pub const SHARE_SEPARATOR: &str = "\0";

/// The key that encrypts the response to an encrypted request.
#[derive(Debug)]
pub struct ReplyKey(Key);

/// Encrypts a request to the process with `start_key`. Only that process can respond.
///
/// # Errors
/// [`HpkeError::WeakPublicKey`] if the key is weak. Honest nodes never generate weak keys.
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

/// Decrypts a request to this process.
///
/// # Errors
/// [`HpkeError`] if the request was altered, or is for a different process or method.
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
    /// Encrypts the response.
    pub fn encrypt(&self, response: &[u8], entropy: &mut dyn Entropy) -> Vec<u8> {
        aead::encrypt(&self.0, entropy, labels::REQUEST_INFO, response)
    }

    /// Decrypts the response.
    ///
    /// # Errors
    /// [`HpkeError::NotAuthentic`] if the response is not from the addressed process.
    pub fn decrypt(&self, response: &[u8]) -> Result<Secret, HpkeError> {
        aead::decrypt(&self.0, labels::REQUEST_INFO, response).map_err(|_| HpkeError::NotAuthentic)
    }

    /// Appends an authentication tag to the message of the error `name`. Operators act on error
    /// messages, and an attacker with the node's TLS key can send any error.
    pub fn tag_error(&self, name: &str, message: &str, entropy: &mut dyn Entropy) -> String {
        let tag = aead::encrypt(&self.0, entropy, &labels::error_aad(name, message), &[]);
        format!("{message} {}", hex::encode(tag))
    }

    /// Returns the message without its tag, if the addressed process has sent the error.
    pub fn verify_error(&self, name: &str, tagged: &str) -> Option<String> {
        let (message, tag) = tagged.rsplit_once(' ')?;
        aead::decrypt(&self.0, &labels::error_aad(name, message), &hex::decode(tag).ok()?).ok()?;
        Some(message.to_owned())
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

    #[test]
    fn a_tag_is_good_for_one_error_of_one_request() {
        let [key, other] = [(); 2].map(|()| ReplyKey(Key::generate(&mut SystemEntropy)));
        let tagged = key.tag_error("Name", "share 2 is wrong", &mut SystemEntropy);
        assert_eq!(key.verify_error("Name", &tagged).unwrap(), "share 2 is wrong");
        assert_eq!(key.verify_error("Other", &tagged), None);
        assert_eq!(key.verify_error("Name", &tagged.replacen('2', "3", 1)), None);
        assert_eq!(other.verify_error("Name", &tagged), None);
    }
}
