//! A revival, and what it may change.

use std::collections::BTreeMap;

use conclave_backup::{JournalCoverage, JournalFault};
use conclave_history::{ImportPlan, Query, Revival, Selection};
use conclave_input::time::DAY_MS;
use conclave_kms::erasure::{ErasureState, Survey, read_awaiting};
use conclave_kms::{KeyId, Request, Response};
use conclave_proto::record::KeyState;
use conclave_proto::{Feature, v1};
use conclave_store::{Kind, RecordId, View};

use crate::recovery::{Opened, Recovery};
use crate::repository::Repository;
use crate::site::ACCOUNT;
use crate::start::Start;
use crate::world::World;

#[test]
fn an_erased_key_comes_back_by_its_name_but_not_with_its_account() {
    let mut world = Start::new(Feature::LEVEL_MAX).begin(1);
    let [erased, destroyed] = [create_key(&mut world), create_key(&mut world)];
    world.back_up(0);
    // The people's own copy of the repository, which no erasure reaches.
    let copy = world.repositories[world.sites[0].repository].clone();
    world.schedule_deletion(0, erased);
    world.schedule_deletion(0, destroyed);
    world.pass_week();
    erase_key(&mut world, erased);
    let listed = BTreeMap::from([(erased.to_string(), world.outside.now_ms)]);

    let account = Selection::Account(ACCOUNT.to_owned());
    let ImportPlan { staged, summary } = world.plan_revival(0, &copy, &account);
    assert_eq!(summary.erased_left_out, listed);
    assert!(summary.erased_revived.is_empty() && summary.not_found.is_empty(), "{summary:#?}");
    world.add_staged(0, &staged, &summary);
    assert!(world.key(0, destroyed).is_some() && world.key(0, erased).is_none());

    let named = Selection::Keys(vec![erased.into()]);
    let summary = world.plan_revival(0, &Repository::default(), &named).summary;
    assert!(summary.erased_revived.is_empty(), "no file has the key: {summary:#?}");
    let ImportPlan { staged, summary } = world.plan_revival(0, &copy, &named);
    assert_eq!(summary.erased_revived, listed);
    assert!(summary.erased_left_out.is_empty(), "{summary:#?}");
    world.add_staged(0, &staged, &summary);
    assert!(world.key(0, erased).is_some());
}

#[test]
fn a_revival_misses_a_lost_object_but_not_an_expired_one() {
    let mut world = Start::new(Feature::LEVEL_MAX).begin(1);
    let mode = "follow".to_owned();
    world.call(0, v1::SetBackupJournalRequest { mode, adopt: false }).unwrap();
    let save = |world: &mut World| {
        world.save(0, true);
        world.commit_delayed();
    };
    save(&mut world);
    let create_saved_key = |world: &mut World| {
        let key = create_key(world);
        save(world);
        key
    };
    let key = create_saved_key(&mut world);
    world.prune(0, 1);
    create_saved_key(&mut world);
    world.schedule_deletion(0, key);
    world.pass_week();
    save(&mut world);
    let mut repository = world.repositories[world.sites[0].repository].clone();
    let journal = repository.read_journal(world.sites[0].id(), &JournalCoverage::default());
    assert_eq!(journal.problems.len(), 1, "the oldest object refers to an expired one");
    let named = Selection::Keys(vec![key.into()]);

    let summary = world.plan_revival(0, &repository, &named).summary;
    assert_eq!((summary.keys.len(), summary.problems), (1, Vec::new()));

    let (lost, _) = repository.objects.pop_first().unwrap();
    let summary = world.plan_revival(0, &repository, &named).summary;
    assert_eq!(summary.problems, [JournalFault::Missing.of(lost)]);
}

