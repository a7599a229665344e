use std::sync::Arc;

use conclave_crypto::rsa::{Padding, Scheme};
use conclave_crypto::{Hash, SignError, ToSign, VerifyError};
use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::computation::ComputedValue;
use crate::fields::{BinaryParam, GrantTokens, SignedMessage};
use crate::invalid::Invalid;
use crate::key_ref::KeyRef;
use crate::material::{KeyPair, VerifyingKeyRef};
use crate::operation::{Operation, ReadOperation};
use crate::plan::DecideError;
use crate::records::KeyRecord;
use crate::refusal::Refusal;
use crate::response::Response;
use crate::spec::{KeySpec, KeyUsage, SigningAlgorithm, named};
use crate::work::{Abort, TxnBuilder};

named! {
    /// Whether the message is raw or already hashed.
    MessageType {
        Raw = "RAW",
        Digest = "DIGEST",
        ExternalMu = "EXTERNAL_MU",
    }
}

/// The parameters of Sign and Verify.
#[derive(Debug)]
struct SignatureParams {
    key: KeyRef,
    message: SignedMessage,
    message_type: MessageType,
    algorithm: SigningAlgorithm,
    dry_run: bool,
}

impl SignatureParams {
    fn parse(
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
            MessageType::Raw => algorithm != SigningAlgorithm::Ed25519PhSha512,
            MessageType::Digest => !matches!(
                algorithm,
                SigningAlgorithm::Ed25519Sha512 | SigningAlgorithm::MlDsaShake256
            ),
            MessageType::ExternalMu => algorithm == SigningAlgorithm::MlDsaShake256,
        };
        if !fits {
            let (message_type, algorithm) = (message_type.name(), algorithm.name());
            return Err(Invalid::IncompatibleMessageType { message_type, algorithm }.into());
        }
        let message = SignedMessage::parse(message)?;
        Ok(Self { key: KeyRef::parse(key)?, message, message_type, algorithm, dry_run })
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("SigningAlgorithm", self.algorithm.name());
        audit.put("MessageType", self.message_type.name());
        audit.put_dry_run(self.dry_run);
    }

    /// Finds the key and checks state, usage and algorithm.
    fn key(&self, txn: &mut TxnBuilder<'_>, action: Action) -> Result<Arc<KeyRecord>, Abort> {
        let key = txn.find_usable_key(&self.key, KeyUsage::SignVerify, action)?;
        self.check_algorithm(key.spec)?;
        Ok(key)
    }

    fn check_algorithm(&self, spec: KeySpec) -> Result<(), Refusal> {
        if spec.signing_algorithms().contains(&self.algorithm) {
            return Ok(());
        }
        let (algorithm, spec) = (self.algorithm.name(), spec.name());
        Err(Refusal::IncompatibleAlgorithm { algorithm, spec })
    }

    fn input(&self) -> ToSign<'_> {
        match self.message_type {
            MessageType::Raw => ToSign::Message(self.message.bytes()),
            MessageType::Digest | MessageType::ExternalMu => ToSign::Digest(self.message.bytes()),
        }
    }

    fn wrong_digest_length(&self) -> Refusal {
        Invalid::DigestLength { algorithm: self.algorithm.name() }.into()
    }

    fn sign(&self, pair: &KeyPair) -> Result<Vec<u8>, SignError> {
        let input = self.input();
        match pair {
            KeyPair::RsaSign(key) => key.sign(rsa_scheme(self.algorithm), input),
            KeyPair::Ecdsa(key) => key.sign(input),
            KeyPair::Ed25519(key) => match self.message_type {
                MessageType::Raw => Ok(key.sign(self.message.bytes()).to_vec()),
                _ => key.sign_prehashed(input).map(Into::into),
            },
            KeyPair::MlDsa(key) => key.sign(input),
            KeyPair::RsaDecrypt(_) | KeyPair::Ecdh(_) | KeyPair::MlKem(_) => Err(SignError::Failed),
        }
    }

    fn verify(&self, public: VerifyingKeyRef<'_>, signature: &[u8]) -> Result<(), Refusal> {
        let input = self.input();
        let verified = match public {
            VerifyingKeyRef::Rsa(key) => key.verify(rsa_scheme(self.algorithm), input, signature),
            VerifyingKeyRef::Ecdsa(key) => key.verify(input, signature),
            VerifyingKeyRef::Ed25519(key) => match self.message_type {
                MessageType::Raw => key
                    .verify(self.message.bytes(), signature)
                    .map_err(|_| VerifyError::BadSignature),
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
fn rsa_scheme(algorithm: SigningAlgorithm) -> Scheme {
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

#[derive(Debug)]
pub(crate) struct Sign {
    params: Arc<SignatureParams>,
    signed: ComputedValue<Result<Vec<u8>, SignError>>,
}

impl TryFrom<v1::SignRequest> for Sign {
    type Error = Refusal;

    fn try_from(request: v1::SignRequest) -> Result<Self, Refusal> {
        let v1::SignRequest { key_id, message, message_type, grant_tokens, .. } = request;
        let algorithm = &request.signing_algorithm;
        let params = SignatureParams::parse(
            &key_id,
            message,
            &message_type,
            algorithm,
            &grant_tokens,
            request.dry_run,
        )?;
        Ok(Self { params: Arc::new(params), signed: ComputedValue::default() })
    }
}

impl Operation for Sign {
    fn action(&self) -> Action {
        Action::Sign
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.params.describe(audit);
    }
}

impl ReadOperation for Sign {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = self.params.key(txn, self.action())?;
        let (version, current) = txn.current_version(&key)?;
        let signed = match txn.key_pair(&key, current)? {
            KeyPair::RsaSign(_) => {
                let (key, params) = (Arc::clone(&key), Arc::clone(&self.params));
                let sign = move || match key.pair(version) {
                    Some(pair) => params.sign(pair),
                    None => Err(SignError::Failed),
                };
                (*self.signed.get(current.id, sign)?).clone()
            }
            pair => self.params.sign(pair),
        };
        let signature = signed.map_err(|error| match error {
            SignError::Digest(_) => Abort::from(self.params.wrong_digest_length()),
            error @ SignError::Failed => DecideError::from(error).into(),
        })?;
        txn.check_dry_run(self.params.dry_run)?;
        Ok(v1::SignResponse {
            key_id: txn.domain.key_arn(key.id),
            signature,
            signing_algorithm: self.params.algorithm.name().to_owned(),
        }
        .into())
    }
}

#[derive(Debug)]
pub(crate) struct Verify {
    params: SignatureParams,
    signature: BinaryParam,
}

impl TryFrom<v1::VerifyRequest> for Verify {
    type Error = Refusal;

    fn try_from(request: v1::VerifyRequest) -> Result<Self, Refusal> {
        let v1::VerifyRequest { key_id, message, message_type, signature, grant_tokens, .. } =
            request;
        let algorithm = &request.signing_algorithm;
        let params = SignatureParams::parse(
            &key_id,
            message,
            &message_type,
            algorithm,
            &grant_tokens,
            request.dry_run,
        )?;
        Ok(Self { params, signature: BinaryParam::parse("signature", signature)? })
    }
}

impl Operation for Verify {
    fn action(&self) -> Action {
        Action::Verify
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.params.describe(audit);
    }
}

impl ReadOperation for Verify {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let key = self.params.key(txn, self.action())?;
        let (_, current) = txn.current_version(&key)?;
        let public = txn.key_pair(&key, current)?.public().ok_or(Refusal::InvalidSignature)?;
        self.verify(public)?;
        txn.check_dry_run(self.params.dry_run)?;
        Ok(self.response(txn.domain.key_arn(key.id)).into())
    }
}

impl Verify {
    fn verify(&self, public: VerifyingKeyRef<'_>) -> Result<(), Refusal> {
        self.params.verify(public, self.signature.bytes())
    }

    fn response(&self, key_id: String) -> v1::VerifyResponse {
        v1::VerifyResponse {
            key_id,
            signature_valid: true,
            signing_algorithm: self.params.algorithm.name().to_owned(),
        }
    }
}

/// Runs Verify with a DER-encoded SubjectPublicKeyInfo instead of a stored key. Published test
/// vectors lack the private key needed for a record. Only the key lookup is skipped, and no API
/// calls the function.
///
/// # Errors
/// The refusals of Verify, or [`Invalid::PublicKey`] if `spki` is not a public key of `spec`.
#[doc(hidden)]
pub fn verify_published(
    request: v1::VerifyRequest,
    spec: KeySpec,
    spki: &[u8],
) -> Result<v1::VerifyResponse, Refusal> {
    let key_id = request.key_id.clone();
    let operation = Verify::try_from(request)?;
    operation.params.check_algorithm(spec)?;
    let verified = VerifyingKeyRef::with_spki(spec, spki, |public| operation.verify(public));
    verified.map_err(|_| Invalid::PublicKey)??;
    if operation.params.dry_run {
        return Err(Refusal::DryRun);
    }
    Ok(operation.response(key_id))
}
