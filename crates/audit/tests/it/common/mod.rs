//! A small test log and its signing key. The four entries together use every field of
//! version 1; `access.rs` has the fields of version 2.

use conclave_audit::export::{DecryptedEntry, Header, Line};
use conclave_audit::{
    ChainFields, Checkpoint, DomainId, Head, Origin, VerifierKey, commitment, encode_entry,
    new_entry,
};
use conclave_crypto::{Key, SigningKey, sha256};
use conclave_proto::audit::{ChainEntry, EncryptedEntry, Entry, Outcome, Pair};
use conclave_proto::v1::ExportedEntry;

pub(crate) const DOMAIN: DomainId = *b"sixteen byte id!";
pub(crate) const TIME: u64 = 1_767_225_600_000;

pub(crate) fn origin() -> Origin {
    Origin::new("prod", "eu-1").expect("a good origin")
}

pub(crate) fn signing_key() -> SigningKey {
    SigningKey::from_seed(&Key::from_slice(&[7; 32]).expect("32 bytes"))
}

pub(crate) fn audit_key() -> VerifierKey {
    VerifierKey::new(origin().as_str(), signing_key().verifying_key()).expect("a good name")
}

pub(crate) fn header() -> Header {
    Header::whole(audit_key(), DOMAIN)
}

pub(crate) fn pair(name: &str, value: &str) -> Pair {
    Pair { name: name.into(), value: value.into() }
}

pub(crate) fn entry(index: u64) -> Entry {
    let entry = match index % 4 {
        0 => Entry {
            action: "Init".into(),
            node: "n1".into(),
            principal: "node/n1".into(),
            ..Entry::default()
        },
        1 => Entry {
            request_id: "01J-a".into(),
            retry_of: "01J-0".into(),
            principal: "billing".into(),
            certificate_serial: "0a1b".into(),
            source_address: "10.0.0.9:5123".into(),
            node: "n2".into(),
            region: "eu-west-1".into(),
            action: "Encrypt".into(),
            resources: vec!["arn:conclave:kms:eu-1:0:key/1".into(), "alias/pay".into()],
            // Given out of order: `new_entry` sorts them.
            parameters: vec![pair("plaintext_bytes", "19"), pair("algorithm", "XAES_256_GCM")],
            encryption_context: vec![pair("tenant", "größer \"40\" \\ \u{1f511}\n")],
            decided_by: vec!["role/user".into(), "key-policy#allow".into()],
            ..Entry::default()
        },
        2 => Entry {
            action: "Decrypt".into(),
            principal: "billing".into(),
            outcome: Outcome::Denied.into(),
            reason: "AccessDeniedException: \u{1}\u{7f}".into(),
            ..Entry::default()
        },
        _ => Entry { action: "Sign".into(), outcome: Outcome::Refused.into(), ..Entry::default() },
    };
    let outcome = if entry.outcome == 0 { Outcome::Success.into() } else { entry.outcome };
    new_entry(Entry { time_ms: TIME + index * 1000 - 3, outcome, ..entry }).expect("a good entry")
}

/// The chain entries, as replicas store them.
pub(crate) fn chain_entries(count: u64) -> Vec<ChainEntry> {
    let mut head = Head::genesis(&DOMAIN);
    (0..count).map(|index| append_entry(&mut head, index)).collect()
}

pub(crate) fn append_entry(head: &mut Head, index: u64) -> ChainEntry {
    let entry = EncryptedEntry {
        key: u32::from(!index.is_multiple_of(4)),
        commitment: commitment(&salt(index), &encode_entry(&entry(index))).to_vec(),
        ciphertext: ciphertext(index),
    };
    let mut chain_entry = ChainEntry {
        index,
        time_ms: TIME + index / 2 * 1000,
        session: 5,
        sequence: index + 9,
        log_index: 100 + index / 2,
        position: (index % 2) as u32,
        entry: Some(entry),
        hash: Vec::new(),
    };
    chain_entry.hash =
        head.append(&ChainFields::from_proto(&chain_entry).expect("a valid entry")).to_vec();
    chain_entry
}

pub(crate) fn salt(index: u64) -> [u8; 32] {
    sha256(&[b"salt", &index.to_be_bytes()])
}

pub(crate) fn ciphertext(index: u64) -> Vec<u8> {
    [sha256(&[b"sealed", &index.to_be_bytes()]), salt(index + 1000)].concat()
}

/// The chain entries, as a node exports them.
pub(crate) fn exported(count: u64) -> Vec<ExportedEntry> {
    let export = |chain_entry: ChainEntry| ExportedEntry {
        index: chain_entry.index,
        time_ms: chain_entry.time_ms,
        session: chain_entry.session,
        sequence: chain_entry.sequence,
        log_index: chain_entry.log_index,
        position: chain_entry.position,
        key: chain_entry.entry.as_ref().expect("an entry").key,
        salt: salt(chain_entry.index).to_vec(),
        entry: encode_entry(&entry(chain_entry.index)),
        ciphertext_sha256: sha256(&[&ciphertext(chain_entry.index)]).to_vec(),
        hash: chain_entry.hash,
    };
    chain_entries(count).into_iter().map(export).collect()
}

pub(crate) fn head(count: u64) -> Head {
    let mut head = Head::genesis(&DOMAIN);
    for chain_entry in chain_entries(count) {
        head.verify_and_append(&chain_entry).expect("the test chain is valid");
    }
    head
}

pub(crate) fn note(count: u64) -> String {
    Checkpoint::of(origin(), &head(count), TIME + 60_000).sign(&signing_key())
}

pub(crate) fn entry_line(chain_entry: &ExportedEntry) -> Vec<u8> {
    Line::Entry(Box::new(DecryptedEntry::try_from(chain_entry).expect("a valid entry"))).encode()
}

/// The lines of an export: header, entries and checkpoint.
pub(crate) fn lines(count: u64) -> Vec<Vec<u8>> {
    let mut lines = vec![Line::Header(header()).encode()];
    lines.extend(exported(count).iter().map(entry_line));
    lines.push(Line::Checkpoint(note(count)).encode());
    lines
}
