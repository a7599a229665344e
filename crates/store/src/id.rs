//! Identifiers of records, child sets and txns, and newtypes for time and log positions.
//!
//! A *record* is one replicated object: an id and a *blob*, the stored content. A *txn* is a
//! transaction on records. A *domain* is one Raft group with its records. The kinds below refer to
//! these keys:
//!
//! - The *root key* is split among the nodes by Shamir sharing. A *share epoch* is one numbered
//!   split.
//! - The *domain keys* encrypt the blobs, and are wrapped under the root key. A *sealed* node does
//!   not have the root key, so a sealed node cannot decrypt.
//! - The *operator key* is split among people, the operators.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Bound;

/// The type of a record. Kinds below 32 are public: stored unencrypted, so that
/// sealed nodes can read them. For the remaining kinds, the node that proposes a write encrypts the
/// blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Kind {
    /// Name and parameters of the domain.
    Domain = 1,
    /// The members: names, regions, zones, addresses.
    Members = 2,
    /// Nodes admitted but not yet members.
    Admissions = 3,
    /// Verification keys and check value of a share epoch.
    ShareEpoch = 4,
    /// The number of the newest share epoch.
    ShareCounter = 5,
    /// A generation of the operator key.
    OperatorKey = 6,
    /// The domain keys, wrapped under the root key.
    DomainKeys = 7,
    /// The public key that verifies audit checkpoints.
    PublicKeys = 8,
    /// When operators and HSMs last proved that they still have their shares.
    ShareProofs = 9,
    /// The newest verified backups, and the state of the key journal.
    Backups = 10,
    /// How far the audit log was shipped and archived.
    AuditCursors = 11,
    /// The running drill, and the results of earlier drills.
    Drills = 12,
    /// The [feature level](crate::feature_level) of the domain.
    FeatureLevel = 13,
    /// The allowed regions and the survival goal.
    Placement = 14,
    /// Keeps all clients but operators out, after a recovery.
    ClientHold = 15,
    /// The renewals and revocations that descend from one certificate.
    CertificateFamily = 16,
    /// Marks a key or a stored key that has changed since the key journal saved it.
    Unsaved = 17,
    /// The sweeps that erase destroyed keys, and the copies that they cannot reach.
    Erasure = 18,
    /// The key for deriving record ids from names.
    IndexKey = 32,
    /// A numbered key that encrypts audit entries.
    AuditKey = 34,
    /// The private key that signs audit checkpoints.
    AuditSigningKey = 35,
    /// A KMS key with all its versions (backing keys).
    Key = 64,
    /// An alias of a key.
    Alias = 65,
    /// A principal and its policies.
    Principal = 66,
    /// A key policy, a child of the key.
    KeyPolicy = 67,
    /// A grant, a child of the key.
    Grant = 68,
    /// An action that runs at a given time: see [`RecordId::scheduled`].
    ScheduledAction = 69,
    /// The marker that remains after an object is destroyed.
    Tombstone = 70,
    /// A role with its identity policies.
    Role = 71,
    /// The domain's settings for access control, a singleton.
    AccessSettings = 72,
    /// An open approval request, a child of the requester's principal.
    Approval = 73,
    /// The residency rules.
    Residency = 74,
    /// A link to another domain, a child of the domain.
    Link = 75,
    /// A change of a multi-region key that another domain must hear about, a child of the link.
    SyncTask = 76,
    /// An entry of the inventory of certificates.
    CertificateEntry = 77,
    /// The issuing CA with its key, a singleton.
    IssuingCa = 78,
    /// An issuer of OIDC tokens, a child of the domain.
    Issuer = 79,
    /// The subjects that may take a role.
    RoleTrusts = 80,
    /// The services that have a managed key, a singleton.
    Services = 83,
    /// An account besides the first, a child of the domain.
    Account = 88,
    /// The names and quotas of all these accounts, a singleton.
    AccountIndex = 89,
    /// A data key that the domain keeps for a caller, a child of the key that encrypts it.
    StoredKey = 90,
    /// Leads from a name to a stored key, a child of the same key.
    StoredKeyName = 91,
    /// Counts how often a kind of right was taken away from one key, principal or role.
    Removals = 92,
    /// An HSM or another KMS that some keys need, a child of its account.
    KeyStore = 93,
    /// Counts a key for its store, a child of the store.
    KeyStoreKey = 94,
}

