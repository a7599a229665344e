//! The idempotency record: the stored outcome of a mutation, a request that changes records.
//!
//! A client that loses the response to RotateKeyOnDemand retries, possibly on another node. The
//! retry must get the first response, and must not rotate the key again:
//!
//! 1. The transaction of each attempt carries the same *idempotency key*, an HMAC of the caller's
//!    name and the request id, and an encrypted [`IdempotencyRecord`].
//! 2. The store keeps the record of the first attempt that commits. For a later attempt, the store
//!    applies nothing and returns the kept record.
//! 3. `replay` rebuilds the response from the request and the record.
//!
//! The record has only a few fields instead of the whole response, because the store limits the
//! encrypted record to 256 bytes.

#![expect(clippy::disallowed_methods, reason = "decodes results that may hold an access key")]

use std::fmt;

use conclave_crypto::{Entropy, sha256};
use conclave_proto::record;
use conclave_seal::Keyring;
use prost::Message;
use zeroize::Zeroizing;

use super::plan::DecideError;
use crate::model::key_ref::KeyId;
use crate::model::key_state::KeyState;
use crate::model::refusal::Refusal;
use crate::model::refusal::exception::Exception;

/// The maximum stored length of a refusal's message. The keyring limits the size of the whole
/// record.
const MESSAGE_BYTES_MAX: usize = 128;

/// The result of a successful mutation. The first response and the response to a retry are both
/// built from the request and these fields.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct WriteOutcome {
    pub(crate) now_ms: u64,
    /// The created or changed key, at the time of the mutation.
    pub(crate) key: Option<KeySummary>,
    /// The id of a key material, a grant, an access key or a stored key, the index of an attribute,
    /// or the share epoch at which a procedure began. Empty for other mutations.
    pub(crate) item_id: Vec<u8>,
    /// For RotateDomainKey, the number of the new domain key (the key that encrypts the records).
    pub(crate) epoch: u32,
    /// The creation time of a changed principal.
    pub(crate) created_ms: u64,
    /// The secret of a new access key.
    pub(crate) secret: Zeroizing<Vec<u8>>,
    /// The expiry of a new access key; 0: never.
    pub(crate) expires_ms: u64,
    /// Whether a changed principal has the mark of a person.
    pub(crate) is_marked: bool,
    /// The data of a warning in the response: a bit for each unknown name in a grant or a key
    /// policy, or the number of a principal's temporary roles.
    pub(crate) warning: u64,
    /// Whether a new key or stored key waits for the key journal.
    pub(crate) is_unsaved: bool,
}

impl fmt::Debug for WriteOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteOutcome").field("key", &self.key).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeySummary {
    pub(crate) id: KeyId,
    pub(crate) state: KeyState,
    pub(crate) versions: u32,
}

impl WriteOutcome {
    pub(crate) fn empty(now_ms: u64) -> Self {
        Self {
            now_ms,
            key: None,
            item_id: Vec::new(),
            epoch: 0,
            created_ms: 0,
            secret: Zeroizing::default(),
            expires_ms: 0,
            is_marked: false,
            warning: 0,
            is_unsaved: false,
        }
    }

    pub(crate) fn for_key(now_ms: u64, key: KeySummary) -> Self {
        Self { key: Some(key), ..Self::empty(now_ms) }
    }
}

/// The stored form of a [`WriteOutcome`] or a refusal. Add fields, but never change a field: golden
/// bytes pin the format.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct IdempotencyRecord {
    /// A hash of the request, to detect a different request with a reused request id.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) fingerprint: Vec<u8>,
    #[prost(uint64, tag = "2")]
    now_ms: u64,
    /// Empty if no key was created or changed.
    #[prost(bytes = "vec", tag = "3")]
    key_id: Vec<u8>,
    #[prost(enumeration = "record::KeyState", tag = "4")]
    state: i32,
    #[prost(uint64, tag = "5")]
    deletion_ms: u64,
    /// The number of versions of the key. Without a key, the epoch of the domain key.
    #[prost(uint32, tag = "6")]
    versions: u32,
    /// Zero unless the request was refused.
    #[prost(enumeration = "Exception", tag = "7")]
    exception: i32,
    #[prost(string, tag = "8")]
    message: String,
    /// See [`WriteOutcome::item_id`].
    #[prost(bytes = "vec", tag = "9")]
    item_id: Vec<u8>,
    /// The creation time of a changed principal.
    #[prost(uint64, tag = "10")]
    created_ms: u64,
    /// See [`WriteOutcome::secret`].
    #[prost(bytes = "vec", tag = "11")]
    secret: Vec<u8>,
    /// The first 16 bytes of the SHA-256 of the whole message, if `message` is truncated.
    #[prost(bytes = "vec", tag = "12")]
    message_digest: Vec<u8>,
    /// See [`WriteOutcome::warning`].
    #[prost(uint64, tag = "13")]
    warning: u64,
    /// See [`WriteOutcome::is_unsaved`].
    #[prost(bool, tag = "14")]
    is_unsaved: bool,
    /// See [`WriteOutcome::expires_ms`].
    #[prost(uint64, tag = "15")]
    expires_ms: u64,
    /// See [`WriteOutcome::is_marked`].
    #[prost(bool, tag = "16")]
    is_marked: bool,
}

