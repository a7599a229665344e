//! A cluster with an archive, and a window of less than one segment.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use conclave_archive::ArchiveFiles;
use conclave_archive::listing::Form;
use conclave_backup::ArchiveStore;
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::harness::faults::proxy::Proxy;
use crate::harness::observer::doctor;
use crate::harness::traffic::{SEGMENT_ENTRIES, add_large_entries};
use crate::harness::{Cluster, LONG, json, run, wait_for};

pub(super) const ALL: [&str; 3] = ["n1", "n2", "n3"];

pub(super) struct ArchiveSite {
    pub(super) cluster: Cluster,
    pub(super) location: String,
    /// The ARN of the key `alias/load`.
    pub(super) key: String,
    pub(super) runtime: Runtime,
    dir: TempDir,
    /// Between the nodes and the bucket.
    proxy: Option<Proxy>,
}

impl ArchiveSite {
    pub(super) fn start(nodes: usize) -> Self {
        Self::start_with(nodes, |_, sections| sections)
    }

    /// A file in the place of a target's directory keeps all entries on the nodes.
    pub(super) fn with_stalled_siem(nodes: usize) -> Self {
        Self::start_with(nodes, |dir, sections| {
            fs::write(dir.join("events"), "").unwrap();
            format!("{sections}files = [{{ name = 'siem', dir = {:?} }}]\n", dir.join("events"))
        })
    }

    pub(super) fn repair_siem(&self) {
        fs::remove_file(self.path("events")).unwrap();
    }

    /// `edit` gets the test's directory and the nodes' sections, which end with `[audit]`.
    pub(super) fn start_with(
        nodes: usize,
        edit: impl FnOnce(&std::path::Path, String) -> String,
    ) -> Self {
        Self::start_in(std::env::var("CONCLAVE_ARCHIVE_BUCKET").ok(), nodes, edit)
    }

    /// Without a `bucket`, the archive is a directory.
    pub(super) fn start_in(
        bucket: Option<String>,
        nodes: usize,
        edit: impl FnOnce(&std::path::Path, String) -> String,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let runtime = Runtime::new().unwrap();
        let mut variables = Vec::new();
        let mut proxy = None;
        let mut location = dir.path().join("archive").display().to_string();
        if let Some(bucket) = bucket {
            assert!(endpoint().starts_with("http://127.0.0.1:"));
            variables.extend(std::env::vars().filter(|(name, _)| name.starts_with("AWS_")));
            variables.push((
                "AWS_ENDPOINT_URL_S3".to_owned(),
                format!(
                    "http://{}",
                    proxy.insert(Proxy::to(endpoint().trim_start_matches("http://"))).address
                ),
            ));
            location = format!("s3://{bucket}/site{}", dir.path().file_name().unwrap().display());
        }
        let backups = dir.path().join("backups");
        let sections = format!(
            "[backup]\nto = {backups:?}\n[audit]\narchive_to = {location:?}\nlocal_gib = 0.01\n"
        );
        let file = dir.path().join("sections.toml");
        fs::write(&file, edit(dir.path(), sections)).unwrap();
        let flags = ["--snapshot-entries", "200", "--node-config", file.to_str().unwrap()];
        let cluster = Cluster::start_in_env(nodes, &flags, &variables);
        let mut site = Self { cluster, location, key: String::new(), runtime, dir, proxy };
        site.key = site.call("key create --alias load")["arn"].as_str().unwrap().to_owned();
        site.wait_until_archived(1);
        site
    }

