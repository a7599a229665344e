//! Rounds, reports and EraseKey, and rule 7: an erasure counts only what its own history has seen, and
//! nothing undoes it silently.
//!
//! The reports ignore the repository, which here stands for the copies that people made. The model in
//! `conclave-models` follows the key through the files.

use std::collections::BTreeMap;

use conclave_audit::erasure::ERASURE_UNDONE;
use conclave_audit::parameters::REVIVED_BY;
use conclave_kms::erasure::{ErasureState, Outside, Survey};
use conclave_kms::{Action, KeyId, Request};
use conclave_proto::Feature;
use conclave_proto::audit::Entry;
use conclave_proto::record::{self, ObstacleKind, Tombstone};
use conclave_store::{Kind, RecordId, View};
use prost::Message;

use crate::site::Site;
use crate::world::{World, is_multi_region};

/// Longer than the skew of two decisions.
const PAUSE_MS: u64 = 60_000;
/// The kinds of copies that only the domain's own records can rule out.
const WATCHED: [Outside; 4] = [
    Outside::ManualBackup,
    Outside::FormerNode,
    Outside::FormerRepository,
    Outside::BucketVersions,
];

/// By the id of the key's record.
pub(crate) type Tombstones = BTreeMap<RecordId, Tombstone>;

/// What has really happened at a site since its last recovery.
#[derive(Clone, Default)]
pub(crate) struct SweepLedger {
    /// The start of each round in which the only member has reported.
    rounds_ms: Vec<u64>,
    /// Whether its last report has an obstacle.
    has_doubt: bool,
    /// When the site last got a key that it had never heard of.
    imported_ms: u64,
}

impl Site {
    pub(crate) fn tombstones(&self) -> Tombstones {
        let read = |id: RecordId| {
            let blob = self.store.blob(&id).unwrap().unwrap();
            let plaintext = self.keyring.decrypt_record(&id, &blob).unwrap();
            (RecordId::new(Kind::Key, *id.id()), Tombstone::decode(plaintext.expose()).unwrap())
        };
        self.store.list(Kind::Tombstone, None, usize::MAX).into_iter().map(read).collect()
    }

    fn erasure_state(&self) -> Option<ErasureState> {
        let has_erasure = Feature::Erasure.is_in(self.store.feature_level());
        has_erasure.then(|| ErasureState::read(&self.store).unwrap())
    }

    /// Checks that a recovery has voided all rounds and reports.
    pub(crate) fn check_no_report_survives(&self) {
        let Some(state) = self.erasure_state() else { return };
        let record = state.sweeps.stored();
        let is_void = record.round.is_none() && record.members.is_empty() && !state.is_erased(0);
        assert!(is_void, "rule 7: a report has survived a recovery\n{record:?}");
    }

    /// Checks that these replayed records lack a key that `lost` has erased, unless they are from before
    /// the erasure, or from another history.
    pub(crate) fn check_erasures_stay(&self, lost: &Site) {
        if self.recovery_ms() != lost.recovery_ms() {
            return;
        }
        for (key, tombstone) in lost.tombstones() {
            let Some(erased) = tombstone.erased else { continue };
            let is_older = self.store.state().time().0 < erased.time_ms;
            let is_back = self.store.digest(&key).is_some();
            assert!(is_older || !is_back, "rule 7: a later state has an erased key\n{key:?}");
        }
    }
}

impl World {
    /// Lets time pass, so that the leader starts a round if a tombstone awaits erasure.
    pub(crate) fn start_round(&mut self, at: usize) {
        self.pass_week();
        self.outside.now_ms += PAUSE_MS;
        let now_ms = self.outside.now_ms;
        let site = &mut self.sites[at];
        let Some(mut state) = site.erasure_state() else { return };
        let awaiting = site.tombstones().into_values().filter(|it| it.erased.is_none());
        let Some(destroyed_ms) = awaiting.map(|it| it.destroyed_ms).min() else { return };
        assert!(state.sweeps.is_round_due(destroyed_ms, now_ms), "rule 7: no round begins");
        let voters = state.voter_ids();
        let number = state.sweeps.start_round(&voters, false, now_ms);
        site.commit_event(&mut self.outside, "SweepFiles", &[], vec![state.sweeps.to_write()]);
        self.note(at, format!("round {number}"));
    }