impl IdempotencyRecord {
    pub(crate) fn new(
        fingerprint: [u8; 16],
        now_ms: u64,
        reply: Result<&WriteOutcome, &Refusal>,
    ) -> Self {
        let mut stored = Self { fingerprint: fingerprint.to_vec(), now_ms, ..Self::default() };
        match reply {
            Ok(outcome) => {
                stored.versions = outcome.epoch;
                stored.created_ms = outcome.created_ms;
                stored.warning = outcome.warning;
                stored.is_marked = outcome.is_marked;
                stored.expires_ms = outcome.expires_ms;
                stored.is_unsaved = outcome.is_unsaved;
                stored.item_id.clone_from(&outcome.item_id);
                stored.secret.clone_from(&outcome.secret);
                if let Some(key) = &outcome.key {
                    stored.key_id = key.id.bytes().to_vec();
                    stored.state = key.state.to_proto() as i32;
                    stored.deletion_ms = key.state.deletion_ms();
                    stored.versions = key.versions;
                }
            }
            Err(refusal) => {
                stored.exception = refusal.exception() as i32;
                let message = refusal.message();
                if message.len() > MESSAGE_BYTES_MAX {
                    stored.message_digest = digest_message(&message);
                }
                stored.message = truncate_message(message);
            }
        }
        stored
    }

    pub(crate) fn outcome(&self) -> Result<WriteOutcome, DecideError> {
        let mut outcome = WriteOutcome {
            item_id: self.item_id.clone(),
            created_ms: self.created_ms,
            warning: self.warning,
            is_marked: self.is_marked,
            expires_ms: self.expires_ms,
            is_unsaved: self.is_unsaved,
            secret: Zeroizing::new(self.secret.clone()),
            ..WriteOutcome::empty(self.now_ms)
        };
        if self.key_id.is_empty() {
            outcome.epoch = self.versions;
            return Ok(outcome);
        }
        let id = self
            .key_id
            .as_slice()
            .try_into()
            .map_err(|_| DecideError::MalformedIdempotencyRecord)?;
        let state = KeyState::from_proto(self.state, self.deletion_ms)
            .ok_or(DecideError::MalformedIdempotencyRecord)?;
        outcome.key = Some(KeySummary { id: KeyId::new(id), state, versions: self.versions });
        Ok(outcome)
    }

    /// The stored refusal. A retry is usually refused with the same words, so `repeated`, the
    /// retry's own refusal, restores a truncated message and the cause.
    pub(crate) fn refusal(&self, repeated: Option<&Refusal>) -> Option<Refusal> {
        let same = repeated.filter(|it| digest_message(&it.message()) == self.message_digest);
        let message = same.map_or_else(|| self.message.clone(), Refusal::message);
        // The digest is stored only with a truncated message.
        let is_same = |it: &&Refusal| it.message() == message;
        let cause = repeated.filter(is_same).and_then(Refusal::cause);
        let approval_id = repeated.filter(is_same).and_then(Refusal::approval_id);
        match self.exception() {
            // The getter also returns `Unspecified` for a number unknown to this release. Only the
            // number 0 means success.
            Exception::Unspecified if self.exception == 0 => None,
            exception => Some(Refusal::Replayed { exception, cause, approval_id, message }),
        }
    }

    pub(crate) fn encrypt(
        &self,
        keyring: &Keyring,
        idempotency_key: &[u8; 32],
        entropy: &mut dyn Entropy,
    ) -> Result<Vec<u8>, DecideError> {
        Ok(keyring.encrypt_idempotency_record(idempotency_key, &self.encode_to_vec(), entropy)?)
    }

    pub(crate) fn decrypt(
        keyring: &Keyring,
        idempotency_key: &[u8; 32],
        encrypted: &[u8],
    ) -> Result<Self, DecideError> {
        let plaintext = keyring.decrypt_idempotency_record(idempotency_key, encrypted)?;
        Self::decode(plaintext.expose()).map_err(|_| DecideError::MalformedIdempotencyRecord)
    }
}