#[test]
fn a_revival_misses_a_hole_in_an_earlier_history_but_not_its_oldest_object() {
    let mut world = Start::new(Feature::LEVEL_MAX).begin(1);
    let mode = "follow".to_owned();
    world.call(0, v1::SetBackupJournalRequest { mode, adopt: false }).unwrap();
    let save = |world: &mut World| {
        world.save(0, true);
        world.commit_delayed();
    };
    let restore = |world: &mut World| {
        let repository = &world.repositories[world.sites[0].repository];
        let records = repository.read_snapshot(repository.backups.last().unwrap().manifest());
        let (records, region) = (records.unwrap(), world.sites[0].region);
        assert!(world.recover(0, Recovery { records, is_disk: false, until_ms: None, region }));
        save(world);
        world.sites[0].recovery_ms()
    };
    save(&mut world);
    let second_history = restore(&mut world);
    let first_index = world.sites[0].roster().last_recovery().log_index;
    let keys = [(); 3].map(|()| {
        let key = create_key(&mut world);
        save(&mut world);
        key
    });
    let last_index = world.sites[0].applied();
    restore(&mut world);
    world.schedule_deletion(0, keys[0]);
    world.pass_week();
    save(&mut world);

    // The first history's backup stays, and the second one's has expired.
    let mut repository = world.repositories[0].clone();
    repository.backups.retain(|it| it.contents.recovery_ms != second_history);
    let names = repository.objects.keys().copied();
    let names =
        Vec::from_iter(names.filter(|it| (first_index..=last_index).contains(&it.log_index)));
    assert!(names.len() >= 3, "{names:?}");
    let problems_without = |name| {
        let mut repository = repository.clone();
        repository.objects.remove(&name);
        let named = Selection::Keys(vec![keys[0].into()]);
        world.plan_revival(0, &repository, &named).summary.problems
    };
    assert_eq!(problems_without(names[0]), []);
    assert_eq!(problems_without(names[1]), [JournalFault::Missing.of(names[1])]);
}

fn create_key(world: &mut World) -> KeyId {
    let created = world.call(0, v1::CreateKeyRequest::default());
    let Ok(Response::CreateKey(created)) = created else { panic!("the key is refused") };
    KeyId::parse(&created.key_metadata.unwrap().key_id).unwrap()
}

/// Completes two rounds with clean reports in the first domain, and then erases only `key`.
fn erase_key(world: &mut World, key: KeyId) {
    for _ in 0..2 {
        world.outside.now_ms += DAY_MS;
        let now_ms = world.outside.now_ms;
        let mut state = ErasureState::read(&world.sites[0].store).unwrap();
        let voters = state.voter_ids();
        let round = state.sweeps.start_round(&voters, false, now_ms);
        for &voter in &voters {
            assert!(state.sweeps.report(&voters, voter, round, &Survey::CLEAN, now_ms));
        }
        let writes = vec![state.sweeps.to_write()];
        world.sites[0].commit_event(&mut world.outside, "SweepFiles", &[], writes);
    }
    let record = RecordId::new(Kind::Tombstone, *key.bytes());
    let request = world.sites[0].with_context(&mut world.outside, |context| {
        let tombstone = read_awaiting(context, record).unwrap().expect("the key is destroyed");
        Request::erase_key(context, record, &tombstone).unwrap()
    });
    assert!(world.run(0, &request).is_ok(), "the erasure is refused");
}

