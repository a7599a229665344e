//! After the move to the hybrid recovery key, no X25519 private key leads to a new key.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use conclave_backup::{Location, Repository};
use conclave_crypto::{HpkePrivateKey, Key, hkdf, hpke, hpke_open, sharing, x_wing};
use conclave_proto::Feature;
use conclave_proto::seal::Enrolment;
use conclave_replica::recovery::{Source, read_keeping};
use conclave_seal::operator_share::OperatorShare;
use conclave_seal::{Keyring, OperatorKeyRecord, RecoveryPublicKey};
use conclave_store::{Kind, MemoryStore, RecordId, View};
use prost::Message;
use prost::encoding::encode_varint;
use shake::{ExtendableOutput, Shake256, Update, XofReader};
use tokio::runtime::Runtime;

use super::backup::create;
use crate::harness::files::read_tree;
use crate::harness::keys::key;
use crate::harness::observer::{doctor, problems};
use crate::harness::{Cluster, LONG, json, run, wait_for};

const WARNING: &str = "recovery-key-not-hybrid";
/// The number of the last root key in the test.
const LAST_EPOCH: u64 = 5;

#[test]
#[ignore = "long: processor time"]
fn every_x25519_key_and_every_copy_read_no_key_from_after_the_move() {
    let mut cluster = restore_old_domain();
    let mut thief = Thief::new(&cluster);
    thief.steal(&cluster);

    // The control: the same steps below the feature level bring a new root key and a new domain key.
    replace_operator_shares(&mut cluster, "control");
    assert_eq!(recovery_key(&cluster), ("x25519".to_owned(), false));
    let exposed = thief.steal_new_key(&cluster);
    assert!(thief.can_read(&exposed));

    let level = Feature::HybridRecoveryKey.level();
    run(&mut cluster.command(&format!("upgrade finalize {level}"), &[]));
    assert_eq!(recovery_key(&cluster), ("x25519".to_owned(), true));
    replace_operator_shares(&mut cluster, "moved");
    assert_eq!(recovery_key(&cluster), ("hybrid".to_owned(), false));
    let protected = thief.steal_new_key(&cluster);

    // The new shares open the node, and later root keys are hybrid too.
    cluster.kill("n1");
    cluster.restart("n1");
    cluster.unseal("n1");
    run(&mut cluster.command("operator rotate-root", &[]));
    assert_eq!(cluster.status().unwrap()["share_epoch"], LAST_EPOCH);
    thief.steal(&cluster);
    assert!(thief.has_x25519_half_of_the_newest_key());
    assert!(thief.can_read(&exposed));
    assert!(!thief.can_read(&protected));
    let mut restore = cluster.command("backup restore --dry-run", &[1, 2, 3]);
    run(restore.arg(cluster.dir.path().join("backups")));
}

/// A domain of version 0.1 on one node, whose share is therefore the root key.
fn restore_old_domain() -> Cluster {
    let mut cluster = Cluster::start(1);
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden-backup");
    let shares = cluster.dir.path().join("golden");
    fs::create_dir(&shares).unwrap();
    for name in [1, 2, 3].map(|number| format!("operator-share-0{number}")) {
        fs::copy(golden.join(&name), shares.join(&name)).unwrap();
    }
    let domain = read_share(&golden.join("operator-share-01")).domain.to_string();
    cluster.use_operator_shares((shares, domain));
    cluster.kill("n1");
    let node = cluster.node("n1").clone();
    let config = fs::read_to_string(&node.config).unwrap();
    let others: Vec<_> = config.lines().filter(|line| !line.starts_with("domain")).collect();
    fs::write(&node.config, others.join("\n")).unwrap();
    fs::remove_dir_all(&node.data_dir).unwrap();
    let mut restore = cluster.command("backup restore --yes", &[1, 2, 3]);
    run(restore.arg(&golden).arg("--config").arg(&node.config));
    cluster.restart("n1");
    wait_for("the restore", LONG, || json(&mut cluster.command("recover finish", &[1, 2, 3])).ok());
    cluster
}

