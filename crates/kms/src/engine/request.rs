//! The traits of operations, and [`Request`], which holds any operation.
//!
//! `operations/registry.rs` parses a protocol message into a [`Request`]. `decide` then authorizes
//! the `action`, calls `perform`, and calls `describe` for the audit entry. `perform` only builds a
//! transaction. The transaction's *guards* require that the records read are unchanged at the
//! commit. After a failed guard, `perform` runs again on the same request.
//!
//! A *mutation* must take effect only once, although the client may retry. The store keeps the
//! outcome of the first attempt in an *idempotency record*. The record includes a *fingerprint*, a
//! hash of the request, to detect a different request with a reused request id.

use std::any::Any;
use std::fmt;

use conclave_crypto::{Entropy, Secret, sha256, sha256_secret};
use conclave_policy::AccountId;
use prost::Message;

use super::audit_fields::AuditFields;
use super::idempotency::WriteOutcome;
use super::plan::DecideError;
use super::response::Response;
use super::store_question::StoreAnswers;
use super::txn_builder::{Abort, TxnBuilder};
use crate::model::action::Action;
use crate::model::key_ref::{DomainInfo, KeyRef};
use crate::model::material::LazyMaterial;
use crate::model::refusal::Refusal;

/// A parsed request, as seen by authorization and audit.
pub(crate) trait Operation: Any + fmt::Debug + Send + Sync {
    fn action(&self) -> Action;

    /// Adds the request's resources and parameters to the audit entry. Never add a secret.
    fn describe(&self, audit: &mut AuditFields<'_>);

    /// For a login, whose caller has no account yet: the account that the request names.
    fn chosen_account(&self) -> Option<AccountId> {
        None
    }

    /// The ciphertext or message that the request processes. Approvers see the SHA-256 hash.
    fn payload(&self) -> Option<&[u8]> {
        None
    }

    /// Whether the request could widen the caller's own reach, and so needs a second person under
    /// the two-person rule.
    fn is_for_two_people(&self, _: &mut TxnBuilder<'_>) -> Result<bool, Abort> {
        Ok(false)
    }

    /// Whether the request needs a second person even without that rule.
    fn is_never_for_one_person(&self, _: &mut TxnBuilder<'_>) -> Result<bool, Abort> {
        Ok(false)
    }

    /// What the request needs in place of k operators, if their terms leave it to the caller's account.
    fn delegation(&self, _: &mut TxnBuilder<'_>) -> Result<Option<Delegation>, DecideError> {
        Ok(None)
    }

    /// Refuses a request that would fail even with its approvals, so that nobody is asked in vain.
    fn check_before_approval(&self, _: &mut TxnBuilder<'_>) -> Result<(), Abort> {
        Ok(())
    }

    /// For a retry of an operation without an idempotency record: the number of approvals that the
    /// first attempt has used up, and that still count.
    fn approvals_of_first_attempt(&self, _: &mut TxnBuilder<'_>) -> Result<Option<u32>, Abort> {
        Ok(None)
    }

    /// The key material for [`Request::prepare`] to generate.
    fn material_to_generate(&self) -> Option<&LazyMaterial> {
        None
    }

    /// The key whose change the response waits for, and the only domain to wait for, if any.
    fn awaited_change(&self) -> Option<(&KeyRef, Option<&str>)> {
        None
    }
}

/// The approvals that stand in for k operators. The domain's approvers must always agree.
pub(crate) struct Delegation {
    pub(crate) needs_second_person: bool,
    /// The state that the approvers review: the name of a parameter, and the text whose hash it gets.
    pub(crate) documents: Vec<(String, String)>,
    /// The digests of the steps of a plan, or that of this request as a possible step.
    pub(crate) steps: Vec<Vec<u8>>,
}

/// An operation without an idempotency record: a retry runs the operation again.
///
/// Scheduled actions and administrative steps may write, and rely on guards to take effect only
/// once. Among the API operations of this kind, only those on certificates write records.
pub(crate) trait ReadOperation: Operation {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort>;
}

/// A mutation that takes effect once per request id. For a retry, `response` rebuilds the first
/// response from the stored [`WriteOutcome`].
pub(crate) trait WriteOperation: Operation {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort>;

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response;
}

/// A parsed and validated request. Convert a protocol message with `try_from`.
pub struct Request {
    pub(crate) kind: RequestKind,
    /// `None` for a request that the server builds, such as one step of a node command. Approvals
    /// cannot allow such a request.
    pub(crate) digest: Option<MessageDigest>,
    pub(crate) store_answers: StoreAnswers,
}

/// SHA-256 of a protocol message, which binds approvals to the exact request. Secret, because the
/// message may contain a guessable plaintext.
pub(crate) enum MessageDigest {
    /// The encoded message. Few requests need approvals, so most are never hashed.
    Deferred(Secret),
    Computed([u8; 32]),
}

impl MessageDigest {
    /// Secret memory is scarce. With this limit, a message and its plaintext together take no more
    /// of it than the longest plaintext.
    const DEFERRED_BYTES_MAX: usize = 2048;

