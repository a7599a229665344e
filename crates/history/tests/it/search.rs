//! Runs seeded histories. [`Seeds`] has the variables that choose other seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::{self, available_parallelism};

use conclave_kms::{KeyId, Request};
use conclave_planted_bugs::{Bug, with_bug};
use conclave_proto::{Feature, v1};
use conclave_seeds::{Levels, Seeds};

use crate::recovery::Recovery;
use crate::start::{PLACES, Start};
use crate::theme::{Step, Theme};
use crate::world::{COPY, World};

/// The number of fixed seeds, unless `CONCLAVE_HISTORIES` has another.
const SHORT_COUNT: u64 = 24;
/// The fixed seeds whose histories erase keys. So do all seeds with the last three digits 750 to 999.
const ERASING_SEEDS: Range<u64> = 750..758;
/// The fixed seeds whose histories have a key store. So do all seeds with the last three digits 600 to 749, and 900 to 999.
const STORE_SEEDS: [u64; 10] = [600, 601, 602, 603, 604, 605, 606, 607, 900, 901];
/// Its latest history began with a restore from before new shares, and so has a replaced identity key.
const REPLACED_SIGNER_SEED: u64 = 6_459;
/// It revives a key in a third history, beside an abandoned backup from before the second one.
const THIRD_HISTORY_SEED: u64 = 627_072_405;
const STEPS: usize = 30;
/// A region that neither domain allows at first.
const EMERGENCY_REGION: &str = "syd";

#[test]
fn no_history_breaks_a_rule() {
    let levels = Levels::having(Feature::ContinuousBackup);
    let count = std::env::var("CONCLAVE_HISTORIES").map_or(SHORT_COUNT, |it| it.parse().unwrap());
    let special = ERASING_SEEDS
        .chain(STORE_SEEDS)
        .chain([REPLACED_SIGNER_SEED, THIRD_HISTORY_SEED])
        .filter(|seed| *seed >= count);
    let seeds = Seeds::from_env((0..count).chain(special).chain(levels.older_seeds()));
    let is_short = seeds.is_fixed() && count == SHORT_COUNT;
    let threads = if is_short { 1 } else { available_parallelism().unwrap().get() };
    let outcomes: Vec<_> = thread::scope(|scope| {
        let searches: Vec<_> =
            (0..threads).map(|_| scope.spawn(|| search(&seeds, &levels))).collect();
        searches.into_iter().map(|it| it.join().unwrap()).collect()
    });
    let failures: BTreeMap<_, _> = outcomes.iter().flat_map(|it| &it.failures).collect();
    assert!(failures.is_empty(), "CONCLAVE_SEED prints the history of each seed: {failures:?}");
    for event in EVENTS.iter().filter(|_| seeds.expects_coverage()) {
        assert!(outcomes.iter().any(|it| it.events.contains(*event)), "no history has {event}");
    }
}

/// Each bug with the rule that it breaks, and a seed that shows it. If the histories change, the test
/// tries the next seeds, and prints the one that works.
const PLANTED: [(Bug, &str, u64); 8] = [
    (Bug::PendingImportDropped, "rule 2", 136),
    (Bug::ObjectsCoverBackups, "rule 1", 80),
    (Bug::LostReplicaCountsAsDestroyed, "rule 2", 445),
    (Bug::DeletedMaterialUnnamed, "rule 3", 7),
    (Bug::RestoredCopyDials, "rule 4", 0),
    (Bug::ImportLeavesNoGap, "rule 5", 307),
    (Bug::TrimmedLogKeepsBackups, "rule 6", 64),
    (Bug::SecondRoundSkipped, "rule 7", 750),
];

#[test]
fn the_search_finds_a_planted_bug_for_each_rule() {
    let start = Start::new(Feature::LEVEL_MAX);
    for (bug, rule, first_seed) in PLANTED {
        let breaks_rule = |seed: &u64| {
            with_bug(bug, || run(&start, *seed)).1.is_some_and(|failure| failure.starts_with(rule))
        };
        let seed = (first_seed..first_seed + 1_000).find(breaks_rule);
        let seed = seed.unwrap_or_else(|| panic!("no history shows {bug:?}"));
        println!("{bug:?}: seed {seed}");
        assert_eq!(run(&start, seed).1, None, "seed {seed} fails without {bug:?} too");
    }
}