    /// Restarts a node with another configuration.
    pub(super) fn reconfigure(&mut self, id: &str, edit: impl FnOnce(String) -> String) {
        let config = self.cluster.node(id).config.clone();
        self.cluster.terminate(id);
        fs::write(&config, edit(fs::read_to_string(&config).unwrap())).unwrap();
        self.cluster.restart(id);
        self.cluster.unseal(id);
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The command `line`, in the test's directory.
    pub(super) fn command(&self, line: &str, shares: &[usize]) -> Command {
        let mut command = self.cluster.command(line, shares);
        command.current_dir(self.dir.path());
        command
    }

    pub(super) fn with_archive(&self, line: &str) -> Command {
        self.command(&format!("{line} --audit-archive {}", self.location), &[])
    }

    #[track_caller]
    pub(super) fn call(&self, line: &str) -> Value {
        json(&mut self.command(line, &[])).unwrap()
    }

    /// Like [`Self::call`], with the archive.
    #[track_caller]
    pub(super) fn read(&self, line: &str) -> Value {
        json(&mut self.with_archive(line)).unwrap()
    }

    pub(super) fn size(&self) -> u64 {
        self.call("audit status")["size"].as_u64().unwrap()
    }

    /// Returns the earlier size of the log. All entries before it are then in full segments.
    pub(super) fn fill_segment(&self) -> u64 {
        let size = self.size();
        add_large_entries(&self.cluster, &self.key, &[&self.cluster.leader()], SEGMENT_ENTRIES);
        size
    }

    pub(super) fn wait_until_archived(&self, end: u64) {
        wait_for("the archive", 3 * LONG, || {
            (self.call("audit status")["targets"][0]["acknowledged"].as_u64()? >= end).then_some(())
        });
    }

    /// Returns the oldest kept entry.
    pub(super) fn wait_until_trimmed(&self, end: u64) -> u64 {
        wait_for("the trim", 3 * LONG, || {
            self.call("audit status")["first"].as_u64().filter(|first| *first >= end)
        })
    }

    pub(super) fn wait_for_problem(&self, code: &str, words: &str) {
        wait_for(&format!("doctor to report {code}: {words}"), 2 * LONG, || {
            std::thread::sleep(std::time::Duration::from_millis(500));
            let is_wanted =
                |it: &Value| it["code"] == code && it["message"].as_str().unwrap().contains(words);
            doctor(self.cluster.cli(), &[]).1["problems"]
                .as_array()?
                .iter()
                .any(is_wanted)
                .then_some(())
        });
    }

    #[track_caller]
    pub(super) fn assert_whole(&self) -> Value {
        let verified = self.read("audit verify");
        assert!(verified["verified"] == true && verified["first"] == 0, "{verified}");
        verified
    }

    /// The paths of the files in `entries` or `summaries`, oldest first.
    pub(super) fn list(&self, folder: &str) -> Vec<String> {
        let store = self.store();
        let list = |folder: &str| self.runtime.block_on(store.list(folder)).unwrap();
        let objects = list(folder).folders.into_iter().flat_map(|day| list(&day).objects);
        objects
            .filter(|it| it.form == Form::File && it.path.ends_with("gz"))
            .map(|it| it.path)
            .collect()
    }

    pub(super) fn get(&self, path: &str) -> Vec<u8> {
        self.runtime.block_on(self.store().read(path)).unwrap().unwrap()
    }

    pub(super) fn put(&self, path: &str, content: &[u8]) {
        self.runtime.block_on(self.store().write(path, content)).unwrap();
    }

    /// Returns the content.
    pub(super) fn remove(&self, path: &str) -> Vec<u8> {
        let content = self.get(path);
        match self.location.strip_prefix("s3://") {
            Some(prefix) => drop(run(Command::new("curl")
                .args(["-sf", "--noproxy", "*", "-XDELETE"])
                .arg(format!("{}/{prefix}/{path}", endpoint())))),
            None => fs::remove_file(self.path("archive").join(path)).unwrap(),
        }
        content
    }

    pub(super) fn set_outage(&self, is_down: bool) {
        match &self.proxy {
            Some(proxy) => proxy.set_cut(is_down),
            None if is_down => fs::rename(self.path("archive"), self.path("away")).unwrap(),
            None => fs::rename(self.path("away"), self.path("archive")).unwrap(),
        }
    }

    fn store(&self) -> ArchiveStore {
        self.runtime
            .block_on(ArchiveStore::connect(&self.location.parse().unwrap(), false))
            .unwrap()
    }
}

fn endpoint() -> String {
    std::env::var("AWS_ENDPOINT_URL_S3").unwrap()
}