    fn of(encoded: &[u8]) -> Self {
        match encoded.len() <= Self::DEFERRED_BYTES_MAX {
            true => Self::Deferred(Secret::copy_from(encoded)),
            false => Self::Computed(sha256(&[encoded])),
        }
    }

    pub(crate) fn compute(&self) -> [u8; 32] {
        match self {
            Self::Deferred(encoded) => sha256_secret(encoded),
            Self::Computed(digest) => *digest,
        }
    }
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.kind.fmt(f)
    }
}

#[derive(Debug)]
pub(crate) enum RequestKind {
    Read(Box<dyn ReadOperation>),
    /// A listing. The listed records are not guarded, so the server needs a ReadIndex first.
    List(Box<dyn ReadOperation>),
    /// An action of the scheduler, without a principal.
    Scheduled(Box<dyn ReadOperation>),
    /// A step of the exchange with a linked domain. The link authorizes the step.
    Linked(Box<dyn ReadOperation>),
    /// An administrative step approved by enough holders of Shamir shares of the operator key. The
    /// caller's roles do not matter.
    Approved(Box<dyn ReadOperation>),
    /// A check that touches no key. The caller needs valid credentials, but no policy is asked.
    HealthCheck(Box<dyn ReadOperation>),
    /// A mutation, with the request's fingerprint.
    Write(Box<dyn WriteOperation>, [u8; 16]),
}

impl Request {
    /// A request that the server builds.
    pub(crate) fn internal(kind: RequestKind) -> Self {
        Self { kind, digest: None, store_answers: StoreAnswers::default() }
    }

    pub(crate) fn read<M: Message, O: ReadOperation + 'static>(
        message: M,
        parse: fn(M) -> Result<O, Refusal>,
    ) -> Result<Self, Refusal> {
        let canonical = message.encode_to_vec();
        let kind = RequestKind::Read(Box::new(parse(message)?));
        Ok(Self { digest: Some(MessageDigest::of(&canonical)), ..Self::internal(kind) })
    }

    pub(crate) fn list<M: Message, O: ReadOperation + 'static>(
        message: M,
        parse: fn(M) -> Result<O, Refusal>,
    ) -> Result<Self, Refusal> {
        let canonical = message.encode_to_vec();
        let kind = RequestKind::List(Box::new(parse(message)?));
        Ok(Self { digest: Some(MessageDigest::of(&canonical)), ..Self::internal(kind) })
    }

    pub(crate) fn write<M: Message, O: WriteOperation + 'static>(
        message: M,
        parse: fn(M) -> Result<O, Refusal>,
    ) -> Result<Self, Refusal> {
        let canonical = message.encode_to_vec();
        let operation = parse(message)?;
        let fingerprint = compute_fingerprint(operation.action(), &canonical);
        let kind = RequestKind::Write(Box::new(operation), fingerprint);
        Ok(Self { digest: Some(MessageDigest::of(&canonical)), ..Self::internal(kind) })
    }

    /// The fingerprint of a mutation, or `None` for other requests.
    pub(crate) fn fingerprint(&self) -> Option<[u8; 16]> {
        match self.kind {
            RequestKind::Write(_, fingerprint) => Some(fingerprint),
            _ => None,
        }
    }

    pub(crate) fn audit_fields<'a>(&self, domain: &'a DomainInfo) -> AuditFields<'a> {
        let mut fields = AuditFields::new(self.action(), domain);
        self.operation().describe(&mut fields);
        fields
    }

    /// The account that a login names. The account may not exist.
    pub fn chosen_account(&self) -> Option<AccountId> {
        self.operation().chosen_account()
    }

    pub(crate) fn operation(&self) -> &dyn Operation {
        match &self.kind {
            RequestKind::Read(operation)
            | RequestKind::List(operation)
            | RequestKind::Scheduled(operation)
            | RequestKind::Linked(operation)
            | RequestKind::HealthCheck(operation)
            | RequestKind::Approved(operation) => &**operation,
            RequestKind::Write(operation, _) => &**operation,
        }
    }

    /// The action to authorize and audit.
    pub fn action(&self) -> Action {
        self.operation().action()
    }

    /// Whether [`prepare`](Self::prepare) has slow work left.
    pub fn is_slow(&self) -> bool {
        self.operation().material_to_generate().is_some_and(LazyMaterial::is_slow)
    }

    /// Whether the decision can take many times longer than an Encrypt: the decision reads many
    /// records, or computes with a key pair.
    pub fn is_costly(&self) -> bool {
        self.needs_read_index() || self.action().is_costly()
    }

    /// Generates key material before the decision, to avoid blocking other requests. Without this
    /// call, the decision generates the material.
    pub fn prepare(&self, entropy: &mut dyn Entropy) {
        if let Some(material) = self.operation().material_to_generate() {
            // An error is stored, and the decision reports it.
            let _ = material.get(entropy);
        }
    }

    /// Whether the request is a mutation, which takes effect only once per request id.
    pub fn is_mutation(&self) -> bool {
        matches!(self.kind, RequestKind::Write(..))
    }

    /// Whether the server must wait for a ReadIndex before deciding. Listings need a fresh view,
    /// because the listed records are not guarded.
    pub fn needs_read_index(&self) -> bool {
        matches!(self.kind, RequestKind::List(_))
    }
}

