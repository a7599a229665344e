//! A backup repository, which a test reads and changes without the product's code.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use regex::Regex;
use tempfile::TempDir;

use super::files::{list_files, read_file};
use crate::harness::run;

pub(super) struct Repository {
    /// As the nodes and the commands take it.
    pub(super) location: String,
    /// The number of backups that stay. `None` for the default.
    keep: Option<u32>,
    storage: Storage,
}

enum Storage {
    /// The repository is a directory in this one.
    Folder(TempDir),
    /// The bucket of `scripts/with-bucket`, which accepts unsigned requests.
    Bucket { url: String, prefix: String },
    #[cfg(feature = "s3")]
    Mock(conclave_s3_mock::Store),
}

impl Repository {
    pub(super) fn in_folder(keep: Option<u32>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let location = dir.path().join("backups").display().to_string();
        Self { location, keep, storage: Storage::Folder(dir) }
    }

    /// In a directory, or under a new prefix in the bucket `CONCLAVE_JOURNAL_BUCKET`.
    pub(super) fn anywhere(keep: Option<u32>) -> Self {
        let Ok(bucket) = std::env::var("CONCLAVE_JOURNAL_BUCKET") else {
            return Self::in_folder(keep);
        };
        let endpoint = std::env::var("AWS_ENDPOINT_URL_S3").unwrap();
        assert!(endpoint.starts_with("http://127.0.0.1:"), "{endpoint}");
        let prefix = format!("erasure-{}", uuid::Uuid::new_v4().simple());
        let location = format!("s3://{bucket}/{prefix}");
        let url = format!("{endpoint}/{bucket}");
        Self { location, keep, storage: Storage::Bucket { url, prefix } }
    }

    /// Keeps one backup in a store whose habits the test sets.
    #[cfg(feature = "s3")]
    pub(super) fn in_mock() -> Self {
        let storage = Storage::Mock(conclave_s3_mock::Store::start());
        Self { location: "s3://bucket/eu".to_owned(), keep: Some(1), storage }
    }

    #[cfg(feature = "s3")]
    pub(super) fn mock(&self) -> &conclave_s3_mock::Store {
        let Storage::Mock(store) = &self.storage else { panic!("{} is no mock", self.location) };
        store
    }

    /// The section for a node's configuration.
    pub(super) fn to_section(&self) -> String {
        let keep = self.keep.map(|keep| format!("keep = {keep}\n")).unwrap_or_default();
        format!("\n[backup]\nto = {:?}\n{keep}", self.location)
    }

    /// The further environment of the nodes and the commands.
    pub(super) fn variables(&self) -> Vec<(String, String)> {
        match &self.storage {
            Storage::Folder(_) => Vec::new(),
            // The store has the true time, so a signature from a shifted clock would be invalid.
            Storage::Bucket { .. } => vec![("AWS_SKIP_SIGNATURE".to_owned(), "true".to_owned())],
            #[cfg(feature = "s3")]
            Storage::Mock(store) => {
                let stall_limit = ("AWS_READ_TIMEOUT".to_owned(), "2s".to_owned());
                store.variables().into_iter().chain([stall_limit]).collect()
            }
        }
    }

    /// The path and the content of every current object.
    pub(super) fn read_objects(&self) -> Vec<(String, Vec<u8>)> {
        let mut objects = Vec::new();
        match &self.storage {
            Storage::Folder(dir) => {
                for file in list_files(dir.path()) {
                    objects.extend(read_file(&file).map(|it| (file.display().to_string(), it)));
                }
            }
            Storage::Bucket { url, prefix } => {
                for key in list_bucket(url, prefix) {
                    let read = curl().arg(format!("{url}/{key}")).output().unwrap();
                    // The retention may have deleted it meanwhile.
                    let is_read = read.status.success();
                    assert!(is_read || !list_bucket(url, prefix).contains(&key), "{key}: {read:?}");
                    objects.extend(is_read.then_some((key, read.stdout)));
                }
            }
            #[cfg(feature = "s3")]
            Storage::Mock(store) => objects.extend(store.bucket().objects.clone()),
        }
        objects
    }

    /// Deletes the object at `path` within the repository.
    pub(super) fn delete(&self, path: &str) {
        match &self.storage {
            Storage::Folder(_) => {
                fs::remove_file(PathBuf::from(&self.location).join(path)).unwrap();
            }
            Storage::Bucket { url, prefix } => {
                run(curl().arg("--request").arg("DELETE").arg(format!("{url}/{prefix}/{path}")));
            }
            #[cfg(feature = "s3")]
            Storage::Mock(store) => assert!(store.bucket().delete(&format!("eu/{path}"))),
        }
    }
}

fn curl() -> Command {
    let mut command = Command::new("curl");
    command.args(["--silent", "--show-error", "--fail", "--noproxy", "*", "--max-time", "60"]);
    command
}

fn list_bucket(url: &str, prefix: &str) -> Vec<String> {
    let listing = run(curl().arg(format!("{url}?list-type=2&prefix={prefix}/")));
    let listing = String::from_utf8(listing).unwrap();
    assert!(!listing.contains("<IsTruncated>true"), "{listing}");
    let key = Regex::new("<Key>([^<]*[^</])</Key>").unwrap();
    key.captures_iter(&listing).map(|found| found[1].to_owned()).collect()
}
