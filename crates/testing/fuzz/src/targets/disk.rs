//! Targets for files: snapshots, audit segments, the data directory and the key journal.

use conclave_audit::segment::{Header, Reader, encode_frame, encode_header};
use conclave_backup::{
    CHANGES_FORMAT, Chain, EncodedObject, JOURNAL_FORMAT, JournalObject, ObjectName,
};
use conclave_crypto::{Key, SigningKey};
use conclave_pki::domain::IdentityKeys;
use conclave_proto::audit::ChainEntry;
use conclave_proto::record::{JournalContent, JournalEntry, JournalRecord};
use conclave_proto::seal;
use conclave_proto::store::{Checkpoint, Command, SnapshotItem, command::Op};
use conclave_store::{
    FEATURE_LEVEL, MemoryStore, Restorer, State, View, Write, feature_level, public,
};
use prost::Message;

use crate::Target;
use crate::fixture::{DOMAIN, FIXTURE, NOW_MS, enrolment};
use crate::input::{decode_message, split_selector, temp_dir, temp_file, with_selector};

pub(super) const SNAPSHOT_FILE: Target =
    Target { name: "snapshot_file", run: snapshot_file, valid: snapshot_files, smoke_cases: 9_000 };

pub(super) const AUDIT_SEGMENT: Target = Target {
    name: "audit_segment",
    run: audit_segment,
    valid: audit_segments,
    smoke_cases: 12_000,
};

pub(super) const DATA_DIRECTORY: Target = Target {
    name: "data_directory",
    run: data_directory,
    valid: data_directories,
    smoke_cases: 4_000,
};

pub(super) const HSM_WRAPPED: Target =
    Target { name: "hsm_wrapped", run: hsm_wrapped, valid: hsm_formats, smoke_cases: 3_000 };

pub(super) const JOURNAL_OBJECT: Target = Target {
    name: "journal_object",
    run: journal_object,
    valid: journal_objects,
    smoke_cases: 3_000,
};

const JOURNAL_INDEX: u64 = 7;

/// The input is a whole file, or content that the target signs to get past the signature.
fn journal_object(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    let file = match selector % 2 {
        0 => bytes.to_vec(),
        _ => match decode_message(bytes) {
            Some(content) => sign_journal_content(&content),
            None => return false,
        },
    };
    let name = ObjectName::of_file(JOURNAL_INDEX, &file);
    let Ok(object) = JournalObject::parse(name, &file, journal_signer().1.domain()) else {
        return false;
    };
    for name in object.previous.into_iter().chain([object.name]) {
        assert_eq!(ObjectName::parse(&name.to_string()), Some(name));
    }
    assert!(!object.backup.contains('/'), "the id of a backup becomes a part of a path");
    object.keys.iter().for_each(|entry| _ = conclave_kms::journal::entry_key(entry));
    let mut records = journaled_store();
    let chain = Chain::follow(records.state(), journal_signer().1.domain(), [&object]);
    if chain.changes.iter().all(|change| records.replay(change).is_ok()) {
        assert!(records.state().applied().0 <= JOURNAL_INDEX, "a change is outside its object");
    }
    true
}

/// The records on which the changes of an object are replayed.
fn journaled_store() -> MemoryStore {
    let mut store = MemoryStore::new([1; 16]);
    let settings = Write::put(public::JOURNAL_SETTINGS.id, Vec::new());
    store.write(vec![feature_level::raise_to(FEATURE_LEVEL), settings]);
    store
}

fn journal_signer() -> (SigningKey, IdentityKeys) {
    let key = SigningKey::from_seed(&Key::from_array(Box::new([1; 32])));
    let keys = IdentityKeys::first(key.verifying_key().as_bytes());
    (key, keys)
}

fn sign_journal_content(content: &JournalContent) -> Vec<u8> {
    let (key, keys) = journal_signer();
    EncodedObject::new(content, |message| keys.proof(&key.sign(message))).file
}

fn journal_objects() -> Vec<Vec<u8>> {
    let content = JournalContent {
        format: JOURNAL_FORMAT,
        log_index: JOURNAL_INDEX,
        domain_keys: vec![1, 2],
        backup: "20261229T060000Z-5".to_owned(),
        previous: ObjectName::of_file(6, b"").to_string(),
        keys: vec![JournalEntry {
            records: vec![JournalRecord { id: vec![64; 17], blob: vec![3; 40] }],
        }],
        ..JournalContent::default()
    };
    let file = sign_journal_content(&content);
    let mut live = journaled_store();
    live.write(vec![
        Write::put(public::DRILLS.id, vec![1]).under(public::DOMAIN.id),
        Write::delete(public::PLACEMENT.id),
    ]);
    let changes = live.take_changes().iter().map(|change| change.to_proto()).collect();
    let with_changes =
        JournalContent { format: CHANGES_FORMAT, keys: Vec::new(), changes, ..content.clone() };
    vec![
        with_selector(0, &file),
        with_selector(1, &content.encode_to_vec()),
        with_selector(1, &with_changes.encode_to_vec()),
    ]
}

