//! What a survey makes of each kind of file.

use conclave_store::{Kind, RecordId, SavedChange, Write, feature_level, public};

use super::*;
use crate::survey::{RepositorySurvey, SurveyedDomain};

fn manifest_path(backup: &Manifest) -> String {
    format!("backups/{}.manifest", backup.id)
}

fn nothing() -> RepositorySurvey {
    RepositorySurvey::default()
}

fn dated(time_ms: u64, path: impl ToString) -> RepositorySurvey {
    RepositorySurvey { oldest: Some((time_ms, path.to_string())), ..nothing() }
}

fn earlier(path: impl ToString) -> RepositorySurvey {
    RepositorySurvey { earlier: Some(path.to_string()), ..nothing() }
}

fn abandoned(path: impl ToString) -> RepositorySurvey {
    RepositorySurvey { abandoned: Some(path.to_string()), ..nothing() }
}

fn unproven(path: impl ToString) -> RepositorySurvey {
    RepositorySurvey { unproven: Some(path.to_string()), ..nothing() }
}

impl Site {
    /// The survey of the first signer's domain, which was never recovered.
    async fn survey(&self) -> RepositorySurvey {
        self.survey_as(ORIGINAL, JournalCoverage::default()).await
    }

    async fn survey_as(
        &self,
        history: LastRecovery,
        coverage: JournalCoverage,
    ) -> RepositorySurvey {
        let domain = SurveyedDomain {
            first_id: Signer::first(1).id(),
            is_present: &|log_index| history.precedes(log_index),
            coverage,
        };
        self.repository.survey(&domain).await.unwrap()
    }

    /// Adds an object with a change for each write. The first is at the log index 3, and each has
    /// its index as its time in seconds.
    fn add_changes(&self, writes: Vec<Write>) -> ObjectName {
        let mut live = MemoryStore::new([1; 16]);
        let settings = Write::put(public::JOURNAL_SETTINGS.id, Vec::new());
        live.write(vec![feature_level::raise_to(FEATURE_LEVEL), settings]);
        live.take_changes();
        writes.into_iter().for_each(|write| live.write(vec![write]));
        let mut changes = live.take_changes();
        for change in &mut changes {
            change.time.0 = change.log_index() * 1_000;
        }
        let object = self.signer.object(&JournalContent {
            format: CHANGES_FORMAT,
            after_index: 2,
            changes: changes.iter().map(SavedChange::to_proto).collect(),
            keys: Vec::new(),
            ..content(changes.last().unwrap().log_index(), None)
        });
        self.put(object.name, &object.file);
        object.name
    }
}

#[tokio::test]
async fn the_oldest_backup_dates_the_repository() {
    let site = Site::new();
    assert_eq!(site.survey().await, nothing());
    let [old, new] = [10, 20].map(|entry| site.add_backup(ORIGINAL, entry));
    assert_eq!(site.survey().await, dated(10_000, manifest_path(&old)));
    site.delete_backup(&old);
    fs::remove_file(site.path(old.snapshot_object())).unwrap();
    assert_eq!(site.survey().await, dated(20_000, manifest_path(&new)));
}

#[tokio::test]
async fn a_file_from_before_a_recovery_is_earlier_if_the_history_continues_it_and_else_abandoned() {
    let [backups, journal] = [Site::new(), Site::new()];
    let backup = manifest_path(&backups.add_backup(ORIGINAL, 10));
    let object = journal.add_chain(&[10])[0].name.to_string();
    for (site, path) in [(backups, backup), (journal, object)] {
        assert_eq!(site.survey_as(RECOVERED, up_to(10)).await, earlier(&path));
        let found = site.survey_as(RECOVERED, up_to(9)).await;
        let named = found.abandoned.clone().unwrap();
        assert_eq!(found, abandoned(&named));
        assert_eq!(named.split(" with snapshots/").next(), Some(&*path));
        assert_eq!(named.ends_with(".snap"), path.ends_with(".manifest"));
    }
}

#[tokio::test]
async fn a_snapshot_is_unproven_without_an_intact_manifest() {
    let site = Site::new();
    let backup = site.add_backup(ORIGINAL, 10);
    let mut altered = fs::read(site.path(manifest_path(&backup))).unwrap();
    *altered.last_mut().unwrap() ^= 1;
    for file in [altered, b"damaged".to_vec(), Vec::new()] {
        site.put(manifest_path(&backup), &file);
        assert_eq!(site.survey().await, unproven(backup.snapshot_object()));
    }
    site.delete_backup(&backup);
    assert_eq!(site.survey().await, unproven(backup.snapshot_object()));
}

#[tokio::test]
async fn a_partial_or_renamed_file_is_unproven_and_the_clutter_of_tools_is_not() {
    for folder in ["snapshots", "keys"] {
        let site = Site::new();
        site.put(format!("{folder}/.DS_Store"), b"clutter");
        assert_eq!(site.survey().await, nothing());
        for name in ["1.partial", ".nfs0001", "copy.bak"] {
            let path = format!("{folder}/{name}");
            site.put(&path, b"records");
            assert_eq!(site.survey().await, unproven(&path));
            fs::remove_file(site.path(&path)).unwrap();
        }
        site.put(format!("{folder}/old/file"), b"records");
        assert_eq!(site.survey().await, unproven(format!("{folder}/old")));
    }
}

#[tokio::test]
async fn the_files_of_another_domain_do_not_count() {
    let site = Site { signer: Signer::first(2), ..Site::new() };
    site.add_backup(ORIGINAL, 10);
    site.add_chain(&[11, 12]);
    assert_eq!(site.survey().await, nothing());
}

#[tokio::test]
async fn a_journal_object_is_as_old_as_its_first_change_that_writes_a_key() {
    let key = RecordId::numbered(Kind::Key, 1);
    let other = Write::put(public::DRILLS.id, vec![1]);
    let site = Site::new();
    site.add_changes(vec![other.clone()]);
    assert_eq!(site.survey().await, nothing());
    let name = site.add_changes(vec![other, Write::put(key, vec![1]), Write::put(key, vec![2])]);
    assert_eq!(site.survey().await, dated(4_000, name));
}

#[tokio::test]
async fn an_object_with_only_keys_has_no_date_and_a_damaged_one_is_unproven() {
    let site = Site::new();
    let names = Vec::from_iter(site.add_chain(&[11, 12]).iter().map(|object| object.name));
    // The remaining object names the deleted one as its predecessor.
    fs::remove_file(site.path(names[0])).unwrap();
    assert_eq!(site.survey().await, earlier(names[1]));
    site.put(names[1], b"damaged");
    assert_eq!(site.survey().await, unproven(names[1]));
}