    /// The only member reports in the newest round, perhaps once more, and sometimes with an obstacle.
    pub(crate) fn report_sweep(&mut self, at: usize) {
        let has_doubt = self.pick(8) == 0;
        let site = &mut self.sites[at];
        let Some(mut state) = site.erasure_state() else { return };
        let Some(round) = state.sweeps.stored().round.clone() else { return };
        let survey = match has_doubt {
            true => Survey::doubt(ObstacleKind::UnreadableRepository, "memory"),
            false => Survey::CLEAN,
        };
        let voters = state.voter_ids();
        assert!(state.sweeps.report(
            &voters,
            voters[0],
            round.number,
            &survey,
            self.outside.now_ms
        ));
        site.commit_event(&mut self.outside, "SweepFiles", &[], vec![state.sweeps.to_write()]);
        site.swept.has_doubt = has_doubt;
        if !site.swept.rounds_ms.contains(&round.started_ms) {
            site.swept.rounds_ms.push(round.started_ms);
        }
        self.note(at, format!("report in round {}, doubt: {has_doubt}", round.number));
    }

    /// Tries EraseKey for every tombstone. It must succeed just once, after two rounds of this history.
    pub(crate) fn erase_keys(&mut self, at: usize) {
        if self.sites[at].erasure_state().is_none() {
            return;
        }
        for (key, tombstone) in self.sites[at].tombstones() {
            let site = &self.sites[at];
            let rounds = site.swept.rounds_ms.iter().filter(|it| **it > tombstone.destroyed_ms);
            let is_due = rounds.count() >= 2 && !site.swept.has_doubt && tombstone.erased.is_none();
            let record = RecordId::new(Kind::Tombstone, *key.id());
            let request = site
                .with_context(&mut self.outside, |it| Request::erase_key(it, record, &tombstone));
            let is_erased = self.run(at, &request.unwrap()).is_ok();
            assert!(is_due || !is_erased, "rule 7: a key is erased too early, or twice\n{key:?}");
            assert!(is_erased || !is_due, "rule 7: a swept key is not erased\n{key:?}");
            if is_erased {
                self.check_scope(at, key);
            }
        }
    }

    /// The scope lists what the domain cannot know, and nothing else, because nobody here makes a copy
    /// that it could see.
    fn check_scope(&self, at: usize, key: RecordId) {
        let site = &self.sites[at];
        let tombstone = site.tombstones().remove(&key).unwrap();
        let outside = tombstone.erased.unwrap().outside;
        let listed =
            WATCHED.iter().filter(|kind| outside.iter().any(|it| it == kind.name())).count();
        let unwatched_ms = site.recovery_ms().max(site.swept.imported_ms);
        if tombstone.created_ms.unwrap() <= unwatched_ms {
            assert!(listed == WATCHED.len(), "rule 7: a scope omits an unknown kind\n{outside:?}");
        } else if unwatched_ms == 0 {
            assert!(listed == 0, "rule 7: a scope lists a copy that nobody made\n{outside:?}");
        }
    }

    /// Checks the keys that the transaction with `entry` has added to `keys_before`. Only a revival brings
    /// an erased key back, unless it is a new copy of a multi-region key.
    pub(crate) fn observe_new_keys(
        &mut self,
        at: usize,
        action: Action,
        entry: &Entry,
        keys_before: &BTreeMap<RecordId, record::Key>,
        tombstones_before: &Tombstones,
    ) {
        let site = &mut self.sites[at];
        let parameter =
            |name: &str| entry.parameters.iter().find(|it| it.name == name).map(|it| &it.value);
        let is_restored = action == Action::RestoreKey;
        for record in site.store.list(Kind::Key, None, usize::MAX) {
            if keys_before.contains_key(&record) {
                continue;
            }
            let tombstone = tombstones_before.get(&record);
            if is_restored && tombstone.is_none() {
                site.swept.imported_ms = self.outside.now_ms;
            }
            let erased = tombstone.and_then(|it| it.erased.as_ref());
            let is_cited = parameter(ERASURE_UNDONE) == erased.map(|it| &it.request_id);
            assert!(
                is_cited || !is_restored,
                "rule 7: an entry cites the wrong erasure\n{entry:?}"
            );
            let is_revived = is_restored && parameter(REVIVED_BY).is_some();
            assert!(
                erased.is_none() || is_revived || is_multi_region(KeyId::new(*record.id())),
                "rule 7: an erased key is back without a revival\n{entry:?}"
            );
        }
    }
}