/// The input is the part of a share file that an HSM's token has wrapped.
fn hsm_wrapped(input: &[u8]) -> bool {
    let Some(encoded) = conclave_hsm::reencode_wrapped(input) else { return false };
    assert_eq!(encoded, input, "a byte belongs to no field");
    true
}

fn hsm_formats() -> Vec<Vec<u8>> {
    let with_header = |header: &[u8], rest: usize| [header.to_vec(), vec![7; rest]].concat();
    vec![with_header(&[1], 76), with_header(&[2, 1], 304), with_header(&[2, 2], 304)]
}

/// The input is a whole snapshot file, or bare items that get frames with valid checksums.
fn snapshot_file(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    let framed;
    let file = match selector % 2 {
        0 => bytes,
        _ => {
            framed = in_frames(&payloads(bytes));
            &framed
        }
    };
    let file = temp_file(file);
    let mut restorer = Some(Restorer::new(DOMAIN.0));
    let mut blobs = std::collections::BTreeMap::new();
    let read = conclave_replica::fuzzing::snapshot_items(file.path(), |item| {
        let pushed = restorer.as_mut().map(|restorer| restorer.push(item));
        match pushed {
            Some(Ok(blob)) => {
                blobs.extend(blob);
                true
            }
            _ => {
                restorer = None;
                false
            }
        }
    });
    let (Ok(()), Some(restorer)) = (read, restorer) else { return false };
    let raft = restorer.raft().map(<[u8]>::to_vec).unwrap_or_default();
    let Ok(mut state) = restorer.finish() else { return false };
    state.validate();
    let blob = |id: &_| blobs.get(id).cloned().ok_or(());
    let items: Result<Vec<_>, _> = state.snapshot_items(raft, blob).collect();
    let mut again = Restorer::new(DOMAIN.0);
    for item in items.expect("a restored state has a snapshot") {
        again.push(item).expect("a fresh snapshot is valid");
    }
    let again = again.finish().expect("a fresh snapshot is valid");
    assert_eq!(again.state_digest(), state.state_digest());
    assert_can_apply(&mut state);
    true
}

/// A restored state must be able to apply further commands.
fn assert_can_apply(state: &mut State) {
    for command in [super::raft::batch(), checkpoint()] {
        let Some(next) = state.applied().0.checked_add(1) else { return };
        let applied = state.apply(next, &command);
        assert!(applied.is_ok(), "{:?}", applied.err());
        state.validate();
    }
}

fn checkpoint() -> Command {
    Command {
        feature_level: FEATURE_LEVEL,
        time_ms: NOW_MS,
        op: Some(Op::Checkpoint(Checkpoint { raft_id: 1 })),
    }
}

/// Splits arbitrary bytes into payloads with two-byte length prefixes.
fn payloads(mut bytes: &[u8]) -> Vec<&[u8]> {
    let mut payloads = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk::<2>() {
        let length = usize::from(u16::from_be_bytes(*length)).min(rest.len());
        let (payload, rest) = rest.split_at(length);
        payloads.push(payload);
        bytes = rest;
    }
    payloads
}

fn with_lengths<'a>(payloads: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let with_length = |payload: &[u8]| [&(payload.len() as u16).to_be_bytes(), payload].concat();
    payloads.into_iter().flat_map(with_length).collect()
}

fn in_frames(payloads: &[&[u8]]) -> Vec<u8> {
    let mut file = Vec::new();
    for payload in payloads {
        file.extend_from_slice(&(payload.len() as u32).to_be_bytes());
        file.extend_from_slice(&crc32c::crc32c(payload).to_be_bytes());
        file.extend_from_slice(payload);
    }
    let digest = conclave_crypto::sha256(&[&file]);
    file.extend_from_slice(&digest);
    file
}

