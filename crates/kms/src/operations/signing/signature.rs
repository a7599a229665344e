//! Parameters and algorithms shared by Sign and Verify.

use std::sync::Arc;

use conclave_crypto::rsa::{Padding, Scheme};
use conclave_crypto::{Hash, SignError, SigningInput, VerifyError};

use crate::model::algorithm::SigningAlgorithm;
use crate::model::material::VerifyingKeyRef;
use crate::operations::prelude::*;
use crate::params::SignedMessage;

/// Whether the message is raw or already hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum MessageType {
    Raw,
    /// For Ed25519ph, AWS hashes such a digest again. Here it equals [`Self::PreHash`], because
    /// existing signatures must still verify.
    Digest,
    ExternalMu,
    PreHash,
}

impl AwsEnum for MessageType {
    const ALL: &[Self] = &[Self::Raw, Self::Digest, Self::ExternalMu, Self::PreHash];

    fn name(self) -> &'static str {
        match self {
            Self::Raw => "RAW",
            Self::Digest => "DIGEST",
            Self::ExternalMu => "EXTERNAL_MU",
            Self::PreHash => "PRE_HASH",
        }
    }
}

/// The parameters of Sign and Verify.
#[derive(Debug)]
pub(super) struct SignatureParams {
    key: KeyRef,
    pub(super) message: SignedMessage,
    message_type: MessageType,
    pub(super) algorithm: SigningAlgorithm,
    pub(super) dry_run: bool,
}

impl SignatureParams {
    pub(super) fn parse(
        key: &str,
        message: Vec<u8>,
        message_type: &str,
        algorithm: &str,
        grant_tokens: &[String],
        dry_run: bool,
    ) -> Result<Self, Refusal> {
        GrantTokens::parse(grant_tokens)?;
        let message_type = match message_type {
            "" => MessageType::Raw,
            text => MessageType::parse("messageType", text)?,
        };
        if algorithm.is_empty() {
            return Err(Invalid::Missing { field: "signingAlgorithm" }.into());
        }
        let algorithm = SigningAlgorithm::parse("signingAlgorithm", algorithm)?;
        let fits = match message_type {
            MessageType::Raw => true,
            MessageType::Digest => !matches!(
                algorithm,
                SigningAlgorithm::Ed25519Sha512 | SigningAlgorithm::MlDsaShake256
            ),
            MessageType::ExternalMu => algorithm == SigningAlgorithm::MlDsaShake256,
            MessageType::PreHash => algorithm == SigningAlgorithm::Ed25519PhSha512,
        };
        if !fits {
            let (message_type, algorithm) = (message_type.name(), algorithm.name());
            return Err(Invalid::IncompatibleMessageType { message_type, algorithm }.into());
        }
        let message = SignedMessage::parse(message)?;
        Ok(Self { key: KeyRef::parse(key)?, message, message_type, algorithm, dry_run })
    }

    pub(super) fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("SigningAlgorithm", self.algorithm.name());
        audit.put("MessageType", self.message_type.name());
        audit.put_dry_run(self.dry_run);
    }

    /// Finds the key and checks state, usage and algorithm.
    pub(super) fn key(
        &self,
        txn: &mut TxnBuilder<'_>,
        action: Action,
    ) -> Result<Arc<KeyRecord>, Abort> {
        let key = txn.find_usable_key(&self.key, KeyUsage::SignVerify, action)?;
        self.check_algorithm(key.spec)?;
        Ok(key)
    }

    pub(super) fn check_algorithm(&self, spec: KeySpec) -> Result<(), Refusal> {
        if spec.signing_algorithms().contains(&self.algorithm) {
            return Ok(());
        }
        let (algorithm, spec) = (self.algorithm.name(), spec.name());
        Err(Refusal::IncompatibleAlgorithm { algorithm, spec })
    }

    pub(super) fn input(&self) -> SignatureInput<'_> {
        let input = match self.message_type {
            MessageType::Raw => SigningInput::Message(self.message.bytes()),
            MessageType::Digest | MessageType::ExternalMu | MessageType::PreHash => {
                SigningInput::Digest(self.message.bytes())
            }
        };
        SignatureInput { algorithm: self.algorithm, input }
    }
}

/// What a signature covers, and its algorithm.
#[derive(Clone, Copy)]
pub(super) struct SignatureInput<'a> {
    pub(super) algorithm: SigningAlgorithm,
    pub(super) input: SigningInput<'a>,
}

impl SignatureInput<'_> {
    pub(super) fn bytes(&self) -> &[u8] {
        let (SigningInput::Message(bytes) | SigningInput::Digest(bytes)) = self.input;
        bytes
    }

    pub(super) fn wrong_digest_length(&self) -> Refusal {
        Invalid::DigestLength { algorithm: self.algorithm.name() }.into()
    }

    pub(super) fn sign(&self, pair: &KeyPair) -> Result<Vec<u8>, SignError> {
        let input = self.input;
        match pair {
            KeyPair::RsaSign(key) => key.sign(rsa_scheme(self.algorithm), input),
            KeyPair::Ecdsa(key) => key.sign(input),
            KeyPair::Ed25519(key) => match self.algorithm {
                SigningAlgorithm::Ed25519Sha512 => Ok(key.sign(self.bytes()).to_vec()),
                _ => key.sign_prehashed(input).map(Into::into),
            },
            KeyPair::MlDsa(key) => key.sign(input),
            KeyPair::RsaDecrypt(_) | KeyPair::Ecdh(_) | KeyPair::MlKem(_) => Err(SignError::Failed),
        }
    }

    pub(super) fn verify(
        &self,
        public: VerifyingKeyRef<'_>,
        signature: &[u8],
    ) -> Result<(), Refusal> {
        let input = self.input;
        let verified = match public {
            VerifyingKeyRef::Rsa(key) => key.verify(rsa_scheme(self.algorithm), input, signature),
            VerifyingKeyRef::Ecdsa(key) => key.verify(input, signature),
            VerifyingKeyRef::Ed25519(key) => match self.algorithm {
                SigningAlgorithm::Ed25519Sha512 => {
                    key.verify(self.bytes(), signature).map_err(|_| VerifyError::BadSignature)
                }
                _ => key.verify_prehashed(input, signature),
            },
            VerifyingKeyRef::MlDsa(key) => key.verify(input, signature),
        };
        verified.map_err(|error| match error {
            VerifyError::Digest(_) => self.wrong_digest_length(),
            VerifyError::BadSignature => Refusal::InvalidSignature,
        })
    }
}

/// The padding and hash of an algorithm. The caller has already checked that the algorithm is for
/// RSA.
pub(super) fn rsa_scheme(algorithm: SigningAlgorithm) -> Scheme {
    use SigningAlgorithm as Alg;
    let padding = match algorithm {
        Alg::RsassaPssSha256 | Alg::RsassaPssSha384 | Alg::RsassaPssSha512 => Padding::Pss,
        _ => Padding::Pkcs1v15,
    };
    let hash = match algorithm {
        Alg::RsassaPssSha384 | Alg::RsassaPkcs1Sha384 => Hash::Sha384,
        Alg::RsassaPssSha512 | Alg::RsassaPkcs1Sha512 => Hash::Sha512,
        _ => Hash::Sha256,
    };
    Scheme { padding, hash }
}
