//! Imported key material on a cluster. Material expires exactly once despite a leader crash, and
//! only by the clocks of a majority. Acknowledged imports and deletions survive crashes.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::harness::faults::clock::restart_with_fake_clocks;
use crate::harness::keys::{audited, key};
use crate::harness::{Cluster, LONG, count_from, faults, run, wait_for};

const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;
const TWO_YEARS: i64 = 2 * 365 * DAY;

/// A key with imported material, and a ciphertext under the key.
struct ImportedKey {
    id: String,
    material: PathBuf,
    ciphertext: PathBuf,
}

impl ImportedKey {
    /// Creates a key, imports 32 bytes of `number`, and encrypts the key's id.
    fn new(cluster: &Cluster, number: u8, expires: Option<&str>) -> Self {
        let created = key(cluster, &["create", "--external"]).unwrap();
        assert_eq!(created["state"], "PendingImport");
        let id = created["key_id"].as_str().unwrap().to_owned();
        let path = |what: &str| cluster.dir.path().join(format!("{id}.{what}"));
        let new = Self { material: path("material"), ciphertext: path("ciphertext"), id };
        fs::write(&new.material, [number; 32]).unwrap();
        new.import(cluster, expires).unwrap();
        let plaintext = cluster.dir.path().join("plaintext");
        fs::write(&plaintext, &new.id).unwrap();
        let mut encrypt = cluster.cli();
        encrypt.args(["encrypt", "--key", &new.id, "--in"]).arg(plaintext);
        run(encrypt.arg("--out").arg(&new.ciphertext));
        new
    }

    fn import(&self, cluster: &Cluster, expires: Option<&str>) -> Result<(), String> {
        let mut args = vec!["import", &self.id, "--in", self.material.to_str().unwrap()];
        args.extend(expires.iter().flat_map(|expires| ["--expires", expires]));
        key(cluster, &args).map(drop)
    }

    /// Only the original material decrypts the key's ciphertexts, so different material must be
    /// refused.
    fn assert_other_material_is_refused(&self, cluster: &Cluster) {
        let other = cluster.dir.path().join("other");
        fs::write(&other, [0xAB; 32]).unwrap();
        let refused =
            key(cluster, &["import", &self.id, "--in", other.to_str().unwrap()]).unwrap_err();
        assert!(refused.contains("IncorrectKeyMaterialException"), "{refused}");
    }

    fn state(&self, cluster: &Cluster) -> Option<String> {
        let described = key(cluster, &["describe", &self.id]).ok()?;
        Some(described["state"].as_str().unwrap().to_owned())
    }

    fn is_pending_import(&self, cluster: &Cluster) -> bool {
        self.state(cluster).as_deref() == Some("PendingImport")
    }

    /// Decrypts the ciphertext. Returns the plaintext or the error output.
    fn decrypt(&self, mut command: Command) -> Result<String, String> {
        let decrypted = command.args(["--timeout", "60", "decrypt", "--in"]);
        let output = decrypted.arg(&self.ciphertext).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Asserts that all given nodes can decrypt.
    fn assert_works(&self, cluster: &Cluster, nodes: &[String]) {
        assert_eq!(self.state(cluster).as_deref(), Some("Enabled"));
        for node in nodes {
            assert_eq!(self.decrypt(cluster.cli_at(node)).as_ref(), Ok(&self.id), "{node}");
        }
    }

    /// Asserts that all given nodes refuse to decrypt because the material is gone.
    fn assert_pending_import(&self, cluster: &Cluster, nodes: &[String]) {
        assert_eq!(self.state(cluster).as_deref(), Some("PendingImport"));
        for node in nodes {
            let refused = self.decrypt(cluster.cli_at(node)).unwrap_err();
            assert!(refused.contains("pending import"), "{node}: {refused}");
        }
    }
}

/// The index of a node: `n2` has index 1.
fn node_index(id: &str) -> usize {
    id[1..].parse::<usize>().unwrap() - 1
}

#[test]
#[ignore = "long: a further fault"]
fn material_expires_once_though_the_leader_dies_in_the_middle() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let clocks = restart_with_fake_clocks(&mut cluster);
    let nodes = cluster.names();
    let keys: Vec<ImportedKey> = (0..count_from("CONCLAVE_DUE_KEYS", 4))
        .map(|number| ImportedKey::new(&cluster, u8::try_from(number).unwrap(), Some("30d")))
        .collect();
    let later = ImportedKey::new(&cluster, 200, Some("300d"));
    let never = ImportedKey::new(&cluster, 201, None);
    for (round, days) in (1_usize..).zip([31_i64, 61, 91]) {
        let leader = cluster.leader();
        clocks.iter().for_each(|clock| clock.shift(days * DAY).unwrap());
        let others: Vec<String> = nodes.iter().filter(|id| **id != leader).cloned().collect();
        cluster.accept_clocks(&others);
        // Kill the leader as soon as the expiries have begun.
        wait_for("the first of them to expire", LONG, || {
            keys[0].is_pending_import(&cluster).then_some(())
        });
        cluster.kill(&leader);
        wait_for("all of them to expire", LONG, || {
            keys.iter().all(|key| key.is_pending_import(&cluster)).then_some(())
        });
        keys.iter().for_each(|key| key.assert_pending_import(&cluster, &others[..1]));
        keys[0].assert_pending_import(&cluster, &others);
        cluster.launch(&leader, &clocks[node_index(&leader)].env());
        cluster.unseal_all(&[&leader]);
        keys[0].assert_pending_import(&cluster, &nodes);

        let done = audited(&cluster, "DeleteExpiredKeyMaterial");
        let expected: BTreeMap<_, _> = keys.iter().map(|key| (key.id.clone(), round)).collect();
        assert_eq!(done, expected);
        later.assert_works(&cluster, &nodes);
        never.assert_works(&cluster, &nodes);

        // The same material brings each key back, until it expires again.
        keys[0].assert_other_material_is_refused(&cluster);
        for key in &keys {
            key.import(&cluster, Some(&format!("{}d", days + 29))).unwrap();
            key.assert_works(&cluster, std::slice::from_ref(&leader));
        }
    }
    keys.iter().for_each(|key| key.assert_works(&cluster, &nodes));
    cluster.assert_consistent();
}

