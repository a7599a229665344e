//! A cluster whose nodes share a backup repository, and the steps of its users and operators.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use conclave_client::{Client, ClientError};
use conclave_input::time::now_ms;
use conclave_proto::Exception;
use conclave_proto::v1;
use futures::{StreamExt, stream};
use serde_json::Value;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::load::client;
use super::{Cluster, LONG, count_from, json, run, wait_for};

const PARALLEL_CALLS: usize = 32;

pub struct Site {
    pub cluster: Cluster,
    /// The repository, as commands take it.
    pub location: String,
    /// The running members.
    pub members: Vec<String>,
    runtime: Runtime,
    dir: TempDir,
}

/// The result of an Encrypt, whose plaintext was the key's ARN.
#[derive(Clone, Debug)]
pub struct Ciphertext {
    pub key: String,
    blob: Vec<u8>,
}

/// The number of keys in a group.
pub fn group_size() -> usize {
    count_from("CONCLAVE_JOURNAL_KEYS", 2)
}

impl Site {
    /// `flags` go to `conclave dev`.
    pub fn with_folder(nodes: usize, flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let location = dir.path().join("backups").display().to_string();
        Self::start(nodes, flags, &[], location, dir)
    }

    /// With a folder, or with a new prefix in the bucket `CONCLAVE_JOURNAL_BUCKET` of the store on
    /// loopback that the variables `AWS_*` name.
    pub fn with_any_repository(nodes: usize) -> Self {
        let Ok(bucket) = std::env::var("CONCLAVE_JOURNAL_BUCKET") else {
            return Self::with_folder(nodes, &[]);
        };
        assert!(std::env::var("AWS_ENDPOINT_URL_S3").unwrap().starts_with("http://127.0.0.1:"));
        let variables: Vec<_> =
            std::env::vars().filter(|(name, _)| name.starts_with("AWS_")).collect();
        let dir = tempfile::tempdir().unwrap();
        let location = format!("s3://{bucket}/site{}", dir.path().file_name().unwrap().display());
        Self::start(nodes, &[], &variables, location, dir)
    }