fn digest_message(message: &str) -> Vec<u8> {
    sha256(&[message.as_bytes()])[..16].to_vec()
}

fn truncate_message(mut message: String) -> String {
    const MARK: &str = "…";
    if message.len() > MESSAGE_BYTES_MAX {
        let mut end = MESSAGE_BYTES_MAX - MARK.len();
        while !message.is_char_boundary(end) {
            end -= 1;
        }
        // Drop a suggested command entirely: a truncated `principal set-roles` would remove roles.
        message.truncate(message[..end].find("`conclave ").unwrap_or(end));
        message += MARK;
    }
    message
}

#[cfg(test)]
mod tests {
    use conclave_seal::keyring::IDEMPOTENCY_RECORD_LEN_MAX;

    use super::*;

    fn changed(deletion_ms: u64, versions: u32) -> WriteOutcome {
        let state = KeyState::PendingDeletion { deletion_ms };
        WriteOutcome::for_key(5, KeySummary { id: KeyId::new([0x11; 16]), state, versions })
    }

    /// Other nodes and later releases must be able to read these bytes.
    #[test]
    fn golden_responses() {
        let outcome = changed(1000, 2);
        let stored = IdempotencyRecord::new([0x33; 16], 5, Ok(&outcome));
        assert_eq!(
            hex::encode(stored.encode_to_vec()),
            "0a103333333333333333333333333333333310051a10111111111111111111111111111111112003\
             28e8073002"
        );
        assert!(stored.refusal(None).is_none());
        assert_eq!(stored.outcome().unwrap(), outcome);

        let stored =
            IdempotencyRecord::new([0x22; 16], 5, Err(&Refusal::Disabled { arn: "K".to_owned() }));
        assert_eq!(
            hex::encode(stored.encode_to_vec()),
            "0a102222222222222222222222222222222210053808420e4b2069732064697361626c65642e"
        );
        assert_eq!(stored.refusal(None).unwrap().reason(), "DisabledException: K is disabled.");

        let outcome = WriteOutcome { item_id: vec![0x44; 4], ..WriteOutcome::empty(5) };
        let stored = IdempotencyRecord::new([0x22; 16], 5, Ok(&outcome));
        assert_eq!(
            hex::encode(stored.encode_to_vec()),
            "0a102222222222222222222222222222222210054a0444444444"
        );
        assert_eq!(stored.outcome().unwrap(), outcome);

        let outcome = WriteOutcome { created_ms: 3, ..WriteOutcome::empty(5) };
        let stored = IdempotencyRecord::new([0x22; 16], 5, Ok(&outcome));
        assert_eq!(
            hex::encode(stored.encode_to_vec()),
            "0a102222222222222222222222222222222210055003"
        );
        assert_eq!(stored.outcome().unwrap(), outcome);
    }

    #[test]
    fn a_truncated_message_has_no_partial_command() {
        let message = format!("Run `conclave principal set-roles{}`", " --role auditor".repeat(9));
        assert_eq!(truncate_message(message), "Run …");
    }

    #[test]
    fn only_the_same_words_restore_a_truncated_message() {
        let [first, other] =
            ["a", "b"].map(|end| Refusal::RotationLimit { arn: "k".repeat(200) + end });
        let stored = IdempotencyRecord::new([0; 16], 5, Err(&first));
        let message = |repeated| stored.refusal(repeated).unwrap().message();
        assert_eq!(message(Some(&first)), first.message());
        assert_eq!([message(Some(&other)), message(None)], [stored.message.as_str(); 2]);
    }

    #[test]
    fn the_longest_record_fits() {
        let arn = "ä".repeat(1000);
        let stored =
            IdempotencyRecord::new([0xff; 16], u64::MAX, Err(&Refusal::RotationLimit { arn }));
        assert!(stored.message.len() <= MESSAGE_BYTES_MAX && stored.message.ends_with('…'));
        assert!(stored.encoded_len() <= IDEMPOTENCY_RECORD_LEN_MAX);
        let outcome = WriteOutcome {
            now_ms: u64::MAX,
            created_ms: u64::MAX,
            item_id: vec![0xff; 32],
            secret: vec![0xff; 40].into(),
            ..changed(u64::MAX, u32::MAX)
        };
        let stored = IdempotencyRecord::new([0xff; 16], u64::MAX, Ok(&outcome));
        assert!(stored.encoded_len() <= IDEMPOTENCY_RECORD_LEN_MAX);
    }
}