#[test]
#[ignore = "long: a further fault"]
fn one_clock_expires_no_material_and_brings_none_back() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let clocks = restart_with_fake_clocks(&mut cluster);
    let nodes = cluster.names();
    let key = ImportedKey::new(&cluster, 1, Some("30d"));
    for leads in [false, true] {
        let ahead = if leads { cluster.leader() } else { cluster.follower() };
        clocks[node_index(&ahead)].shift(TWO_YEARS).unwrap();
        cluster.accept_clock_as(&ahead, leads);
        cluster.wait_clock_offset(&ahead, TWO_YEARS);
        // Let the scheduler run several times. Its interval is a second, and every iteration here
        // takes a commit.
        for _ in 0..100 {
            assert_eq!(key.state(&cluster).as_deref(), Some("Enabled"));
        }
        key.assert_works(&cluster, &nodes);
        clocks[node_index(&ahead)].shift(0).unwrap();
        cluster.wait_clock_offset(&ahead, 0);
    }
    assert_eq!(audited(&cluster, "DeleteExpiredKeyMaterial").get(&key.id), None);

    // All clocks move to an hour after the expiry. Then a single clock goes back two hours, and
    // stays there across a restart.
    let past = 30 * DAY + HOUR;
    clocks.iter().for_each(|clock| clock.shift(past).unwrap());
    cluster.accept_clocks(&nodes);
    wait_for("the material to expire", LONG, || key.is_pending_import(&cluster).then_some(()));
    for leads in [false, true] {
        let back = if leads { cluster.leader() } else { cluster.follower() };
        let clock = &clocks[node_index(&back)];
        clock.shift(past - 2 * HOUR).unwrap();
        cluster.wait_clock_offset(&back, past - 2 * HOUR);
        for _ in 0..50 {
            assert!(key.is_pending_import(&cluster));
        }
        key.assert_pending_import(&cluster, &nodes);
        cluster.kill(&back);
        cluster.launch(&back, &clock.env());
        cluster.unseal_all(&[&back]);
        key.assert_pending_import(&cluster, &nodes);
        clock.shift(past).unwrap();
        cluster.wait_clock_offset(&back, past);
    }
    assert_eq!(audited(&cluster, "DeleteExpiredKeyMaterial").get(&key.id), Some(&1));
    key.import(&cluster, None).unwrap();
    key.assert_works(&cluster, &nodes);
}

/// The leader, or the whole cluster, is killed right after an acknowledgement.
#[test]
#[ignore = "long: a further fault"]
fn deleted_material_is_gone_and_imported_material_is_there_whoever_dies() {
    let mut cluster = Cluster::start(3);
    let nodes = cluster.names();
    let (changed, kept) =
        (ImportedKey::new(&cluster, 1, None), ImportedKey::new(&cluster, 2, None));
    for all_die in [false, true] {
        for imports in [false, true] {
            let dying = if all_die { nodes.clone() } else { vec![cluster.leader()] };
            if imports {
                changed.assert_other_material_is_refused(&cluster);
                changed.import(&cluster, None).unwrap();
            } else {
                let deleted = key(&cluster, &["delete-material", &changed.id]).unwrap();
                assert!(deleted["notes"][0].as_str().unwrap().contains("key journal"));
            }
            for id in &dying {
                cluster.kill(id);
            }
            let left: Vec<String> =
                nodes.iter().filter(|id| !dying.contains(id)).cloned().collect();
            let assert_as_acknowledged = |cluster: &Cluster, nodes: &[String]| {
                kept.assert_works(cluster, nodes);
                if imports {
                    changed.assert_works(cluster, nodes);
                } else {
                    changed.assert_pending_import(cluster, nodes);
                }
            };
            if !all_die {
                assert_as_acknowledged(&cluster, &left);
            }
            dying.iter().for_each(|id| cluster.launch(id, &[]));
            cluster.unseal_all(&dying.iter().map(String::as_str).collect::<Vec<_>>());
            assert_as_acknowledged(&cluster, &nodes);
        }
    }
    let times = |action| audited(&cluster, action).remove(&changed.id);
    assert_eq!(times("DeleteImportedKeyMaterial"), Some(2));
    assert_eq!(times("ImportKeyMaterial"), Some(3));
    cluster.assert_consistent();
}
