//! The backup repository, in a directory and in S3, with the key journal in its strictest mode.

use std::collections::BTreeMap;

use conclave_s3_mock::{Response, Store};

use crate::harness::Cluster;
use crate::harness::faults::mount::Mount;
use crate::neighbours::nodes::{self, call, eventually, require};
use crate::neighbours::row::{Cell, Failure, Fixture, Row, Symptom, on_any_node, on_each_node};

/// The last part of the location, by which `doctor` must name it.
const NAME: &str = "our-backups";
const JOURNAL_FAILING: Symptom = on_any_node("journal-failing", NAME);
const BACKUP_FAILING: Symptom = on_each_node("backup-failing", NAME);

pub const DIRECTORY: Row = Row {
    name: "backup directory",
    impact: "backups and the key journal; under `require`, also new keys and rotations",
    // The check of the repository. Each new leader also runs the much rarer listing.
    slowest_loop_secs: 30,
    start: start_with_directory,
    hangs: Cell::reports(&[on_each_node("neighbour-hanging", NAME), JOURNAL_FAILING]),
    fails: Cell::reports(&[BACKUP_FAILING, JOURNAL_FAILING]),
    full: Cell::reports(&[BACKUP_FAILING, JOURNAL_FAILING]),
    empty: Cell::reports(&[
        on_each_node("journal-repository-differs", "repository"),
        JOURNAL_FAILING,
    ]),
};

pub const S3: Row = Row {
    name: "S3 bucket",
    start: start_with_bucket,
    hangs: Cell::reports(&[JOURNAL_FAILING]),
    ..DIRECTORY
};

struct Repository {
    storage: Storage,
    cluster: Cluster,
    location: String,
    /// The key that was created during the failure.
    new_key: String,
}

enum Storage {
    Directory(Mount),
    Bucket { store: Store, hidden_objects: Option<BTreeMap<String, Vec<u8>>> },
}

fn start_with_directory() -> Box<dyn Fixture> {
    let mount = Mount::create(64);
    let location = mount.path().join(NAME).display().to_string();
    start(Storage::Directory(mount), location, &[])
}

fn start_with_bucket() -> Box<dyn Fixture> {
    let store = Store::start();
    let variables = store.variables();
    start(
        Storage::Bucket { store, hidden_objects: None },
        format!("s3://bucket/{NAME}"),
        &variables,
    )
}

fn start(storage: Storage, location: String, variables: &[(String, String)]) -> Box<dyn Fixture> {
    let section = format!("[backup]\nto = {location:?}\nevery = '20s'\nkeep = 100");
    let cluster = nodes::start_with(&section, &[], variables);
    call(&cluster, "key create --alias saved").unwrap();
    call(&cluster, "backup journal set require").unwrap();
    let repository = Repository { storage, cluster, location, new_key: String::new() };
    repository.wait_until_saved();
    Box::new(repository)
}

impl Repository {
    fn wait_until_saved(&self) {
        eventually("the journal to save all keys", || {
            let status = call(&self.cluster, "backup journal status")?;
            require(status["all_saved"] == true, status)
        });
    }

    fn check_new_key(&self, state: &str) -> Result<(), String> {
        let key = call(&self.cluster, &format!("key describe {}", self.new_key))?;
        require(key["state"] == state, key)
    }
}

impl Fixture for Repository {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn inject(&mut self, failure: Failure) {
        match &mut self.storage {
            Storage::Directory(mount) => failure.inject_into(mount),
            Storage::Bucket { store, hidden_objects } => {
                let mut bucket = store.bucket();
                match failure {
                    Failure::Hangs => bucket.set_rule(|_| Some(Response::silence())),
                    Failure::Fails => {
                        bucket.set_rule(|_| Some(Response::error(500, "InternalError")))
                    }
                    Failure::Full => bucket.set_rule(|request| {
                        (request.method == "PUT").then(|| Response::error(403, "QuotaExceeded"))
                    }),
                    Failure::Empty => *hidden_objects = Some(std::mem::take(&mut bucket.objects)),
                }
            }
        }
        let created = call(&self.cluster, "key create").unwrap();
        self.new_key = created["key_id"].as_str().unwrap().to_owned();
    }

    fn sustain(&mut self, failure: Failure) {
        // A backup that was under way gives its space back.
        if let Storage::Directory(mount) = &self.storage
            && failure == Failure::Full
        {
            mount.fill();
        }
    }

    fn assert_effect(&mut self, _: Failure) {
        self.check_new_key("Creating").unwrap();
        for (verb, state) in [("disable", "Disabled"), ("enable", "Enabled")] {
            assert_eq!(call(&self.cluster, &format!("key {verb} saved")).unwrap()["unsaved"], true);
            assert_eq!(call(&self.cluster, "key describe saved").unwrap()["state"], state);
        }
    }

    fn repair(&mut self, _: Failure) {
        match &mut self.storage {
            Storage::Directory(mount) => mount.repair(),
            Storage::Bucket { store, hidden_objects } => {
                let mut bucket = store.bucket();
                bucket.set_rule(|_| None);
                if let Some(objects) = hidden_objects.take() {
                    bucket.objects = objects;
                }
            }
        }
    }

    fn wait_caught_up(&mut self, _: Failure, _: &[&str]) {
        let count_backups = || {
            let listed = call(&self.cluster, &format!("backup list {}", self.location)).unwrap();
            listed["backups"].as_array().unwrap().len()
        };
        let earlier = count_backups();
        eventually("the new key", || self.check_new_key("Enabled"));
        self.wait_until_saved();
        eventually("a new backup", || require(count_backups() > earlier, earlier));
        call(&self.cluster, &format!("backup verify {}", self.location)).unwrap();
    }
}
