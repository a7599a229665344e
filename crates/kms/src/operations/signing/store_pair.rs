//! Signing with a pair in a key store. The node hashes the message, the device signs, and the node
//! verifies the signature before anybody sees it, because a faulty one can reveal the private key.

use conclave_crypto::{Hash, SigningInput};

use super::signature::{SignatureInput, rsa_scheme};
use crate::engine::txn_builder::Device;
use crate::model::key_store::{SignMechanism, StoreObject};
use crate::model::material::VerifyingKeyRef;
use crate::operations::prelude::*;

/// A signature of `pair` that its public key `spki` accepts.
pub(super) fn sign_with_store(
    device: &Device<'_>,
    spec: KeySpec,
    spki: &[u8],
    pair: &StoreObject,
    input: SignatureInput<'_>,
) -> Result<Vec<u8>, Abort> {
    if !input.algorithm.suits_key_store() {
        let rule = "a key pair in a key store signs with ED25519_SHA_512, and not with Ed25519ph";
        return Err(KeyStoreRefusal::Unsupported(rule).into());
    }
    let signed = VerifyingKeyRef::with_spki(spec, spki, |public| {
        let (mechanism, bytes) = match public {
            VerifyingKeyRef::Rsa(_) => {
                let scheme = rsa_scheme(input.algorithm);
                (SignMechanism::Rsa(scheme), digest_of(input, scheme.hash)?)
            }
            VerifyingKeyRef::Ecdsa(key) => {
                (SignMechanism::Ecdsa, digest_of(input, key.curve().hash())?)
            }
            VerifyingKeyRef::Ed25519(_) => (SignMechanism::Ed25519, input.bytes().to_vec()),
            VerifyingKeyRef::MlDsa(_) => return Ok(None),
        };
        let signature = device.sign(pair, mechanism, bytes)?;
        Ok(input.verify(public, &signature).is_ok().then_some(signature))
    });
    let signature = signed.unwrap_or(Ok::<_, Abort>(None))?;
    signature.ok_or_else(|| device.failing(pair, "its signature does not fit the key's public key"))
}

fn digest_of(input: SignatureInput<'_>, hash: Hash) -> Result<Vec<u8>, Refusal> {
    match input.input {
        SigningInput::Message(message) => Ok(hash.digest(message)),
        SigningInput::Digest(digest) if digest.len() == hash.digest_len() => Ok(digest.to_vec()),
        SigningInput::Digest(_) => Err(input.wrong_digest_length()),
    }
}