/// The result of one thread.
#[derive(Default)]
struct Outcome {
    /// By seed.
    failures: BTreeMap<u64, String>,
    /// The words in the logs of the steps that have succeeded.
    events: BTreeSet<String>,
}

fn search(seeds: &Seeds, levels: &Levels) -> Outcome {
    let mut starts = BTreeMap::new();
    let mut outcome = Outcome::default();
    for seed in seeds.iter() {
        let level = levels.draw(seed);
        let (log, failure) = run(starts.entry(level).or_insert_with(|| Start::new(level)), seed);
        if seeds.is_single() {
            println!("{}", log.join("\n"));
        }
        let succeeded = log.iter().filter(|line| !line.contains("Exception"));
        let words = succeeded.flat_map(|line| line.split([' ', '=']));
        outcome.events.extend(words.filter(|it| EVENTS.contains(it)).map(str::to_owned));
        outcome.failures.extend(failure.map(|rule| (seed, rule)));
    }
    outcome
}

/// What the fixed seeds must reach.
const EVENTS: [&str; 21] = [
    "CreateStoredKey",
    "DeleteImportedKeyMaterial",
    "DestroyKey",
    "DisconnectCustomKeyStore",
    "EraseKey",
    "ErasureUndone",
    "ImportTransitKey",
    "MaterialStored",
    "PutResidencyRules",
    "RestoreStoredKey",
    "RevivedBy",
    "RevivedStoreKeyOpens",
    "SalvagedStoreKeyOpens",
    "Sign",
    "StoreWithoutPin",
    "UpdateCustomKeyStore",
    "UpdatePrimaryRegion",
    "VersionsRestored",
    "promotion",
    "restore",
    "shares",
];

/// Returns the log, and the first line of the failure.
fn run(start: &Start, seed: u64) -> (Vec<String>, Option<String>) {
    let mut world = start.begin(seed);
    let erases = seed % 1_000 >= ERASING_SEEDS.start;
    let has_store = matches!(seed % 1_000, 600..750 | 900..)
        && Feature::KeyStores.is_in(world.sites[0].store.state().feature_level());
    let failure = catch_unwind(AssertUnwindSafe(|| world.run_history(erases, has_store)))
        .err()
        .map(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
            text.lines().next().unwrap_or_default().to_owned()
        });
    (world.log, failure)
}

impl World {
    fn run_history(&mut self, erases: bool, has_store: bool) {
        let mut theme = self.draw_theme();
        for at in [0, 1] {
            let mode = ["follow", "require"][self.pick(2)].to_owned();
            self.call(at, v1::SetBackupJournalRequest { mode, adopt: false }).unwrap();
            self.save(at, true);
            self.standbys[at] = self.sites[at].store.clone();
        }
        theme.moments_ms.push(self.outside.now_ms);
        if theme.favourite_key < 2 {
            self.take_step(Step::Create, 0, &theme);
            self.save(0, true);
            self.take_step(Step::Replicate, 0, &theme);
            self.take_step(Step::ImportMaterial, 0, &theme);
        }
        if has_store {
            self.take_store_opening(&mut theme);
        }
        if erases {
            self.take_erasing_opening(&mut theme);
        } else if !has_store && self.pick(2) == 0 {
            self.take_opening(&mut theme);
        }
        for _ in 0..STEPS {
            let at = [0, 0, 1, self.sites.len() - 1][self.pick(4)];
            let step = theme.steps[self.pick(theme.steps.len())];
            self.take_step(step, at, &theme);
            if self.pick(3) > 0 {
                self.exchange();
            }
            if self.pick(3) == 0 {
                self.commit_delayed();
            }
            for at in 0..self.sites.len() {
                if self.pick(4) < theme.saved_quarters {
                    let confirms = self.pick(8) > 0;
                    self.save(at, confirms);
                }
            }
            theme.moments_ms.push(self.outside.now_ms);
        }
        self.delayed.clear();
        self.link_again();
        for at in [0, 1] {
            self.import_keys(at, at);
            self.save(at, true);
            while self.delayed.last().is_some() {
                self.commit_delayed();
            }
            self.check_store(at);
            self.check_ciphertexts(at);
        }
    }

