//! The published test vectors in `docs/vectors` still open, without a cluster.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use conclave_audit::Verifier;
use conclave_audit::export::{Header, Line};
use conclave_backup::{Chain, Location, Repository};
use conclave_crypto::{Key, Secret, sha256};
use conclave_envelope::Decryptor;
use conclave_history::open_backup;
use conclave_kms::ciphertext::Envelope;
use conclave_kms::params::EncryptionContext;
use conclave_pki::domain::DomainId;
use conclave_proto::record;
use conclave_replica::recovery::{Source, read_keeping};
use conclave_seal::Keyring;
use conclave_store::{Kind, MemoryStore, RecordId, View};
use prost::Message;
use serde::Deserialize;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::reference::repository;
use crate::harness::{conclave, json};

/// The file `manifest.json`. Its paths are relative to the directory of the vectors.
#[derive(Deserialize)]
struct Vectors {
    domain_id: String,
    audit_key: String,
    threshold: usize,
    shares: Vec<String>,
    repository: String,
    backup_id: String,
    ciphertexts: Vec<CiphertextVector>,
    export: Value,
    receipt: Value,
}

#[derive(Deserialize)]
struct CiphertextVector {
    file: String,
    format: String,
    key_id: String,
    key_version: u32,
    material_in: String,
    context: BTreeMap<String, String>,
    plaintext_file: String,
    plaintext_sha256: String,
}

/// The records of the domain at one log index, with the keys that decrypt them.
struct OpenRecords {
    records: MemoryStore,
    keyring: Keyring,
}

#[tokio::test(flavor = "multi_thread")]
async fn each_ciphertext_decrypts_with_exactly_the_files_that_the_manifest_names() {
    let vectors = Vectors::read();
    let (backup, replayed) = open_repository(&vectors).await;
    assert_eq!(vectors.ciphertexts.len(), fs::read_dir(locate("ciphertexts")).unwrap().count());
    for vector in &vectors.ciphertexts {
        let plaintext = fs::read(locate(&vector.plaintext_file)).unwrap();
        assert_eq!(hex::encode(sha256(&[&plaintext])), vector.plaintext_sha256, "{}", vector.file);
        let expected = match vector.material_in.as_str() {
            "backup" => [Some(plaintext.clone()), Some(plaintext)],
            "journal" => [None, Some(plaintext)],
            "nowhere" => [None, None],
            other => panic!("{} has its material in {other}", vector.file),
        };
        assert_eq!([backup.decrypt(vector), replayed.decrypt(vector)], expected, "{}", vector.file);
    }
}

#[test]
fn the_backup_and_its_journal_verify_and_the_export_continues_them() {
    let vectors = Vectors::read();
    let mut verify = vectors.command("backup verify");
    verify.arg(locate(&vectors.repository)).arg("--history").arg(vectors.export_file());
    let verified = json(&mut verify).unwrap();
    assert_eq!(verified["verified"], true, "{verified}");
    assert_eq!(verified["backups"][0]["id"], vectors.backup_id, "{verified}");
}

#[test]
fn each_share_helps_to_restore_the_key_and_the_version_in_the_journal() {
    let vectors = Vectors::read();
    for shares in vectors.shares.windows(vectors.threshold) {
        let mut restore = vectors.command("backup restore --dry-run");
        restore.arg(locate(&vectors.repository));
        for share in shares {
            restore.arg("--share-file").arg(locate(share));
        }
        let journal = json(&mut restore).unwrap()["journal"].take();
        assert_eq!(journal["new_keys"], 1, "{journal}");
        assert_eq!(journal["new_versions"], 1, "{journal}");
        assert_eq!(journal["problems"], json!([]), "{journal}");
    }
}

/// Anybody can cut all entries off an export, and it still verifies.
#[test]
fn an_export_without_entries_hides_none_from_a_report() {
    let vectors = Vectors::read();
    let whole = fs::read(vectors.export_file()).unwrap();
    let mut verifier = Verifier::new(Some(vectors.audit_key.parse().unwrap()), Vec::new());
    verifier.push(&whole).unwrap();
    let start = verifier.finish().unwrap().end;
    let lines = Vec::from_iter(whole.split_inclusive(|byte| *byte == b'\n'));
    let Ok(Line::Header(header)) = Line::parse(lines[0]) else { panic!("no header") };
    let header = Line::Header(Header { start, ..header }).encode();
    let empty = tempfile::NamedTempFile::new().unwrap();
    fs::write(&empty, [&header, *lines.last().unwrap()].concat()).unwrap();

    let report = |files: [PathBuf; 2]| {
        vectors.command("residency report --offline --history").args(files).output().unwrap()
    };
    let in_order = report([vectors.export_file(), empty.path().into()]);
    assert!(in_order.status.success(), "{in_order:?}");
    let refused = report([empty.path().into(), vectors.export_file()]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("oldest first"), "{refused:?}");
}

