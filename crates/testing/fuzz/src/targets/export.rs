//! Targets for the inputs of auditors: exports, checkpoints, entries, receipts and events.

use conclave_audit::event::gaps::GapFinder;
use conclave_audit::export::{DecryptedEntry, Header, Line};
use conclave_audit::receipt::Receipt;
use conclave_audit::{
    ChainFields, Checkpoint, Expectation, Head, Origin, Verifier, VerifierKey, commitment,
    decode_entry, encode_entry, new_entry,
};
use conclave_crypto::{Key, SigningKey};
use conclave_proto::{audit, v1};

use crate::Target;
use crate::fixture::{DOMAIN, NOW_MS, audit_entry, entropy};
use crate::input::{decode_message, split_selector, with_selector};

pub(super) const EXPORT_FILE: Target =
    Target { name: "export_file", run: export_file, valid: export_files, smoke_cases: 3_000 };

pub(super) const CHECKPOINT_NOTE: Target =
    Target { name: "checkpoint_note", run: checkpoint_note, valid: notes, smoke_cases: 9_000 };

pub(super) const AUDIT_ENTRY: Target =
    Target { name: "audit_entry", run: audit_entries, valid: valid_entries, smoke_cases: 36_000 };

pub(super) const AUDIT_RECEIPT: Target = Target {
    name: "audit_receipt",
    run: receipt,
    valid: || vec![RECEIPT.into()],
    smoke_cases: 3_000,
};

pub(super) const AUDIT_EVENTS: Target =
    Target { name: "audit_events", run: events, valid: || vec![EVENTS.into()], smoke_cases: 3_000 };

const RECEIPT: &str = include_str!("../../../../audit/tests/golden/receipt.jsonl");
const RECEIPT_KEY: &str =
    "conclave/prod/eu-1+abd0f8e9+AepKbGPinFIKvvVQexMuxfmVR3auvr57kkIe6mkURtIs";
const EVENTS: &str = include_str!("../../../../audit/tests/golden/events.jsonl");

const ORIGIN: &str = "conclave/test/eu";

fn signing_key() -> SigningKey {
    SigningKey::from_seed(&Key::generate(&mut entropy()))
}

fn verifier_key() -> VerifierKey {
    VerifierKey::new(ORIGIN, signing_key().verifying_key()).expect("a name for a key")
}

/// Verifies an export file. Only the unmodified seed may pass.
fn export_file(input: &[u8]) -> bool {
    for line in input.split_inclusive(|byte| *byte == b'\n') {
        if let Ok(line) = Line::parse(line) {
            let written = line.encode();
            assert!(Line::parse(&written).is_ok_and(|again| again.encode() == written));
        }
    }
    let verify = |pieces: usize| {
        let mut verifier = Verifier::new(Some(verifier_key()), Vec::new());
        for piece in input.chunks(pieces) {
            verifier.push(piece)?;
        }
        verifier.finish()
    };
    let (whole, pieces) = (verify(usize::MAX), verify(64));
    assert_eq!(whole.is_ok(), pieces.is_ok());
    assert_eq!(whole.is_ok(), input == valid_export(), "another file verified");
    whole.is_ok()
}

/// Only the unmodified seed may pass.
fn receipt(input: &[u8]) -> bool {
    let is_valid = Receipt::verify(input, &RECEIPT_KEY.parse().expect("a verifier key")).is_ok();
    assert_eq!(is_valid, input == RECEIPT.as_bytes(), "another receipt verified");
    is_valid
}

fn events(input: &[u8]) -> bool {
    let mut finder = GapFinder::default();
    String::from_utf8_lossy(input).lines().for_each(|line| finder.push_line(line));
    let report = finder.finish(0..1);
    assert!(report.missing.iter().all(|gap| !gap.is_empty()));
    report.missing.is_empty()
}

fn export_files() -> Vec<Vec<u8>> {
    vec![valid_export()]
}

fn valid_export() -> Vec<u8> {
    static EXPORT: std::sync::LazyLock<Vec<u8>> = std::sync::LazyLock::new(build_export);
    EXPORT.clone()
}