    /// Begins with steps that chance alone takes in order too rarely.
    fn take_opening(&mut self, theme: &mut Theme) {
        use Step::*;
        let openings: &[&[Step]] = match theme.favourite_key {
            // The primary rotates while the replica is down, and may then go on without it.
            0 => &[
                &[ImportMaterial, Cut, Rotate],
                &[ImportMaterial, Rotate, DeleteMaterial, RestoreUntil],
                &[ImportMaterial, Cut, Rotate, RestoreUntil, RemoveLink, ImportMaterial, Rotate],
            ],
            2 => &[
                &[ImportMaterial, ImportMaterial, DeleteMaterial, DeleteMaterial, RestoreUntil],
                &[Create, StoreKey, StoreKey, RestoreUntil],
            ],
            _ => return,
        };
        self.save(0, true);
        theme.moments_ms = vec![self.outside.now_ms];
        for step in openings[self.pick(openings.len())] {
            self.take_step(*step, 0, theme);
            self.save(0, true);
        }
    }

    /// Erases a key, and adds the steps of erasure to the theme.
    fn take_erasing_opening(&mut self, theme: &mut Theme) {
        use Step::*;
        theme.steps.extend([Destroy, StartRound, Report, Erase, Sweep, Sweep, Revive]);
        let last = [Revive, Revive, RestoreUntil, Promote][self.pick(4)];
        // A key with a replica is not destroyed at once.
        let favourite_key = std::mem::replace(&mut theme.favourite_key, 2);
        for step in [Create, Destroy, Sweep, Sweep, last] {
            self.take_step(step, 0, theme);
            self.exchange();
            self.save(0, true);
            theme.moments_ms.push(self.outside.now_ms);
        }
        theme.favourite_key = favourite_key;
    }

    /// Loses a key with versions under two secrets, and adds the steps of key stores to the theme.
    fn take_store_opening(&mut self, theme: &mut Theme) {
        use Step::*;
        theme.steps.extend([ConnectStore, ConnectStore, DisconnectStore, ChangeSecret, Create]);
        theme.has_store = true;
        theme.favourite_key = 4;
        let endings: [&[Step]; 4] =
            [&[RestoreUntil], &[Promote], &[Destroy, Revive], &[Destroy, DisconnectStore, Revive]];
        let ending = endings[self.pick(endings.len())];
        for step in [ConnectStore, Create, ChangeSecret, Rotate].iter().chain(ending) {
            self.take_step(*step, 0, theme);
            self.save(0, true);
        }
    }

    fn take_step(&mut self, step: Step, at: usize, theme: &Theme) {
        let domain = self.sites[at].domain;
        match step {
            Step::Create if theme.has_store && self.pick(6) > 0 => self.create_store_key(at),
            Step::ConnectStore => self.connect_store(at),
            Step::DisconnectStore => self.disconnect_store(at),
            Step::ChangeSecret => self.change_default_secret(at),
            Step::Create => self.create_key(at, theme.favourite_key == 1),
            Step::AddRule => (0..2).for_each(|at| self.add_rule(at)),
            Step::Cut => self.is_cut = !self.is_cut,
            Step::RemoveLink => self.remove_link(domain),
            Step::LinkAgain => self.link_again(),
            Step::NewShares => self.replace_shares(at),
            Step::BackUp => _ = self.back_up(at),
            Step::Prune => {
                let keep = 1 + self.pick(2);
                self.prune(at, keep);
            }
            Step::Trim => self.sites[at].trimmed = self.sites[at].store.state().head().size,
            Step::Damage => self.damage_file(at),
            Step::SyncStandby => self.standbys[domain] = self.sites[domain].store.clone(),
            Step::Restore => _ = self.restore(domain, None),
            Step::RestoreUntil => {
                let until_ms = theme.moments_ms[self.pick(theme.moments_ms.len())];
                self.restore(domain, Some(until_ms));
            }
            Step::Promote => {
                let records = self.standbys[domain].clone();
                let region = PLACES[domain].1;
                self.recover(domain, Recovery { records, is_disk: true, until_ms: None, region });
            }
            Step::TryRestore => self.try_restore(domain),
            Step::ImportKeys => {
                let copy = self.sites.get(COPY).filter(|copy| copy.domain == domain);
                let from = copy.map_or(domain, |copy| copy.repository);
                self.import_keys(domain, from);
            }
            Step::Revive => self.revive(at),
            Step::StartRound => self.start_round(at),
            Step::Report => self.report_sweep(at),
            Step::Erase => self.erase_keys(at),
            Step::Sweep => {
                for step in [Step::StartRound, Step::Report, Step::Erase] {
                    self.take_step(step, at, theme);
                }
            }
            _ => {
                if let Some(key) = self.pick_key(at, theme.favourite_key) {
                    self.change_key(step, at, key);
                }
            }
        }
    }