impl World {
    /// `conclave backup import-keys`, for a destroyed key or for the whole account.
    pub(crate) fn revive(&mut self, at: usize) {
        let store = &self.sites[at].store;
        let tombstones = store.list(Kind::Tombstone, None, usize::MAX);
        if tombstones.is_empty() || !Feature::RevivedKeys.is_in(store.feature_level()) {
            return;
        }
        let mut keys: Vec<_> = tombstones.iter().map(|it| KeyId::new(*it.id())).collect();
        let is_whole_account = self.pick(3) == 0;
        let selection = match is_whole_account {
            true => Selection::Account(ACCOUNT.to_owned()),
            false => {
                keys = vec![keys[self.pick(keys.len())]];
                Selection::Keys(vec![keys[0].into()])
            }
        };
        if !is_whole_account && self.pick(2) == 0 {
            self.revive_from_older_copy(at, &selection);
        }
        let repository = &self.repositories[self.sites[at].repository];
        let ImportPlan { staged, summary } = self.plan_revival(at, repository, &selection);
        let is_expired = |object| repository.expired.iter().any(|it| it.to_string() == object);
        let false_alarm = summary.problems.iter().find(|it| is_expired(it.object.as_str()));
        assert!(false_alarm.is_none(), "a revival misses an expired object\n{false_alarm:?}");
        let others_before = self.read_other_digests(at, keys[0]);
        self.note(at, format!("revival of {selection:?}"));
        self.add_staged(at, &staged, &summary);
        let is_alone = is_whole_account || others_before == self.read_other_digests(at, keys[0]);
        assert!(is_alone, "rule 3: a revival has changed another key");

        let saved = self.repositories[self.sites[at].repository].materials();
        for key in keys {
            let id = key.to_string();
            if summary.erased_left_out.contains_key(&id) {
                let stays_out = is_whole_account && self.key(at, key).is_none();
                assert!(stays_out, "rule 3: an erased key is back without its name\n{id}");
                continue;
            }
            let is_skipped = summary.skipped.iter().any(|it| it.key_id == id);
            let is_saved = saved.iter().any(|it| it.owner() == id);
            let state = self.key(at, key).map(|it| it.state());
            let is_generated = self.key(at, key).is_some_and(|it| !it.external);
            let missing = (&saved - &self.held(at)).into_iter().find(|it| it.owner() == id);
            assert!(
                missing.is_none() || is_skipped || !is_generated,
                "rule 1: a revival has left a saved version out\n{missing:?}"
            );
            assert!(
                state.is_some() || is_skipped || !is_saved && summary.not_found.contains(&id),
                "rule 1: a saved key is neither revived nor named\n{id} {summary:#?}"
            );
            assert_ne!(state, Some(KeyState::Enabled), "rule 3: a revived key is enabled");
        }
        self.check_reports(at);
    }

    /// The copy may lack versions, which the next revival must add.
    fn revive_from_older_copy(&mut self, at: usize, selection: &Selection) {
        let mut backups = self.repositories[self.sites[at].repository].backups.clone();
        backups.truncate(1 + self.pick(backups.len()));
        let copy = Repository { backups, ..Repository::default() };
        let ImportPlan { staged, summary } = self.plan_revival(at, &copy, selection);
        self.note(at, "revival from an older copy");
        self.add_staged(at, &staged, &summary);
        self.save(at, true);
        if self.pick(2) == 0 {
            self.back_up(at);
        }
    }

    fn plan_revival(
        &self,
        at: usize,
        repository: &Repository,
        selection: &Selection,
    ) -> ImportPlan {
        let site = &self.sites[at];
        let shares = &self.shares[site.domain];
        let opened = Opened::new(site.store.clone(), shares);
        let live = opened.as_source(false);
        let found = repository.read(&Query::for_revival(live));
        let mut revival = Revival::new(live, &site.keyring, &found, shares, selection).unwrap();
        while let Some(backup) = revival.next_backup() {
            let records = repository.read_snapshot(backup.manifest());
            revival.add_backup(backup, records.as_ref().map_err(String::clone));
        }
        revival.finish().unwrap()
    }

    /// The versions of all other keys and their parts.
    fn read_other_digests(&self, at: usize, key: KeyId) -> BTreeMap<RecordId, String> {
        let store = &self.sites[at].store;
        let record = RecordId::new(Kind::Key, *key.bytes());
        let kinds = [Kind::Key, Kind::KeyPolicy, Kind::Alias, Kind::StoredKey, Kind::Grant];
        let ids = kinds.into_iter().flat_map(|kind| store.list(kind, None, usize::MAX));
        let others = ids.filter(|id| *id != record && store.parent(id) != Some(record));
        others.map(|id| (id, format!("{:?}", store.digest(&id)))).collect()
    }
}