impl Kind {
    /// All kinds, in ascending order.
    pub const ALL: [Kind; 46] = [
        Kind::Domain,
        Kind::Members,
        Kind::Admissions,
        Kind::ShareEpoch,
        Kind::ShareCounter,
        Kind::OperatorKey,
        Kind::DomainKeys,
        Kind::PublicKeys,
        Kind::ShareProofs,
        Kind::Backups,
        Kind::AuditCursors,
        Kind::Drills,
        Kind::FeatureLevel,
        Kind::Placement,
        Kind::ClientHold,
        Kind::CertificateFamily,
        Kind::Unsaved,
        Kind::Erasure,
        Kind::IndexKey,
        Kind::AuditKey,
        Kind::AuditSigningKey,
        Kind::Key,
        Kind::Alias,
        Kind::Principal,
        Kind::KeyPolicy,
        Kind::Grant,
        Kind::ScheduledAction,
        Kind::Tombstone,
        Kind::Role,
        Kind::AccessSettings,
        Kind::Approval,
        Kind::Residency,
        Kind::Link,
        Kind::SyncTask,
        Kind::CertificateEntry,
        Kind::IssuingCa,
        Kind::Issuer,
        Kind::RoleTrusts,
        Kind::Services,
        Kind::Account,
        Kind::AccountIndex,
        Kind::StoredKey,
        Kind::StoredKeyName,
        Kind::Removals,
        Kind::KeyStore,
        Kind::KeyStoreKey,
    ];

    /// Whether records of this kind are stored unencrypted.
    pub const fn is_public(self) -> bool {
        self.byte() < 32
    }

    /// The first byte of an encoded record id.
    pub const fn byte(self) -> u8 {
        self as u8
    }

    /// Returns `None` for a kind that is unknown to this version.
    pub fn from_byte(byte: u8) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.byte() == byte)
    }

    /// The range of this kind's ids greater than `after`, which may be of any kind. `None` if the
    /// range is empty.
    pub(crate) fn ids_after(
        self,
        after: Option<&RecordId>,
    ) -> Option<(Bound<RecordId>, Bound<RecordId>)> {
        let (first, last) = (RecordId::singleton(self), RecordId::new(self, [0xff; 16]));
        let start = match after {
            Some(after) if *after >= last => return None,
            Some(after) if *after >= first => Bound::Excluded(*after),
            _ => Bound::Included(first),
        };
        Some((start, Bound::Included(last)))
    }
}

/// The id of a record: the kind and 16 bytes. Ids sort like their 17-byte encoding.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct RecordId {
    kind: Kind,
    id: [u8; 16],
}

/// Compares numbers instead of bytes, because each lookup of a record compares dozens of ids.
impl Ord for RecordId {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let by_id = u128::from_be_bytes(self.id).cmp(&u128::from_be_bytes(other.id));
        self.kind.cmp(&other.kind).then(by_id)
    }
}

impl PartialOrd for RecordId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl RecordId {
    /// Length of an encoded record id.
    pub const LEN: usize = 17;

    /// Creates an id from its parts.
    pub const fn new(kind: Kind, id: [u8; 16]) -> RecordId {
        RecordId { kind, id }
    }

    /// The id of the only record of `kind`: sixteen zero bytes.
    pub const fn singleton(kind: Kind) -> RecordId {
        RecordId { kind, id: [0; 16] }
    }

    /// The id of a numbered record. The last eight bytes hold the number, big-endian.
    pub const fn numbered(kind: Kind, number: u64) -> RecordId {
        RecordId { kind, id: (number as u128).to_be_bytes() }
    }

