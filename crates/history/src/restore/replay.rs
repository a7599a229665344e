//! Continues the source of a recovery with the changes in the key journal, offline and in memory.
//! `conclave_replica::recovery::rebuild` later repeats the result on the new disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_backup::{Chain, JournalCoverage, JournalObject};
use conclave_crypto::Key;
use conclave_kms::journal::SavedKey;
use conclave_proto::record::{JournalEntry, JournalRecord};
use conclave_seal::{EpochNumber, Keyring, OperatorKeyRecord};
use conclave_store::{Kind, MemoryStore, RecordId, SavedChange, public};
use zeroize::Zeroizing;

use crate::error::{PlanError, UNREADABLE_KEYS};
use crate::restore::source::Source;
use crate::restore::summary::{JournalSummary, KeySummary};
use crate::restore::time_limit::TimeLimit;
use crate::shares::decrypt_roots;

/// The result of a replay.
pub(super) struct Replay {
    state: ReplayedState,
    pub(super) chain: Chain,
    /// Why the chain ends early, if the objects themselves tell.
    pub(super) obstacle: Option<String>,
    /// Whether the operators' time limit has ended the chain.
    pub(super) has_reached_limit: bool,
    /// The keyring after the changes that the limit leaves out, which decrypts their audit entries too.
    pub(super) latest_keyring: Keyring,
}

/// The records after some changes, with their root keys.
struct ReplayedState {
    records: MemoryStore,
    roots: Vec<(EpochNumber, Key)>,
}

/// The first log entry of a disk that the lost group has replaced. Only entries that the disk does not
/// know as committed can differ from `objects`.
pub(super) fn find_replaced_entry(source: Source<'_>, objects: &[&JournalObject]) -> Option<u64> {
    let first_difference = |object: &&JournalObject| {
        let span = object.span.as_ref()?;
        let mut common =
            source.uncertain_checksums.range(span.after_index + 1..=object.name.log_index);
        common
            .find(|(index, own)| span.checksum_at(**index) != Some(**own))
            .map(|(index, _)| *index)
    };
    objects.iter().filter_map(first_difference).min()
}

impl Replay {
    /// Replays the chain in `objects`, up to the cluster time `until_ms` or the first `rejected` change.
    pub(super) fn run(
        source: Source<'_>,
        objects: &[&JournalObject],
        shares: &[Zeroizing<String>],
        until_ms: u64,
        rejected: &JournalCoverage,
    ) -> Result<Self, PlanError> {
        let mut chain =
            Chain::follow(source.records.state(), source.identity()?, objects.iter().copied());
        let mut obstacle = chain.conflict.map(|name| {
            format!("{name} contradicts the source or another object, so one of them may be forged")
        });
        if let Some((log_index, generation)) = find_unknown_shares(source, &chain, shares) {
            chain.cut_after(log_index - 1);
            obstacle = Some(format!(
                "the later changes need operator shares of generation {generation}; give these too"
            ));
        }
        let mut state = loop {
            match apply(source, &chain.changes, shares) {
                Err(PlanError::Replay(error)) => {
                    chain.cut_after(error.log_index.0 - 1);
                    obstacle = Some(error.to_string());
                }
                state => break state?,
            }
        };
        let latest_keyring = state.continue_source(source).keyring()?;
        let limit = TimeLimit { until_ms, source_ms: source.time_ms };
        let is_late = |change: &&Arc<SavedChange>| {
            limit.rejects(change.time.0) || rejected.covers(change.log_index())
        };
        let first_late = chain.changes.iter().find(is_late).map(|change| change.log_index());
        if let Some(log_index) = first_late {
            chain.cut_after(log_index - 1);
            if !rejected.covers(log_index) {
                chain.end_ms = chain.end_ms.max(until_ms);
            }
            obstacle = None;
            state = apply(source, &chain.changes, shares)?;
        }
        Ok(Self { state, chain, obstacle, has_reached_limit: first_late.is_some(), latest_keyring })
    }

    /// `source` with the replayed records. Its log indexes and its time stay as they are.
    pub(super) fn continue_source<'a>(&'a self, source: Source<'a>) -> Source<'a> {
        self.state.continue_source(source)
    }