/// The hash label of fingerprints, which distinguish requests with equal request ids. The protobuf
/// encoding is canonical enough, since a retry sends an identical message.
const FINGERPRINT_LABEL: &[u8] = b"conclave/kms/request/v2";

pub(crate) fn compute_fingerprint(action: Action, canonical: &[u8]) -> [u8; 16] {
    let hash = sha256(&[FINGERPRINT_LABEL, action.name().as_bytes(), b"\0", canonical]);
    *hash.first_chunk().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use conclave_proto::v1;

    use super::*;

    /// The id of an open approval request derives from the digest, on nodes of all releases.
    #[test]
    fn the_digest_is_the_hash_of_the_whole_message() {
        fn check<M: Message>(message: M, is_deferred: bool)
        where
            Request: TryFrom<M, Error = Refusal>,
        {
            let expected = sha256(&[&message.encode_to_vec()]);
            let digest = Request::try_from(message).unwrap().digest.unwrap();
            assert_eq!(digest.compute(), expected);
            assert_eq!(matches!(digest, MessageDigest::Deferred(_)), is_deferred);
        }

        // The other bytes of the Encrypt are 12.
        for (len, is_deferred) in [(1, true), (2036, true), (2037, false), (4096, false)] {
            let encryption = v1::EncryptRequest {
                key_id: "alias/a".to_owned(),
                plaintext: vec![7; len],
                ..Default::default()
            };
            check(encryption, is_deferred);
        }
        for (len, is_deferred) in [(0, true), (100, true), (4096, false)] {
            let description = "d".repeat(len);
            check(v1::CreateKeyRequest { description, ..Default::default() }, is_deferred);
        }
        check(v1::ListKeysRequest { limit: Some(3), ..Default::default() }, true);
    }

    /// Fingerprints are stored, so nodes of all releases must compute equal values.
    #[test]
    fn golden_fingerprints() {
        let fingerprint_of = |request: Request| match request.kind {
            RequestKind::Write(_, fingerprint) => hex::encode(fingerprint),
            _ => "none".to_owned(),
        };
        let key_id = "12345678-1234-4234-9234-123456789012".to_owned();
        let deletion = v1::ScheduleKeyDeletionRequest {
            key_id: key_id.clone(),
            pending_window_in_days: Some(7),
        };
        let creation = v1::CreateKeyRequest {
            description: "a key".to_owned(),
            tags: vec![v1::Tag { tag_key: "a".to_owned(), tag_value: "b".to_owned() }],
            key_spec: "ECC_NIST_P256".to_owned(),
            key_usage: "SIGN_VERIFY".to_owned(),
            ..Default::default()
        };
        let enabling = v1::EnableKeyRequest { key_id: key_id.clone() };
        let disabling = v1::DisableKeyRequest { key_id };
        let fingerprints = [
            fingerprint_of(deletion.try_into().unwrap()),
            fingerprint_of(creation.try_into().unwrap()),
            // The two messages have identical bytes. Only the action differs.
            fingerprint_of(enabling.try_into().unwrap()),
            fingerprint_of(disabling.try_into().unwrap()),
            fingerprint_of(
                v1::GenerateRandomRequest { number_of_bytes: Some(1), ..Default::default() }
                    .try_into()
                    .unwrap(),
            ),
        ];
        // Computed by an independent implementation.
        assert_eq!(
            fingerprints,
            [
                "c84943868f67765a427cba7593dd39eb",
                "c0fb616bb62fdcc973428b6be6a25dea",
                "b4976d5b9cc2ef8a751b883fba275643",
                "e6428372fb0622014016d42f356de023",
                "none",
            ]
        );
    }
}
