//! The responses of all operations, as protocol messages.
//!
//! Secrets leave the crate only in responses. The messages cannot wipe themselves, but the
//! allocator overwrites all freed memory.

use conclave_proto::{link, v1};
use conclave_store::RecordId;

use crate::ciphertext::xks::XksCiphertext;
use crate::model::key_ref::KeyId;
use crate::model::key_store::ObjectInUse;
use crate::model::replication::KeyCopy;

/// A task on its way to another domain. The audit entry of the sending is committed.
#[derive(Debug)]
pub struct OutgoingTask {
    /// The server adds the sender.
    pub request: link::SyncKeyRequest,
    /// For the step that takes the answer.
    pub ticket: TaskTicket,
}

/// Identifies one sending of a task.
#[derive(Debug, Clone)]
pub struct TaskTicket {
    pub(crate) record: RecordId,
    pub(crate) nonce: u64,
    pub(crate) key: KeyId,
    pub(crate) target: KeyCopy,
}

/// What a RestoreKey has done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredKey {
    /// The id of the key.
    pub key: KeyId,
    /// Whether the key is new.
    pub effect: RestoreEffect,
    /// The number of versions whose material came from the journal.
    pub versions: u32,
    /// Whether the key needs an EnableKey because of the restore.
    pub is_disabled: bool,
    /// Whether the key does not encrypt with its newest version, and could not rotate. That ends
    /// when an importer imports the material again, or when the key's links are back.
    pub is_rotation_undone: bool,
    /// The id of the key's account, if the domain lacked it. It comes back without principals.
    pub missing_account: Option<String>,
    /// The saved aliases that a new key did not get.
    pub taken_aliases: Vec<String>,
    /// Whether some saved material does not fit the key, and so exists only in the repository.
    pub has_unfit_material: bool,
    /// Whether the key gains imported material that somebody has deleted in some history.
    pub has_deleted_material: bool,
    /// Whether saved material stays out, because the key lists its version without it. This domain has
    /// deleted the material, or has a replica that has never imported it.
    pub has_withheld_material: bool,
    /// The objects of a key store that the key needs.
    pub objects: Vec<ObjectInUse>,
}

/// How a RestoreKey or a RestoreStoredKey has changed its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreEffect {
    /// The backup lacked the key.
    Created,
    /// The backup had the key in an older state.
    Extended,
    /// The backup had all saved material.
    Unchanged,
    /// The backup has a tombstone of this copy of the key, which stays.
    Destroyed,
}

impl RestoredKey {
    pub(crate) fn new(key: KeyId, effect: RestoreEffect) -> Self {
        Self {
            key,
            effect,
            versions: 0,
            is_disabled: false,
            is_rotation_undone: false,
            missing_account: None,
            taken_aliases: Vec::new(),
            has_unfit_material: false,
            has_deleted_material: false,
            has_withheld_material: false,
            objects: Vec::new(),
        }
    }
}

/// A response was converted to the message of a different operation. The cause is a bug in the API
/// layer, never the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("wrong response type, expected {wanted}")]
pub struct WrongResponse {
    /// The name of the expected message.
    pub wanted: &'static str,
}

/// Defines [`Response`] with a variant for each message, and the conversions that unwrap a variant.
macro_rules! define_response {
    ($($name:ident $message:ident;)*) => {
        /// The response to a request.
        #[derive(Debug)]
        #[expect(missing_docs, reason = "variants are named after their operations")]
        pub enum Response {
            $($name(v1::$message),)*
            /// The first step of an administrative procedure is committed.
            Began {
                /// The newest share epoch when the first attempt began.
                share_epoch: u64,
            },
            /// The txn has created the managed key that the request names. Decide the request again.
            ManagedKeyCreated(KeyId),
            /// The result of a RestoreKey.
            RestoredKey(Box<RestoredKey>),
            /// The result of a RestoreStoredKey. `Destroyed` means that the parent is destroyed.
            RestoredStoredKey {
                effect: RestoreEffect,
                /// Whether the journal has another value under the same id, which is skipped.
                has_other_value: bool,
            },
            /// The result of an encryption for AWS's external key store.
            XksEncrypt {
                parts: XksCiphertext,
                /// SHA-256 of the associated data and the parts, from before a trial decryption.
                integrity_value: [u8; 32],
            },
            /// Send this task to the other domain.
            SendTask(Box<OutgoingTask>),
            /// The answer for the other domain.
            SyncKey(Box<link::SyncKeyResponse>),
            /// Success without a message: an administrative step, access to the audit log, or a
            /// scheduled action.
            Done,
        }

        $(impl TryFrom<Response> for v1::$message {
            type Error = WrongResponse;

            fn try_from(response: Response) -> Result<Self, WrongResponse> {
                match response {
                    Response::$name(message) => Ok(message),
                    _ => Err(WrongResponse { wanted: stringify!($message) }),
                }
            }
        })*
    };
}

/// Adds the responses of the services Cluster and Sts to the responses of the key service.
macro_rules! list_responses {
    ($($name:ident $method:ident $request:ident $message:ident;)*) => {
        define_response! {
            $($name $message;)*
            RotateDomainKey RotateDomainKeyResponse;
            AssumeRoleWithWebIdentity AssumeRoleWithWebIdentityResponse;
        }
    };
}

conclave_proto::operations!(list_responses);