    /// Adds the keys and the stored keys that the replay has brought to those that were salvaged.
    pub(super) fn count_keys(
        &self,
        source: Source<'_>,
        summary: &mut JournalSummary,
    ) -> Result<(), PlanError> {
        let before = source.records;
        let after = &self.state.records;
        let keyring_before = source.keyring()?;
        let keyring = self.continue_source(source).keyring()?;
        let mut saved_ms = BTreeMap::new();
        let mut stored_keys = BTreeSet::new();
        for change in &self.chain.changes {
            saved_ms.extend(
                change
                    .new_material()
                    .filter(|it| it.kind() == Kind::Key)
                    .map(|it| (it, change.time.0)),
            );
            stored_keys.extend(
                change.writes.iter().map(|it| it.record).filter(|it| it.kind() == Kind::StoredKey),
            );
        }
        for (record, saved_ms) in saved_ms {
            let Some(key) = read_key(after, &keyring, record)? else { continue };
            let had =
                read_key(before, &keyring_before, record)?.map(|it| it.versions_with_material());
            summary.keys.push(KeySummary {
                key_id: key.id().to_string(),
                is_new: had.is_none(),
                aliases: Vec::new(),
                is_replayed: true,
                is_disabled: key.is_disabled(),
                is_rotation_undone: false,
                versions: key.versions_with_material().saturating_sub(had.unwrap_or(0)),
                saved_ms,
            });
        }
        summary.keys.sort_by_key(|key| (!key.is_replayed, key.is_replayed.then_some(key.saved_ms)));
        for record in stored_keys {
            // A re-encryption rewrites a stored key without a change.
            match (public::read_bytes(before, record)?, public::read_bytes(after, record)?) {
                (None, Some(_)) => summary.stored_keys.created += 1,
                (Some(old), Some(new)) => {
                    let old = keyring_before
                        .decrypt_record(&record, &old)
                        .map_err(|_| UNREADABLE_KEYS)?;
                    let new = keyring.decrypt_record(&record, &new).map_err(|_| UNREADABLE_KEYS)?;
                    summary.stored_keys.changed += usize::from(!old.ct_eq_secret(&new));
                }
                (_, None) => {}
            }
        }
        Ok(())
    }
}

impl ReplayedState {
    fn continue_source<'a>(&'a self, source: Source<'a>) -> Source<'a> {
        Source { records: &self.records, roots: &self.roots, ..source }
    }
}

fn apply(
    source: Source<'_>,
    changes: &[Arc<SavedChange>],
    shares: &[Zeroizing<String>],
) -> Result<ReplayedState, PlanError> {
    let mut records = source.records.clone();
    for change in changes {
        records.replay(change)?;
    }
    let operator = OperatorKeyRecord::RECORD.read(&records)?;
    let operator = operator.ok_or(PlanError::NotInitialized("the operator key"))?;
    let (_, mut roots) = decrypt_roots(source.domain, &operator, shares)?;
    // A disk may have proved only some of its root keys.
    if OperatorKeyRecord::RECORD.read(source.records)? == Some(operator) {
        roots.retain(|(epoch, _)| source.roots.iter().any(|(own, _)| own == epoch));
    }
    Ok(ReplayedState { records, roots })
}

/// The log index and the generation of the first new operator shares that are not among `shares`.
fn find_unknown_shares(
    source: Source<'_>,
    chain: &Chain,
    shares: &[Zeroizing<String>],
) -> Option<(u64, u64)> {
    let mut first_unknown = None;
    for change in &chain.changes {
        let Some(Ok(record)) =
            change.written_blob(public::OPERATOR_KEY.id).map(OperatorKeyRecord::parse)
        else {
            continue;
        };
        let newest = OperatorKeyRecord { previous: None, ..record };
        first_unknown = match decrypt_roots(source.domain, &newest, shares) {
            // The generations in between are not needed.
            Ok(_) => None,
            Err(_) => first_unknown.or(Some((change.log_index(), newest.generation.0))),
        };
    }
    first_unknown
}

fn read_key(
    records: &MemoryStore,
    keyring: &Keyring,
    record: RecordId,
) -> Result<Option<SavedKey>, PlanError> {
    let Some(blob) = public::read_bytes(records, record)? else { return Ok(None) };
    let records = vec![JournalRecord { id: record.to_bytes().to_vec(), blob }];
    SavedKey::decrypt(&JournalEntry { records }, keyring).map(Some).map_err(|_| UNREADABLE_KEYS)
}