#[test]
fn the_export_verifies_with_the_size_and_the_root_in_the_manifest() {
    let vectors = Vectors::read();
    let verified = json(vectors.command("audit verify --in").arg(vectors.export_file())).unwrap();
    assert_eq!(verified["verified"], true, "{verified}");
    assert_eq!(verified["size"], vectors.export["size"], "{verified}");
    assert_eq!(verified["root"], vectors.export["root"], "{verified}");
}

#[test]
fn the_receipt_proves_the_erasure_of_the_key_in_the_manifest() {
    let vectors = Vectors::read();
    let file = locate(vectors.receipt["file"].as_str().unwrap());
    let proven = json(vectors.command("audit verify-receipt --in").arg(file)).unwrap();
    assert_eq!(proven["action"], vectors.receipt["action"], "{proven}");
    assert_eq!(proven["request_id"], vectors.receipt["request_id"], "{proven}");
    assert_eq!(proven["erasure"]["outside"], json!([]), "{proven}");
    let key_id = vectors.receipt["key_id"].as_str().unwrap();
    assert!(proven["resources"][0].as_str().unwrap().ends_with(key_id), "{proven}");
}

impl Vectors {
    fn read() -> Self {
        serde_json::from_slice(&fs::read(locate("manifest.json")).unwrap()).unwrap()
    }

    fn export_file(&self) -> PathBuf {
        locate(self.export["file"].as_str().unwrap())
    }

    /// `conclave LINE` with JSON output, which trusts the domain of the vectors.
    fn command(&self, line: &str) -> Command {
        let mut command = conclave();
        command.env("CONCLAVE_DOMAIN_ID", &self.domain_id);
        command.env("CONCLAVE_AUDIT_KEY", &self.audit_key);
        command.args(["--output", "json"]).args(line.split(' '));
        command
    }
}

impl OpenRecords {
    /// `None` if the records lack the key or its version.
    fn decrypt(&self, vector: &CiphertextVector) -> Option<Vec<u8>> {
        let bytes = fs::read(locate(&vector.file)).unwrap();
        if vector.format == "direct" {
            let plaintext = self.decrypt_direct(vector, &bytes, vector.context.clone())?;
            return Some(plaintext.expose().to_vec());
        }
        let decryptor = Decryptor::new(bytes.as_slice()).unwrap();
        let mut context = vector.context.clone();
        context.insert(conclave_envelope::DATA_KEY_MARKER.to_owned(), String::new());
        assert_eq!(*decryptor.context(), context);
        let data_key =
            self.decrypt_direct(vector, &decryptor.data_keys()[0].ciphertext, context)?;
        let mut plaintext = Vec::new();
        decryptor.decrypt(&Key::from_slice(data_key.expose()).unwrap(), &mut plaintext).unwrap();
        Some(plaintext)
    }

    fn decrypt_direct(
        &self,
        vector: &CiphertextVector,
        ciphertext: &[u8],
        context: BTreeMap<String, String>,
    ) -> Option<Secret> {
        let envelope = Envelope::parse(ciphertext).unwrap();
        assert_eq!(envelope.header.key.to_string(), vector.key_id);
        assert_eq!(envelope.header.version, vector.key_version);

        let id = RecordId::new(Kind::Key, *envelope.header.key.bytes());
        let blob = self.records.blob(&id).unwrap()?;
        let decrypted = self.keyring.decrypt_record(&id, &blob).unwrap();
        let key = record::Key::decode(decrypted.expose()).unwrap();
        let version = key.backing_keys.get(vector.key_version as usize - 1)?;
        let material = Key::from_slice(&version.material).unwrap();
        let context = EncryptionContext::parse(context).unwrap();
        Some(envelope.decrypt(&material, &context).expect("the version decrypts its ciphertext"))
    }
}

/// Returns the records of the backup, and those after the replay of the journal.
async fn open_repository(vectors: &Vectors) -> (OpenRecords, OpenRecords) {
    let domain: DomainId = vectors.domain_id.parse().unwrap();
    let repository = Repository::open(&Location::Folder(locate(&vectors.repository))).unwrap();
    let signed = repository.manifest(&vectors.backup_id).await.unwrap();
    let copy = repository.download_snapshot(signed.authenticate(domain).unwrap()).await.unwrap();
    let source = Source::Snapshot { file: copy.snapshot(), audit: copy.audit_dir().to_owned() };
    let backup = read_keeping(&source, |_| true).await.unwrap().keys;

    let journal = repository.read_journal(domain, &copy.journal_coverage()).await.unwrap();
    let mut replayed = backup.clone();
    for change in Chain::follow(backup.state(), domain, &journal.objects).changes {
        replayed.replay(&change).unwrap();
    }

    let read_share = |file: &String| Zeroizing::new(fs::read_to_string(locate(file)).unwrap());
    let shares: Vec<_> = vectors.shares.iter().take(vectors.threshold).map(read_share).collect();
    let open = |records: MemoryStore| {
        let keyring = open_backup(&signed, &records, &shares).unwrap();
        OpenRecords { records, keyring }
    };
    (open(backup), open(replayed))
}

fn locate(file: &str) -> PathBuf {
    repository().join("docs/vectors").join(file)
}