fn replace_operator_shares(cluster: &mut Cluster, name: &str) {
    let dir = cluster.dir.path().join(name);
    let mut deal = cluster.command("operator deal --shares 3-of-3", &[1, 2, 3]);
    let dealt = json(deal.arg("--shares-out").arg(&dir)).unwrap();
    cluster.use_operator_shares((dir, dealt["domain_id"].as_str().unwrap().to_owned()));
}

/// The state in the status, and whether `doctor` warns.
fn recovery_key(cluster: &Cluster) -> (String, bool) {
    let state = cluster.status().unwrap()["recovery_key"].as_str().unwrap().to_owned();
    (state, problems(&doctor(cluster.cli(), &[]).1).contains(WARNING))
}

fn read_share(file: &Path) -> OperatorShare {
    OperatorShare::from_text(&fs::read_to_string(file).unwrap()).unwrap()
}

/// Somebody who has broken X25519, and keeps every copy of the disk and every backup.
struct Thief {
    domain: [u8; 16],
    /// The keys of each generation of operator shares.
    private_keys: BTreeMap<u64, Vec<HpkePrivateKey>>,
    enrolment_key: HpkePrivateKey,
    /// All byte strings in the stolen files that may be messages of HPKE with X25519.
    wraps: BTreeSet<Vec<u8>>,
    /// The records of each backup, the oldest first.
    backups: Vec<MemoryStore>,
}

impl Thief {
    fn new(cluster: &Cluster) -> Self {
        let domain = read_share(&cluster.share_file(1)).domain.0;
        let file = fs::read(cluster.node("n1").data_dir.join("enrolment")).unwrap();
        let enrolment = Enrolment::decode(&*file).unwrap();
        let enrolment_key = HpkePrivateKey::from_bytes(&enrolment.private_key).unwrap();
        Self {
            domain,
            private_keys: BTreeMap::new(),
            enrolment_key,
            wraps: BTreeSet::new(),
            backups: Vec::new(),
        }
    }

    /// Creates a key, and then steals everything. Returns the id of the key's record.
    fn steal_new_key(&mut self, cluster: &Cluster) -> RecordId {
        let created = key(cluster, &["create"]).unwrap();
        self.steal(cluster);
        let id = hex::decode(created["key_id"].as_str().unwrap().replace('-', "")).unwrap();
        RecordId::new(Kind::Key, id.try_into().unwrap())
    }

    /// Takes a new backup, the node's disk, and the X25519 keys of the present operator shares.
    fn steal(&mut self, cluster: &Cluster) {
        self.break_x25519(cluster);
        let backups = cluster.dir.path().join("backups");
        let made = create(cluster.cli(), &backups);
        self.backups.push(read_backup(backups.clone(), made["id"].as_str().unwrap()));
        cluster.stop_process("n1");
        let disk = read_tree(&cluster.node("n1").data_dir);
        cluster.continue_process("n1");
        for file in disk.values().chain(read_tree(&backups).values()) {
            self.collect_wraps(file);
        }
    }

    /// Derives the recovery key of X25519, and the X25519 half of the hybrid recovery key.
    fn break_x25519(&mut self, cluster: &Cluster) {
        let shares = [1, 2, 3].map(|number| read_share(&cluster.share_file(number)));
        let number = shares[0].generation.0;
        let generation = number.to_be_bytes();
        let operator = sharing::combine(&shares.map(|it| it.share)).unwrap();
        let derive = |label: &[u8]| hkdf::derive(&operator, &[label, &self.domain, &generation]);
        let plain = derive(b"conclave/recovery/v1");
        let mut shake = Shake256::default();
        shake.update(derive(b"conclave/hybrid-recovery/v1").expose());
        let mut expanded = [0; 96];
        shake.finalize_xof().read(&mut expanded);
        let keys = [&plain.expose()[..], &expanded[64..]].map(HpkePrivateKey::from_bytes);
        self.private_keys.insert(number, keys.map(Result::unwrap).into());
    }

