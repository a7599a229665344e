//! Writes through the command line, and checks after a recovery that they have survived.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use crate::harness::{Cluster, conclave, json, run};

/// A ciphertext, with the key and the log index of the encryption.
pub(super) struct AcknowledgedWrite {
    pub(super) key: String,
    pub(super) ciphertext: PathBuf,
    pub(super) log_index: u64,
}

/// A thread that creates keys and encrypts, until stopped or until a request fails.
pub(super) struct Workload {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Vec<AcknowledgedWrite>>,
}

impl Workload {
    pub(super) fn start(cluster: &Cluster) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (stop_flag, env) = (stop.clone(), cluster.env().clone());
        let dir = cluster.dir.path().to_owned();
        let thread = std::thread::spawn(move || {
            let mut written = Vec::new();
            while !stop_flag.load(Ordering::Relaxed) {
                let Some(one) = write_one(&env, &dir, written.len()) else { break };
                written.push(one);
            }
            written
        });
        Self { stop, thread }
    }

    /// Stops the thread and returns the acknowledged writes.
    pub(super) fn end(self) -> Vec<AcknowledgedWrite> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }
}

pub(super) fn write_one(
    env: &BTreeMap<String, String>,
    dir: &Path,
    number: usize,
) -> Option<AcknowledgedWrite> {
    let cli = || {
        let mut command = conclave();
        command.envs(env).args(["--timeout", "5", "--output", "json"]);
        command
    };
    let created = json(cli().args(["key", "create"])).ok()?;
    let key = created["key_id"].as_str()?.to_owned();
    let ciphertext = dir.join(format!("ciphertext-{number}"));
    let plaintext = dir.join(format!("plaintext-{number}"));
    fs::write(&plaintext, format!("secret {number}")).ok()?;
    let mut encrypt = cli();
    encrypt.args(["encrypt", "--key", &key, "--in"]).arg(&plaintext).arg("--out").arg(&ciphertext);
    let encrypted = json(&mut encrypt).ok()?;
    let revision = encrypted["revision"].as_str()?.to_owned();
    let log_index = revision.split(':').nth(1)?.parse().ok()?;
    Some(AcknowledgedWrite { key, ciphertext, log_index })
}

/// Decrypts all ciphertexts acknowledged up to the log index `up_to`, and returns the count.
pub(super) fn check_written(cluster: &Cluster, written: &[AcknowledgedWrite], up_to: u64) -> usize {
    let mut checked = 0;
    for (number, one) in written.iter().enumerate() {
        if one.log_index > up_to {
            continue;
        }
        let mut decrypt = cluster.cli();
        decrypt.args(["--timeout", "30", "decrypt", "--in"]).arg(&one.ciphertext);
        assert_eq!(run(&mut decrypt), format!("secret {number}").as_bytes(), "{}", one.key);
        checked += 1;
    }
    checked
}