    /// The id of an action scheduled for `at`. Ids sort by time, so the first record is due first.
    /// `suffix` distinguishes actions with equal times.
    pub fn scheduled(at: TimeMs, suffix: [u8; 8]) -> RecordId {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&at.0.to_be_bytes());
        id[8..].copy_from_slice(&suffix);
        RecordId { kind: Kind::ScheduledAction, id }
    }

    /// The time of a [`RecordId::scheduled`] record. `None` for other kinds.
    pub fn due_at(&self) -> Option<TimeMs> {
        let at = self.id.first_chunk().filter(|_| self.kind == Kind::ScheduledAction)?;
        Some(TimeMs(u64::from_be_bytes(*at)))
    }

    /// Parses kind byte ‖ id.
    pub fn parse(bytes: &[u8]) -> Result<RecordId, RecordIdError> {
        let (&kind, id) = bytes.split_first().ok_or(RecordIdError::Length { length: 0 })?;
        let id = id.try_into().map_err(|_| RecordIdError::Length { length: bytes.len() })?;
        let kind = Kind::from_byte(kind).ok_or(RecordIdError::UnknownKind { kind })?;
        Ok(RecordId { kind, id })
    }

    /// The type of the record.
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// The sixteen bytes after the kind.
    pub const fn id(&self) -> &[u8; 16] {
        &self.id
    }

    /// The number of a [`RecordId::numbered`] record. `None` unless the first eight bytes are zero.
    pub fn number(&self) -> Option<u64> {
        let number = u128::from_be_bytes(self.id);
        u64::try_from(number).ok()
    }

    /// Encodes the id as kind byte ‖ id.
    pub fn to_bytes(self) -> [u8; RecordId::LEN] {
        let mut bytes = [0; RecordId::LEN];
        bytes[0] = self.kind.byte();
        bytes[1..].copy_from_slice(&self.id);
        bytes
    }
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/", self.kind)?;
        self.id.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An error from parsing a record id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum RecordIdError {
    /// The sender is at fault.
    #[error("the record id has {length} bytes instead of 17")]
    Length { length: usize },
    #[error("record kind {kind} is unknown to this version; upgrade this node")]
    UnknownKind { kind: u8 },
}

/// Identifies all records of a kind under a parent, such as the aliases of a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChildSet {
    /// The parent, which need not exist.
    pub parent: RecordId,
    /// The kind of the children.
    pub kind: Kind,
}

impl ChildSet {
    /// The records of `kind` under `parent`.
    pub const fn new(parent: RecordId, kind: Kind) -> ChildSet {
        ChildSet { parent, kind }
    }
}

impl fmt::Display for ChildSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} under {}", self.kind, self.parent)
    }
}

impl fmt::Debug for ChildSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimeMs(pub u64);

/// Position in the Raft log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogIndex(pub u64);

impl fmt::Display for LogIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The position at which a txn committed: a Raft log entry, and an offset in the entry's batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// The log entry that contains the batch.
    pub log_index: LogIndex,
    /// The offset in the batch, from 0.
    pub position: u32,
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.log_index, self.position)
    }
}

/// The unique id of a txn. Each node sends its txns in a client session (Raft dissertation, section
/// 6.3), and a session never reuses a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TxnId {
    /// The session id: the index of the log entry that registered the session.
    pub session: u64,
    /// The number of the txn in the session, from 1.
    pub sequence: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_ids_read_back_and_sort_as_their_bytes_do() {
        let ids = [
            RecordId::singleton(Kind::Domain),
            RecordId::numbered(Kind::AuditKey, 7),
            RecordId::numbered(Kind::AuditKey, 256),
            RecordId::new(Kind::Key, [0xff; 16]),
            RecordId::new(Kind::Alias, [0; 16]),
        ];
        for pair in ids.windows(2) {
            assert!(pair[0] < pair[1] && pair[0].to_bytes() < pair[1].to_bytes());
        }
        for id in ids {
            assert_eq!(RecordId::parse(&id.to_bytes()), Ok(id));
        }
        assert_eq!(ids[1].number(), Some(7));
        assert_eq!(ids[3].number(), None);
        assert_eq!(ids[4].to_string(), "Alias/00000000000000000000000000000000");
    }

    /// The next due action is found by listing the first record.
    #[test]
    fn scheduled_actions_sort_by_time() {
        let due = |at, suffix| RecordId::scheduled(TimeMs(at), [suffix; 8]);
        let ids = [due(0, 9), due(255, 0), due(256, 0), due(256, 1), due(u64::MAX, 0)];
        assert!(ids.is_sorted());
        assert_eq!(ids.map(|id| id.due_at().unwrap().0), [0, 255, 256, 256, u64::MAX]);
        assert_eq!(RecordId::numbered(Kind::Key, 7).due_at(), None);
    }

    #[test]
    fn wrong_length_and_unknown_kind_are_distinct_errors() {
        assert_eq!(RecordId::parse(&[]), Err(RecordIdError::Length { length: 0 }));
        assert_eq!(RecordId::parse(&[1; 18]), Err(RecordIdError::Length { length: 18 }));
        assert_eq!(RecordId::parse(&[200; 17]), Err(RecordIdError::UnknownKind { kind: 200 }));
    }

    #[test]
    fn only_kinds_below_32_are_public() {
        for kind in Kind::ALL {
            assert_eq!(kind.is_public(), kind.byte() < 32);
            assert_eq!(Kind::from_byte(kind.byte()), Some(kind));
        }
        assert!(Kind::ALL.is_sorted());
    }
}
