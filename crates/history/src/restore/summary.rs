//! What a plan tells the operators before they confirm.

use std::collections::{BTreeMap, BTreeSet};

use conclave_backup::JournalProblem;
use conclave_kms::journal::{JournalMode, StoredKeySummary};
use conclave_proto::audit::Entry;
use conclave_proto::v1::KeyStoreObject;
use conclave_store::Revision;

/// The statement for the operators.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JournalSummary {
    /// `None` without continuous backup.
    pub replay: Option<ReplaySummary>,
    /// The saved changes that are not replayed.
    pub left_out: SavedEntries,
    /// Whether a gap, a later history or the time limit brings a client hold.
    pub holds_clients: bool,
    /// The time of the source, if that is after the time limit. Nothing can take its changes out.
    pub late_source_ms: Option<u64>,
    /// Whether an earlier recovery has rejected changes, whose keys nobody has imported.
    pub has_rejected: bool,
    /// The newest backup of a later history than the source's, with its location.
    pub later_history: Option<String>,
    /// The configured location, if it has no backup of the domain.
    pub empty_location: Option<String>,
    /// The repositories that were read.
    pub locations: Vec<String>,
    /// The mode that the recovered domain keeps.
    pub mode: JournalMode,
    /// The keys that come back or gain versions, the newest last.
    pub keys: Vec<KeySummary>,
    /// For each key id, the times of the creations, rotations and imports that are not undone.
    pub change_times_ms: BTreeMap<String, BTreeSet<u64>>,
    /// The ids of the accounts that come back with their keys, but without principals.
    pub missing_accounts: BTreeSet<String>,
    /// The objects in key stores that the salvaged or revived keys need.
    pub store_objects: Vec<KeyStoreObject>,
    /// The stored keys that come back or change.
    pub stored_keys: StoredKeySummary,
    /// The keys and stored keys that the recovery cannot add.
    pub skipped: Vec<SkippedKey>,
    /// The ids of the saved keys that stay out, because this history has destroyed them.
    pub destroyed: Vec<String>,
    /// The ids of the keys whose saved material stays out, because this history has deleted it, or has
    /// not imported it into its replica.
    pub withheld: Vec<String>,
    /// The ids of the keys that a revival was asked for, and that no file of the repository has.
    pub not_found: Vec<String>,
    /// The erased keys that stay out of the revival of their account, with the time of each erasure.
    pub erased_left_out: BTreeMap<String, u64>,
    /// The erased keys that come back because the operators have named them, likewise.
    pub erased_revived: BTreeMap<String, u64>,
    /// The ids of the revived keys whose properties, policy or aliases come from an abandoned history.
    pub from_other_history: Vec<String>,
    /// The ids of the keys and stored keys that bring back something that somebody has deleted.
    pub undeleted: Vec<String>,
    /// For each key that gains material: the residency rules that have pinned it, and would not now.
    pub missing_rules: BTreeMap<String, BTreeSet<String>>,
    /// The objects that cannot be used.
    pub problems: Vec<JournalProblem>,
    /// The objects that were read behind delete markers.
    pub hidden: Vec<String>,
    /// A clause for each repository whose hidden objects could not be seen.
    pub unseen: Vec<String>,
    /// Why a repository could not be read.
    pub listing_error: Option<String>,
    /// Where the source's nodes kept the journal, if the given repository is neither that one nor a copy.
    pub unread_location: Option<String>,
    /// The objects after [`JournalOptions::until_ms`](crate::JournalOptions::until_ms).
    pub ignored_objects: usize,
    /// The cluster time of the newest object that is used.
    pub last_ms: Option<u64>,
    /// Whether the journal was off for a time after the source, and so may lack keys.
    pub was_interrupted: bool,
    /// The feature level to which the recovery raises the domain, because the keys need it.
    pub raised_level: Option<u32>,
}

/// The audit entries of saved changes. `None` for an entry under an unknown key.
pub type SavedEntries = BTreeMap<Revision, Option<Entry>>;

/// How far the saved changes have continued the source.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReplaySummary {
    /// The recovered domain has every change up to this Raft log index.
    pub log_index: u64,
    /// The cluster time of the recovered records.
    pub time_ms: u64,
    /// The replayed changes.
    pub changes: SavedEntries,
    /// The last log entries of a disk, which are dropped because the lost group has replaced them.
    pub replaced_entries: u64,
    /// Why later changes of the same history cannot be replayed.
    pub gap: Option<String>,
}

/// A key that gains material.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySummary {
    /// The id, as in the key's ARN.
    pub key_id: String,
    /// Whether the source lacks the whole key.
    pub is_new: bool,
    /// The aliases that a salvaged new key gets, if they are free.
    pub aliases: Vec<String>,
    /// Whether the key comes back as it was, and not by salvage.
    pub is_replayed: bool,
    /// Whether the key comes back disabled.
    pub is_disabled: bool,
    /// Whether the key cannot rotate by itself, and so does not encrypt with its newest version.
    pub is_rotation_undone: bool,
    /// The number of added versions.
    pub versions: u32,
    /// The cluster time at which the key was last saved.
    pub saved_ms: u64,
}

/// A key whose saved material stays in the repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedKey {
    /// The id, as in the key's ARN, or the id of a stored key.
    pub key_id: String,
    /// Text for operators.
    pub reason: String,
}