    fn change_key(&mut self, step: Step, at: usize, key: KeyId) {
        let key_id = key.to_string();
        match step {
            Step::Rotate => {
                let request = Request::try_from(v1::RotateKeyOnDemandRequest { key_id });
                self.run_or_delay(at, &request.unwrap());
            }
            Step::ImportMaterial => self.import_everywhere(at, key),
            Step::DeleteMaterial => {
                let pending = self.key(at, key).unwrap().pending.filter(|_| self.pick(2) == 0);
                let key_material_id = pending.map(|it| hex::encode(it.id)).unwrap_or_default();
                let _ =
                    self.call(at, v1::DeleteImportedKeyMaterialRequest { key_id, key_material_id });
            }
            Step::StoreKey => self.store_key(at, key),
            Step::ScheduleDeletion => self.schedule_deletion(at, key),
            Step::Destroy => {
                self.schedule_deletion(at, key);
                self.pass_week();
            }
            Step::CancelDeletion => {
                let _ = self.call(at, v1::CancelKeyDeletionRequest { key_id: key_id.clone() });
                let _ = self.call(at, v1::EnableKeyRequest { key_id });
            }
            Step::Replicate => self.replicate(at, key),
            Step::SetPrimary => {
                let primary_region = PLACES[self.pick(2)].0.to_owned();
                let _ = self.call(at, v1::UpdatePrimaryRegionRequest { key_id, primary_region });
            }
            _ => unreachable!("{step:?} concerns no key"),
        }
        self.encrypt(at, key);
    }

    /// Restores the site `at` from the usual backup, or from any. Returns whether that has worked.
    fn restore(&mut self, at: usize, until_ms: Option<u64>) -> bool {
        let any = self.pick(1 << 16);
        let region = match at {
            COPY => self.sites[at].region,
            _ => PLACES[at].1,
        };
        let repository = &self.repositories[self.sites[at].repository];
        let catalog = repository.catalog();
        let backup = match catalog.last_before(until_ms.unwrap_or(u64::MAX)) {
            Some(usual) if !any.is_multiple_of(3) => repository.backup(&usual.id),
            _ => &repository.backups[any % repository.backups.len()],
        };
        let Ok(records) = repository.read_snapshot(backup.manifest()) else { return false };
        self.recover(at, Recovery { records, is_disk: false, until_ms, region })
    }

    /// Restores a copy beside the domain, into the same repository or into a copy of it.
    fn try_restore(&mut self, domain: usize) {
        let mut copy = self.sites[domain].clone();
        if self.pick(3) > 0 {
            self.repositories[COPY] = self.repositories[domain].clone();
            copy.repository = COPY;
        }
        if self.pick(2) == 0 {
            copy.region = EMERGENCY_REGION;
        }
        self.sites.truncate(COPY);
        self.delayed.retain(|(site, ..)| *site != COPY);
        self.sites.push(copy);
        match self.restore(COPY, None) {
            true => self.check_copy_is_silent(),
            false => self.sites.truncate(COPY),
        }
    }

    /// Loses or spoils an object, or spoils a snapshot.
    fn damage_file(&mut self, at: usize) {
        let (kind, any) = (self.pick(5), self.pick(1 << 16));
        let repository = &mut self.repositories[self.sites[at].repository];
        let Some(name) =
            repository.objects.keys().nth(any % repository.objects.len().max(1)).copied()
        else {
            return;
        };
        let position = any % repository.backups.len();
        let damaged = match kind {
            0 => {
                repository.backups[position].contents.is_intact = false;
                repository.backups[position].manifest().id.clone()
            }
            1 | 2 => repository
                .objects
                .remove(&name)
                .map(|_| format!("lost {}", name.log_index))
                .unwrap(),
            _ => {
                let object = repository.objects.get_mut(&name).unwrap();
                object.file.push(0);
                object.contents.is_intact = false;
                name.log_index.to_string()
            }
        };
        self.note(at, format!("damage {damaged}"));
    }
}