fn snapshot_files() -> Vec<Vec<u8>> {
    let items_of = |store: &MemoryStore| -> Vec<Vec<u8>> {
        let raft = super::raft::valid_snapshot_meta().encode_to_vec();
        let blob = |id: &_| store.blob(id).ok().flatten().map(|blob| blob.to_vec()).ok_or(());
        let items = store.state().snapshot_items(raft, blob);
        items.map_while(Result::ok).map(|item: SnapshotItem| item.encode_to_vec()).collect()
    };
    let mut busy = FIXTURE.store.clone();
    let _ = busy.apply(&super::raft::batch());
    let (busy, empty) = (items_of(&busy), items_of(&MemoryStore::new(DOMAIN.0)));
    let slices: Vec<&[u8]> = busy.iter().map(Vec::as_slice).collect();
    vec![
        with_selector(0, &in_frames(&slices)),
        with_selector(1, &with_lengths(slices)),
        with_selector(1, &with_lengths(empty.iter().map(Vec::as_slice))),
    ]
}

/// The input is a whole segment, or header fields and chain entries that get valid checksums.
fn audit_segment(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    let framed;
    let file = match selector % 2 {
        0 => bytes,
        _ => {
            framed = as_segment(bytes);
            &framed
        }
    };
    let Ok((header, mut reader)) = Reader::open(file) else { return false };
    assert!(file.starts_with(&encode_header(&header)));
    let mut at = reader.offset() as usize;
    loop {
        match reader.next_frame() {
            Ok(Some(frame)) => {
                let end = frame.end as usize;
                assert!(
                    encode_frame(&frame.chain_entry) == file[at..end],
                    "the frame is not canonical"
                );
                at = end;
            }
            Ok(None) => {
                assert_eq!(at, file.len());
                return true;
            }
            Err(error) => {
                assert_eq!(reader.next_frame(), Err(error));
                return false;
            }
        }
    }
}

fn as_segment(bytes: &[u8]) -> Vec<u8> {
    let number = |at: usize| {
        bytes.get(at..at + 8).and_then(|n| n.try_into().ok()).map_or(0, u64::from_be_bytes)
    };
    let header = Header { number: number(0), first_index: number(8), domain: DOMAIN.0 };
    let mut file = encode_header(&header).to_vec();
    for payload in payloads(bytes.get(16..).unwrap_or_default()) {
        match decode_message::<ChainEntry>(payload) {
            Some(chain_entry)
                if chain_entry.encoded_len() <= conclave_audit::segment::MAX_PAYLOAD =>
            {
                file.extend_from_slice(&encode_frame(&chain_entry));
            }
            _ => file.extend_from_slice(payload),
        }
    }
    file
}

fn audit_segments() -> Vec<Vec<u8>> {
    let chain_entries = FIXTURE.store.chain_entries();
    let header = Header { number: 1, first_index: 0, domain: DOMAIN.0 };
    let frames: Vec<u8> = chain_entries.iter().flat_map(encode_frame).collect();
    let encoded: Vec<Vec<u8>> = chain_entries.iter().map(Message::encode_to_vec).collect();
    let numbers = [1_u64.to_be_bytes(), 0_u64.to_be_bytes()].concat();
    let payloads = with_lengths(encoded.iter().map(Vec::as_slice));
    vec![
        with_selector(0, &[encode_header(&header).as_slice(), &frames].concat()),
        with_selector(1, &[numbers, payloads].concat()),
    ]
}

/// The input holds the small files of a data directory, with length prefixes.
fn data_directory(input: &[u8]) -> bool {
    let dir = tempfile::tempdir_in(temp_dir()).expect("a scratch directory");
    let domain = dir.path().join("domains").join("07".repeat(16));
    std::fs::create_dir_all(domain.join("shares")).expect("a directory can be made");
    let files = payloads(input);
    let paths =
        [dir.path().join("enrolment"), domain.join("identity"), domain.join("shares").join("1")];
    for (path, bytes) in paths.iter().zip(&files) {
        std::fs::write(path, bytes).expect("a file can be written");
    }
    let first = conclave_server::fuzzing::data_dir(dir.path());
    assert_eq!(first, conclave_server::fuzzing::data_dir(dir.path()), "a second start differs");
    first
}

fn data_directories() -> Vec<Vec<u8>> {
    let enrolment =
        seal::Enrolment { format: 1, private_key: enrolment(1).to_secret().expose().to_vec() };
    let identity = seal::NodeIdentity {
        format: 1,
        domain_id: DOMAIN.0.to_vec(),
        raft_id: 1,
        name: "n1".to_owned(),
    };
    let share = super::records::stored_share().map(|stored| stored.encode()).unwrap_or_default();
    let files = [enrolment.encode_to_vec(), identity.encode_to_vec(), share];
    vec![with_lengths(files.iter().map(Vec::as_slice))]
}