fn build_export() -> Vec<u8> {
    let mut head = Head::genesis(&DOMAIN.0);
    let header = Header::whole(verifier_key(), DOMAIN.0);
    let mut export = Line::Header(header).encode();
    for index in 0..3 {
        let (entry, salt) = (audit_entry(), [index as u8; 32]);
        let data = ChainFields {
            time_ms: NOW_MS + index,
            session: 1,
            sequence: index + 1,
            log_index: index + 2,
            position: 0,
            key: 1,
            commitment: commitment(&salt, &encode_entry(&entry)),
            ciphertext_sha256: [4; 32],
        };
        let hash = head.append(&data);
        let chain_entry = DecryptedEntry { index, data, entry, salt, hash };
        export.extend(Line::Entry(Box::new(chain_entry)).encode());
    }
    let origin: Origin = ORIGIN.parse().expect("an origin");
    let note = Checkpoint::of(origin, &head, NOW_MS).sign(&signing_key());
    export.extend(Line::Checkpoint(note).encode());
    export
}

/// Parses signed notes, verifier keys, expectations and origins.
fn checkpoint_note(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    match selector % 4 {
        0 => {
            let Ok(checkpoint) = Checkpoint::verify(text, &verifier_key()) else { return false };
            assert!(checkpoint.sign(&signing_key()) == text, "one checkpoint, two notes");
            true
        }
        // Arbitrary text must not pass as a checkpoint, even with a valid signature.
        1 => {
            let text = format!("{text}\n");
            let note = conclave_audit::note::sign(&text, ORIGIN, &signing_key());
            let Ok(checkpoint) = Checkpoint::verify(&note, &verifier_key()) else { return false };
            assert!(checkpoint.sign(&signing_key()) == note, "one checkpoint, two notes");
            true
        }
        2 => {
            let Ok(key) = text.parse::<VerifierKey>() else { return false };
            assert_eq!(key.to_string(), text);
            true
        }
        _ => {
            let expectation = text.parse::<Expectation>();
            if let Ok(expectation) = &expectation {
                assert_eq!(expectation.to_string(), text);
            }
            expectation.is_ok() || text.parse::<Origin>().is_ok()
        }
    }
}

fn notes() -> Vec<Vec<u8>> {
    let origin: Origin = ORIGIN.parse().expect("an origin");
    let note = Checkpoint::of(origin, &Head::genesis(&DOMAIN.0), NOW_MS).sign(&signing_key());
    let text = note.split("\n\n").next().unwrap_or_default();
    let expectation = Expectation { size: 12, hash: [0xab; 32] }.to_string();
    vec![
        with_selector(0, note.as_bytes()),
        with_selector(1, text.as_bytes()),
        with_selector(2, verifier_key().to_string().as_bytes()),
        with_selector(3, expectation.as_bytes()),
        with_selector(3, ORIGIN.as_bytes()),
    ]
}

/// Parses audit entries, canonical or not, and exported entries as sent by nodes.
fn audit_entries(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    match selector % 3 {
        0 => {
            let Ok(entry) = decode_entry(bytes) else { return false };
            assert!(encode_entry(&entry) == bytes, "an entry has two encodings");
            true
        }
        1 => {
            let Some(entry) = decode_message::<audit::Entry>(bytes) else { return false };
            let Ok(entry) = new_entry(entry) else { return false };
            assert!(decode_entry(&encode_entry(&entry)).is_ok_and(|again| again == entry));
            true
        }
        _ => {
            let Some(sent) = decode_message::<v1::ExportedEntry>(bytes) else { return false };
            let Ok(chain_entry) = DecryptedEntry::try_from(&sent) else { return false };
            let line = Line::Entry(Box::new(chain_entry)).encode();
            assert!(Line::parse(&line).is_ok(), "an accepted entry cannot be exported");
            true
        }
    }
}

fn valid_entries() -> Vec<Vec<u8>> {
    use prost::Message as _;
    let entry = encode_entry(&audit_entry());
    let chain_entry = v1::ExportedEntry {
        index: 3,
        time_ms: NOW_MS,
        session: 1,
        sequence: 2,
        log_index: 3,
        key: 1,
        salt: vec![1; 32],
        entry: entry.clone(),
        ciphertext_sha256: vec![2; 32],
        hash: vec![3; 32],
        ..Default::default()
    };
    vec![
        with_selector(0, &entry),
        with_selector(1, &entry),
        with_selector(2, &chain_entry.encode_to_vec()),
    ]
}