    fn has_x25519_half_of_the_newest_key(&self) -> bool {
        let record = self.backups.last().unwrap().blob(&RecordId::singleton(Kind::OperatorKey));
        let record = OperatorKeyRecord::parse(&record.unwrap().unwrap()).unwrap();
        let RecoveryPublicKey::Hybrid(hybrid) = record.recovery else { return false };
        self.private_keys
            .values()
            .flatten()
            .any(|key| hybrid.as_bytes().ends_with(key.public().as_bytes()))
    }

    /// Finds the wraps by their protobuf headers, so obsolete entries of logs and caches count too.
    /// A hybrid wrap ends with the share of X25519, the ciphertext and the tag.
    fn collect_wraps(&mut self, file: &[u8]) {
        let plain_len = 32 + hpke::OVERHEAD;
        for len in [plain_len, 32 + x_wing::OVERHEAD] {
            // The fields `wrapped` of `RootWrap` and `WrappedShare`.
            let headers = [0x12, 0x3a].map(|tag| {
                let mut header = vec![tag];
                encode_varint(len as u64, &mut header);
                header
            });
            for found in aho_corasick::AhoCorasick::new(headers).unwrap().find_iter(file) {
                let end = found.end() + len;
                self.wraps.extend(file.get(end - plain_len..end).map(<[u8]>::to_vec));
            }
        }
    }

    /// The HPKE infos of the root keys and node shares; see `docs/formats.md`.
    fn infos(&self, generation: u64) -> Vec<Vec<u8>> {
        let generation = generation.to_be_bytes();
        let mut infos = Vec::new();
        for epoch in (1..=LAST_EPOCH).map(u64::to_be_bytes) {
            let root: [&[u8]; 4] = [b"conclave/root-wrap/v1", &self.domain, &generation, &epoch];
            let (label, node) = (b"conclave/wrapped-share/v1", b"\0\0\0\x08operator\0\0\0\x02n1");
            let share: [&[u8]; 6] = [label, &self.domain, &epoch, &[1], &generation, node];
            infos.extend([root.concat(), share.concat()]);
        }
        infos
    }

    fn open_wraps(&self) -> Vec<Key> {
        let mut roots = Vec::new();
        for (generation, keys) in &self.private_keys {
            let infos = self.infos(*generation);
            for private in keys.iter().chain([&self.enrolment_key]) {
                for wrap in &self.wraps {
                    let root = infos.iter().find_map(|it| hpke_open(private, it, &[], wrap).ok());
                    roots.extend(root.map(|root| Key::from_slice(root.expose()).unwrap()));
                }
            }
        }
        roots
    }

    /// Whether any root key that X25519 reveals opens a backup with a domain key for `record`.
    fn can_read(&self, record: &RecordId) -> bool {
        let roots = self.open_wraps();
        let mut keyrings = Vec::new();
        for backup in &self.backups {
            keyrings.extend(roots.iter().filter_map(|root| Keyring::open(root, backup).ok()));
        }
        let copies: Vec<_> =
            self.backups.iter().filter_map(|it| it.blob(record).unwrap()).collect();
        assert!(!keyrings.is_empty() && !copies.is_empty());
        copies.iter().any(|blob| keyrings.iter().any(|it| it.decrypt_record(record, blob).is_ok()))
    }
}

fn read_backup(dir: PathBuf, id: &str) -> MemoryStore {
    Runtime::new().unwrap().block_on(async {
        let repository = Repository::open(&Location::Folder(dir)).unwrap();
        let signed = repository.manifest(id).await.unwrap();
        let backup = repository.download(signed.unauthenticated()).await.unwrap();
        let source = Source::Snapshot { file: backup.snapshot(), audit: backup.audit_dir().into() };
        read_keeping(&source, |_| true).await.unwrap().keys
    })
}
