//! Tells apart the refusals that share an exception.

use crate::text_enum::text_enum;

/// The header of a refusal with its [`RefusalCause`]. Most refusals have none.
pub const CAUSE_HEADER: &str = "conclave-cause";
/// The header of a denial with the id of the approval request for which the call waits.
pub const APPROVAL_HEADER: &str = "conclave-approval-id";

text_enum! {
    /// Why a node has refused a request, for the cases in which a client takes another step.
    RefusalCause {
        /// The key does not exist.
        UnknownKey = "unknown-key",
        /// The ciphertext belongs to a key that the caller's account has destroyed.
        KeyDestroyed = "key-destroyed",
        /// The key has no material with this id.
        UnknownKeyMaterial = "unknown-key-material",
        /// The alias does not exist.
        UnknownAlias = "unknown-alias",
        /// The key has no such grant.
        UnknownGrant = "unknown-grant",
        /// The principal does not exist.
        UnknownPrincipal = "unknown-principal",
        /// The material of an import does not fit the key.
        UnusableMaterial = "unusable-material",
        /// The key is not the primary of a multi-region key.
        NotPrimary = "not-primary",
        /// A replica cannot become the primary while the link to the primary's domain exists.
        PrimaryNotLost = "primary-not-lost",
        /// The domain has no active issuing CA.
        NoIssuingCa = "no-issuing-ca",
        /// The domain has no record that it has issued the caller's certificate.
        UnrecordedCertificate = "unrecorded-certificate",
        /// After a recovery, only operators get through.
        ClientsHeld = "clients-held",
        /// The node waits for `conclave recover finish`.
        RecoveryPending = "recovery-pending",
        /// The node has yet to fetch older audit entries.
        PartialHistory = "partial-history",
        /// The key's new material has yet to reach the backup repository.
        KeyUnsaved = "key-unsaved",
        /// The parent exists, but has no such stored key, or only a destroyed one.
        UnknownStoredKey = "unknown-stored-key",
        /// The stored key has no attribute with this name and index.
        UnknownAttribute = "unknown-attribute",
        /// The state of the stored key, and not that of its parent, forbids the change.
        StoredKeyState = "stored-key-state",
        /// This node gets no answer from the key's store. Another node may.
        KeyStoreFailing = "key-store-failing",
        /// The key's store is disconnected.
        KeyStoreDisconnected = "key-store-disconnected",
        /// The token refuses the PIN in the request.
        WrongPin = "wrong-pin",
        /// A limit in a policy allows no further use in this hour.
        UseLimit = "use-limit",
        /// The caller's principal is suspended.
        PrincipalSuspended = "principal-suspended",
    }
}