    #[cfg(feature = "s3")]
    pub fn with_bucket(nodes: usize, store: &conclave_s3_mock::Store) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self::start(nodes, &[], &store.variables(), "s3://bucket/eu".to_owned(), dir)
    }

    fn start(
        nodes: usize,
        flags: &[&str],
        variables: &[(String, String)],
        location: String,
        dir: TempDir,
    ) -> Self {
        let sections = dir.path().join("sections.toml");
        fs::write(&sections, format!("[backup]\nto = {location:?}\nkeep = 8\n")).unwrap();
        let flags = [flags, &["--node-config", sections.to_str().unwrap()]].concat();
        let cluster = Cluster::start_in_env(nodes, &flags, variables);
        Self { members: cluster.names(), cluster, location, runtime: Runtime::new().unwrap(), dir }
    }

    /// A path for the test's own files.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Runs the command `line`, which must succeed.
    #[track_caller]
    pub fn call(&self, line: &str) -> Value {
        json(&mut self.cluster.command(line, &[])).unwrap()
    }

    /// Runs the command `line`, which must succeed, and returns its output for people.
    #[track_caller]
    pub fn text(&self, line: &str) -> String {
        String::from_utf8(run(self.cluster.cli().args(line.split(' ')))).unwrap()
    }

    /// The command `line`, with three operator shares.
    pub fn with_shares(&self, line: &str) -> Command {
        self.cluster.command(&format!("--timeout 120 {line}"), &[1, 2, 3])
    }

    /// Turns the journal on, and waits for the backup with the earlier keys. Returns its id.
    pub fn turn_on(&self, mode: &str) -> String {
        assert_eq!(self.call(&format!("backup journal set {mode}"))["mode"], mode);
        self.wait_until_saved();
        let listed = self.call(&format!("backup list {}", self.location));
        listed["backups"].as_array().unwrap().last().unwrap()["id"].as_str().unwrap().to_owned()
    }

    /// Asks every member, because only the node that has acknowledged a write surely knows it.
    pub fn wait_until_saved(&self) {
        for id in &self.members {
            wait_for(&format!("{id} to report all keys as saved"), LONG, || {
                let mut status = self.cluster.cli_at(id);
                status.args(["--output", "json", "backup", "journal", "status"]);
                (json(&mut status).ok()?["all_saved"] == true).then_some(())
            });
        }
    }

    /// Creates symmetric keys, and encrypts once under each.
    pub fn create_keys(&self, count: usize) -> Vec<Ciphertext> {
        self.for_each(0..count, async |client, _| {
            encrypt(client, &create_key(client).await.unwrap()).await.unwrap()
        })
    }

    /// Encrypts again under the key of each ciphertext.
    pub fn encrypt_again(&self, earlier: &[Ciphertext]) -> Vec<Ciphertext> {
        self.for_each(earlier, async |client, it| encrypt(client, &it.key).await.unwrap())
    }

    /// Rotates the key of each ciphertext, and encrypts again.
    pub fn rotate(&self, earlier: &[Ciphertext]) -> Vec<Ciphertext> {
        self.for_each(earlier, async |client, it| rotate(client, &it.key).await.unwrap());
        self.encrypt_again(earlier)
    }

    /// The states that the keys of the ciphertexts have, or the names of the errors.
    pub fn states(&self, ciphertexts: &[Ciphertext]) -> Vec<String> {
        let states = self.for_each(ciphertexts, async |client, it| {
            let request = v1::DescribeKeyRequest { key_id: it.key.clone(), ..Default::default() };
            match client.describe_key(request).await {
                Ok(reply) => reply.value.key_metadata.unwrap().key_state,
                Err(error) => error.name().to_owned(),
            }
        });
        BTreeSet::from_iter(states).into_iter().collect()
    }

    /// Asserts that each ciphertext decrypts, after EnableKey if its key is disabled. Returns the
    /// ids of the key versions.
    pub fn assert_decrypts(&self, ciphertexts: &[Ciphertext]) -> BTreeSet<String> {
        let versions = self.for_each(ciphertexts, async |client, Ciphertext { key, blob }| {
            let request =
                v1::DecryptRequest { ciphertext_blob: blob.clone(), ..Default::default() };
            let mut reply = client.decrypt(request.clone()).await;
            if reply.as_ref().is_err_and(|error| error.name() == Exception::Disabled.name()) {
                client.enable_key(v1::EnableKeyRequest { key_id: key.clone() }).await.unwrap();
                reply = client.decrypt(request).await;
            }
            let reply = reply.unwrap_or_else(|error| panic!("data under {key} is lost: {error}"));
            assert_eq!(reply.value.plaintext, key.as_bytes());
            reply.value.key_material_id.unwrap()
        });
        versions.into_iter().collect()
    }

    /// Runs `work` for several items at once, and returns the results in order.
    pub fn for_each<I, T>(
        &self,
        items: impl IntoIterator<Item = I>,
        work: impl AsyncFn(&Client, I) -> T,
    ) -> Vec<T> {
        let names = self.cluster.names();
        let first = names.iter().position(|name| *name == self.members[0]).unwrap();
        self.runtime.block_on(async {
            let client = client(&self.cluster, first, LONG);
            let calls = stream::iter(items).map(|item| work(&client, item));
            calls.buffered(PARALLEL_CALLS).collect().await
        })
    }

    /// Sends SIGKILL to a member.
    pub fn kill(&mut self, id: &str) {
        self.cluster.kill(id);
        self.members.retain(|member| member != id);
        let members: Vec<_> = self.members.iter().map(String::as_str).collect();
        if !members.is_empty() {
            self.cluster.set_endpoints(&members);
        }
    }

    /// Ends all members at the same moment, and deletes the data directories of all nodes.
    pub fn destroy(&mut self) {
        let pids = self.members.iter().map(|id| self.cluster.pid(id).to_string());
        run(Command::new("kill").arg("-STOP").args(pids));
        for id in self.members.clone() {
            self.kill(&id);
        }
        for node in self.cluster.nodes.iter().filter(|node| node.data_dir.exists()) {
            fs::remove_dir_all(&node.data_dir).unwrap();
        }
    }

    /// `backup restore` into the data directory of n1, with further `flags`.
    pub fn restore_command(&self, flags: &[&str]) -> Command {
        let mut restore = self.with_shares(&format!("backup restore {} --yes", self.location));
        restore.args(flags).arg("--config").arg(&self.cluster.node("n1").config);
        restore
    }

    /// Restores the repository into n1, and opens the node. Returns the command's report.
    pub fn restore(&mut self, flags: &[&str]) -> Value {
        let report = json(&mut self.restore_command(flags)).unwrap();
        self.start_alone("n1");
        run(&mut self.with_shares("recover finish"));
        report
    }

    /// Replaces the operator shares, and returns the flags for three of the old ones.
    pub fn deal(&mut self, name: &str) -> String {
        let old =
            [1, 2, 3].map(|it| format!("--share-file={}", self.cluster.share_file(it).display()));
        let shares = self.path(name);
        run(self.with_shares("operator deal").arg("--shares-out").arg(&shares));
        let id = fs::read_to_string(shares.join("domain-id")).unwrap();
        self.cluster.use_operator_shares((shares, id.trim().to_owned()));
        old.join(" ")
    }

    /// A time for `--until`, after all earlier changes and before all later ones.
    pub fn mark_time(&self) -> String {
        let next_second_ms = (now_ms() / 1_000 + 1) * 1_000;
        wait_for("the next second", LONG, || (now_ms() > next_second_ms + 200).then_some(()));
        conclave_analysis::text::utc(next_second_ms)
    }

    /// Starts a node that will be the only member.
    pub fn start_alone(&mut self, id: &str) {
        self.cluster.restart(id);
        self.cluster.set_endpoints(&[id]);
        self.members = vec![id.to_owned()];
    }

    /// The successful audit entries of an action.
    pub fn audited(&self, action: &str) -> Vec<Value> {
        let list = format!("audit list --limit 100000 --outcome success --action {action}");
        self.call(&list)["entries"].as_array().unwrap().clone()
    }
}

/// Returns the ARN.
pub async fn create_key(client: &Client) -> Result<String, ClientError> {
    let reply = client.create_key(v1::CreateKeyRequest::default()).await?;
    Ok(reply.value.key_metadata.unwrap().arn)
}

pub async fn encrypt(client: &Client, key: &str) -> Result<Ciphertext, ClientError> {
    let key = key.to_owned();
    let plaintext = key.clone().into_bytes();
    let request = v1::EncryptRequest { key_id: key.clone(), plaintext, ..Default::default() };
    Ok(Ciphertext { key, blob: client.encrypt(request).await?.value.ciphertext_blob })
}

pub async fn rotate(client: &Client, key: &str) -> Result<(), ClientError> {
    let request = v1::RotateKeyOnDemandRequest { key_id: key.to_owned() };
    client.rotate_key_on_demand(request).await.map(drop)
}
