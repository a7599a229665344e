//! The mechanisms of `C_Sign`, and the forms of their inputs and outputs.

#![expect(clippy::disallowed_methods, reason = "converts a token's ECDSA signature to DER")]

use conclave_crypto::ecdsa_signature::raw_to_der;
use conclave_crypto::rsa::{Padding, Scheme};
use conclave_crypto::{Hash, Secret};
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::eddsa::{EddsaParams, EddsaSignatureScheme};
use cryptoki::mechanism::rsa::{PkcsMgfType, PkcsPssParams};
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::ObjectHandle;
use cryptoki::session::Session;
use cryptoki::types::Ulong;

use super::error::StoreError;

const MAC_LEN: usize = 32;
/// The two numbers of a signature on P-521.
const ECDSA_LEN_MAX: usize = 132;

/// One use of an object, with its input.
#[derive(Clone, Copy, Debug)]
pub enum Operation<'a> {
    /// The HMAC-SHA256 of a message, by a secret.
    Mac(&'a [u8]),
    /// The signature of a digest of the scheme's hash.
    Rsa(Scheme, &'a [u8]),
    /// The signature of a digest, in DER.
    Ecdsa(&'a [u8]),
    /// The signature of a message.
    Ed25519(&'a [u8]),
}

pub(super) enum SignError {
    /// The object is gone, or the login has ended.
    StaleHandle,
    Other(StoreError),
}

impl From<SignError> for StoreError {
    fn from(error: SignError) -> Self {
        match error {
            SignError::StaleHandle => {
                Self::unusable("the token does not accept the object's handle")
            }
            SignError::Other(error) => error,
        }
    }
}

pub(super) fn sign(
    session: &Session,
    key: ObjectHandle,
    operation: Operation<'_>,
) -> Result<Secret, SignError> {
    let signed = match operation {
        Operation::Mac(message) => session.sign(&Mechanism::Sha256Hmac, key, message),
        Operation::Rsa(Scheme { padding: Padding::Pkcs1v15, hash }, digest) => {
            session.sign(&Mechanism::RsaPkcs, key, &digest_info(hash, digest))
        }
        Operation::Rsa(Scheme { padding: Padding::Pss, hash }, digest) => {
            session.sign(&Mechanism::RsaPkcsPss(pss_parameters(hash)), key, digest)
        }
        Operation::Ecdsa(digest) => session.sign(&Mechanism::Ecdsa, key, digest),
        Operation::Ed25519(message) => {
            let pure = EddsaParams::new(EddsaSignatureScheme::Pure);
            session.sign(&Mechanism::Eddsa(pure), key, message)
        }
    };
    let output = Secret::from_vec(signed.map_err(|error| classify(error, operation))?);
    let len = output.len();
    let checked = match operation {
        Operation::Mac(_) => (len == MAC_LEN).then_some(output),
        Operation::Ecdsa(_) if len > ECDSA_LEN_MAX => None,
        Operation::Ecdsa(_) => raw_to_der(output.expose(), len / 2).map(Secret::from_vec),
        Operation::Rsa(..) | Operation::Ed25519(_) => Some(output),
    };
    let wrong = || StoreError::Unusable(format!("the token's answer has a wrong length: {len}"));
    checked.ok_or_else(|| SignError::Other(wrong()))
}

fn classify(error: Error, operation: Operation<'_>) -> SignError {
    // Tokens refuse an unsupported hash or length with vague codes too. The caller chooses these
    // for a pair, and must not be able to end the login of all other keys.
    let may_be_the_input = !matches!(operation, Operation::Mac(_))
        && matches!(
            error,
            Error::Pkcs11(
                RvError::DataInvalid
                    | RvError::DataLenRange
                    | RvError::FunctionFailed
                    | RvError::GeneralError,
                _
            )
        );
    match error {
        Error::Pkcs11(RvError::KeyHandleInvalid | RvError::ObjectHandleInvalid, _) => {
            SignError::StaleHandle
        }
        error => SignError::Other(match error.into() {
            StoreError::Failed(text) if may_be_the_input => StoreError::Unusable(text),
            other => other,
        }),
    }
}

/// The DigestInfo of RFC 8017, section 9.2.
fn digest_info(hash: Hash, digest: &[u8]) -> Vec<u8> {
    let prefix = match hash {
        Hash::Sha256 => {
            b"\x30\x31\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x01\x05\0\x04\x20"
        }
        Hash::Sha384 => {
            b"\x30\x41\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x02\x05\0\x04\x30"
        }
        Hash::Sha512 => {
            b"\x30\x51\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x03\x05\0\x04\x40"
        }
    };
    [prefix, digest].concat()
}

fn pss_parameters(hash: Hash) -> PkcsPssParams {
    let (hash_alg, mgf, salt_len) = match hash {
        Hash::Sha256 => (MechanismType::SHA256, PkcsMgfType::MGF1_SHA256, 32),
        Hash::Sha384 => (MechanismType::SHA384, PkcsMgfType::MGF1_SHA384, 48),
        Hash::Sha512 => (MechanismType::SHA512, PkcsMgfType::MGF1_SHA512, 64),
    };
    PkcsPssParams { hash_alg, mgf, s_len: Ulong::new(salt_len) }
}
