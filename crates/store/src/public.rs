//! The public records that have a fixed id, each with its type.
//!
//! The absence of such a record has a meaning, such as "the key journal is off" or "nobody is
//! admitted". So a record that exists but cannot be read is always an error.

use conclave_proto::audit::AuditCursor;
use conclave_proto::record::{
    Admissions, Backups, ClientHold, ConfirmedObject, Domain, DomainKeys, Drills, Erasure,
    FeatureLevel, JournalRepository, JournalRestores, JournalSettings, Members, OperatorKey,
    Placement, PublicKeys, ShareCounter, ShareEpoch, ShareProofs, Sweeps,
};
use prost::Message;

use crate::{Kind, LogIndex, ReadError, RecordId, View};

/// A public record whose content is a `T`.
#[derive(Debug)]
pub struct PublicRecord<T> {
    /// The id, for guards and writes.
    pub id: RecordId,
    parse: fn(&[u8]) -> Option<T>,
}

impl<T> PublicRecord<T> {
    /// The content of the record. `None` only if the record does not exist.
    pub fn read(&self, view: &(impl View + ?Sized)) -> Result<Option<T>, ReadError> {
        read_with(view, self.id, self.parse)
    }

    /// The same record as a checked type of a higher layer.
    pub const fn parsed_by<U>(&self, parse: fn(&[u8]) -> Option<U>) -> PublicRecord<U> {
        PublicRecord { id: self.id, parse }
    }
}

macro_rules! public_records {
    ($($(#[$doc:meta])* $name:ident: $type:ty = $kind:ident, $number:literal, $parse:expr;)*) => {
        $($(#[$doc])* pub const $name: PublicRecord<$type> =
            PublicRecord { id: RecordId::numbered(Kind::$kind, $number), parse: $parse };)*

        /// Every record of this module. Reading one tells only whether it is well-formed.
        pub const ALL: &[PublicRecord<()>] =
            &[$($name.parsed_by(|blob| ($name.parse)(blob).map(|_| ()))),*];
    };
}

public_records! {
    /// Absent before init, like the members, the shares and the keys below.
    DOMAIN: Domain = Domain, 0, decode;
    /// The voters, and the names of removed nodes.
    MEMBERS: Members = Members, 0, decode;
    /// The nodes that are admitted but no voters yet.
    ADMISSIONS: Admissions = Admissions, 0, decode;
    /// The complete sharing of the root key, and a pending one.
    SHARE_EPOCH: ShareEpoch = ShareEpoch, 0, decode;
    /// The highest number that a dealing has reserved.
    SHARE_COUNTER: ShareCounter = ShareCounter, 0, decode;
    /// The public part of the operators' key.
    OPERATOR_KEY: OperatorKey = OperatorKey, 0, decode;
    /// The domain keys, wrapped under the root key.
    DOMAIN_KEYS: DomainKeys = DomainKeys, 0, decode;
    /// The key that verifies audit checkpoints.
    PUBLIC_KEYS: PublicKeys = PublicKeys, 0, decode;
    /// When operators and nodes last proved their shares.
    SHARE_PROOFS: ShareProofs = ShareProofs, 0, decode;
    /// The newest verified backups.
    VERIFIED_BACKUPS: Backups = Backups, 0, decode;
    /// A backup up to this log index lacks the newest key version.
    NEWEST_KEY_VERSION: LogIndex = Backups, 1,
        |blob| Some(LogIndex(decode::<Backups>(blob)?.key_version_after_index));
    /// The key journal's mode. It has a record of its own, so that neither a backup nor a save
    /// conflicts with a new key.
    JOURNAL_SETTINGS: JournalSettings = Backups, 2, |blob| decode::<Backups>(blob)?.journal;
    /// What earlier recoveries have taken over from the key journal.
    JOURNAL_RESTORES: JournalRestores = Backups, 3, |blob| decode::<Backups>(blob)?.restores;
    /// The newest object of the key journal that a leader has read back.
    JOURNAL_OBJECT: ConfirmedObject = Backups, 4, |blob| decode::<Backups>(blob)?.journal_object;
    /// The identity of the key journal's repository.
    JOURNAL_REPOSITORY: JournalRepository = Backups, 5, |blob| decode::<Backups>(blob)?.repository;
    /// The start of the kept audit history. Absent before the first archiving.
    AUDIT_START: AuditCursor = AuditCursors, 0, decode;
    /// The running drill, and earlier results.
    DRILLS: Drills = Drills, 0, decode;
    /// Absent at level 1.
    FEATURE_LEVEL: FeatureLevel = FeatureLevel, 0, decode;
    /// Absent if every region is allowed.
    PLACEMENT: Placement = Placement, 0, decode;
    /// Exists while the domain serves only operators.
    CLIENT_HOLD: ClientHold = ClientHold, 0, decode;
    /// The rounds in which the members rewrite their files. Absent before the first round or backup.
    SWEEPS: Sweeps = Erasure, 0, |blob| decode::<Erasure>(blob)?.sweeps;
    /// Until this time, the domain may have missed copies of its keys. Absent: until now.
    UNWATCHED_UNTIL: u64 = Erasure, 1, |blob| decode::<Erasure>(blob)?.time_ms;
    /// The last beginning of a backup by hand, or of a restore drill.
    LAST_MANUAL_BACKUP: u64 = Erasure, 2, |blob| decode::<Erasure>(blob)?.time_ms;
}

/// Whether `id` is among [`ALL`].
pub fn is_fixed(id: &RecordId) -> bool {
    id.kind().is_public() && ALL.iter().any(|record| record.id == *id)
}

/// Reads a public record whose id varies, such as the cursor of a shipping target.
pub fn read_message<M: Message + Default>(
    view: &(impl View + ?Sized),
    id: RecordId,
) -> Result<Option<M>, ReadError> {
    read_with(view, id, decode)
}

/// Reads any record as it is stored, for a caller that copies or decrypts it.
pub fn read_bytes(
    view: &(impl View + ?Sized),
    record: RecordId,
) -> Result<Option<Vec<u8>>, ReadError> {
    read_with(view, record, |blob| Some(blob.to_vec()))
}

/// Reads any record through `parse`, which returns `None` for a malformed blob.
pub fn read_with<T>(
    view: &(impl View + ?Sized),
    record: RecordId,
    parse: impl FnOnce(&[u8]) -> Option<T>,
) -> Result<Option<T>, ReadError> {
    let Some(blob) = view.blob(&record)? else { return Ok(None) };
    parse(&blob).map(Some).ok_or(ReadError::Malformed { record })
}

fn decode<M: Message + Default>(blob: &[u8]) -> Option<M> {
    M::decode(blob).ok()
}
