//! The parsers of format 1 without files, for the fuzz target and for tests. The functions add the
//! checksums, so that an input reaches the code behind the checksums.

use conclave_audit::Head;
use conclave_crypto::sha256;
use conclave_proto::audit::EncryptedEntry;
use conclave_proto::raft::{Entry, LogId, SnapshotMeta};
use conclave_proto::store::snapshot_item::Item;
use conclave_proto::store::{self, Command, SnapshotItem, Txn, Write, command, write};
use crc32c::{crc32c, crc32c_append};
use prost::Message;

use crate::new::writer::encode_snapshot;
use crate::old::log::{self, Log, PAGE_SECTORS, SECTOR, sector_checksum};
use crate::old::state::State;
use crate::old::{replay, snapshot};

const DOMAIN: [u8; 16] = [7; 16];
const RAFT_ID: u64 = 1;
/// The count of a batch's sectors has 16 bits.
const PAYLOAD_BYTES_MAX: usize = 1 << 20;

/// Parses the rest of `input` as the first byte says. Returns whether the input was accepted.
pub fn parse(input: &[u8]) -> bool {
    let Some((parser, input)) = input.split_first() else { return false };
    let replays = |file: &[u8]| read_log(&[file.to_vec()]).and_then(|log| replayed(log, None));
    match parser % 4 {
        0 => replays(input).is_ok(),
        1 => input.len() < PAYLOAD_BYTES_MAX && replays(&segment(1, 1, &[input.to_vec()])).is_ok(),
        2 => snapshot::parse(&[input, &sha256(&[input])].concat(), &DOMAIN).is_ok(),
        _ => Command::decode(input).is_ok_and(|command| {
            let state = replayed_from(&[register()]);
            state.is_ok_and(|mut state| state.apply(2, &command).is_ok())
        }),
    }
}

/// An accepted input for each parser.
pub fn seeds() -> Vec<Vec<u8>> {
    let child = Write { parent: vec![64; 17], ..put(65, b"alias") };
    let commands = [register(), batch(vec![txn(1, put(64, b"key")), txn(2, child)], vec![])];
    let mut payload = [record(log::PROLOGUE, &[]), entry(1, 0, None)].concat();
    for (index, command) in (1..).zip(&commands) {
        payload.extend(entry(1, index, Some(command)));
    }
    payload.extend(position(log::COMMITTED, 1, 1));
    let meta = SnapshotMeta { last_log_id: Some(LogId::default()), ..Default::default() };
    let header = store::SnapshotHeader {
        format: 1,
        feature_level: 1,
        domain_id: DOMAIN.to_vec(),
        audit_hash: vec![0; 32],
        records: 1,
        raft: meta.encode_to_vec(),
        ..Default::default()
    };
    let stored =
        store::SnapshotRecord { id: vec![65; 17], parent: vec![64; 17], ..Default::default() };
    let items = [Item::Header(header), Item::Record(stored), Item::Trailer(Default::default())];
    let snapshot = encode_snapshot(&items.map(|item| SnapshotItem { item: Some(item) }));
    let frames = snapshot[..snapshot.len() - 32].to_vec();
    let file = segment(1, 1, std::slice::from_ref(&payload));
    let inputs = [file, payload, frames, commands[1].encode_to_vec()];
    (0..).zip(inputs).map(|(parser, input)| [vec![parser], input].concat()).collect()
}

fn read_log(segments: &[Vec<u8>]) -> Result<Log, String> {
    let mut log = Log::new(&DOMAIN, RAFT_ID, 0);
    (1..).zip(segments).try_for_each(|(number, file)| log.push_segment(number, file))?;
    Ok(log)
}

fn replayed(log: Log, snapshot: Option<LogId>) -> Result<State, String> {
    let mut state = State::new(Head::genesis(&DOMAIN));
    replay(&mut state, &log.into_tail(snapshot)?)?;
    Ok(state)
}

fn replayed_from(commands: &[Command]) -> Result<State, String> {
    let mut state = State::new(Head::genesis(&DOMAIN));
    (1..).zip(commands).try_for_each(|(index, command)| state.apply(index, command))?;
    Ok(state)
}

/// A segment file with a batch for each payload, and a blank page at the end.
fn segment(number: u32, first_batch: u64, payloads: &[Vec<u8>]) -> Vec<u8> {
    let place = [&DOMAIN[..], &RAFT_ID.to_be_bytes(), &number.to_be_bytes()].concat();
    let page = SECTOR * PAGE_SECTORS;
    let mut file = vec![0; page];
    for (batch, payload) in (first_batch..).zip(payloads) {
        let parts = payload.chunks(SECTOR - 16);
        let count = (parts.len() as u16).to_be_bytes();
        for (position, part) in (0u16..).zip(parts) {
            let mut rest =
                [&batch.to_be_bytes()[..], &position.to_be_bytes(), &count, part].concat();
            rest.resize(SECTOR - 4, 0);
            file.extend(sector_checksum(crc32c(&place), file.len() / SECTOR, &rest));
            file.extend(rest);
        }
        file.resize(file.len().next_multiple_of(page), 0);
    }
    file.resize(file.len() + page, 0);
    let size = (file.len() as u32).to_be_bytes();
    let header = [log::MAGIC, &1u32.to_be_bytes(), &place, &size].concat();
    file[..header.len()].copy_from_slice(&header);
    let checksum = crc32c(&file[..SECTOR - 4]).to_be_bytes();
    file[SECTOR - 4..SECTOR].copy_from_slice(&checksum);
    file
}

fn record(kind: u8, body: &[u8]) -> Vec<u8> {
    let head = [&[kind][..], &(body.len() as u32).to_be_bytes()].concat();
    [&head[..], &crc32c_append(crc32c(&head), body).to_be_bytes(), body].concat()
}

fn position(kind: u8, term: u64, index: u64) -> Vec<u8> {
    let id = Some(LogId { term, leader: RAFT_ID, index });
    record(kind, &log::Position { id }.encode_to_vec())
}

fn entry(term: u64, index: u64, command: Option<&Command>) -> Vec<u8> {
    let entry = Entry {
        log_id: Some(LogId { term, leader: RAFT_ID, index }),
        command: command.map(Message::encode_to_vec).unwrap_or_default().into(),
        has_command: command.is_some(),
        membership: None,
    };
    record(log::ENTRY, &entry.encode_to_vec())
}

/// Registers session 1, as the entry 1.
fn register() -> Command {
    let register = store::RegisterSession { raft_id: RAFT_ID, nonce: vec![0; 16] };
    Command { feature_level: 1, time_ms: 0, op: Some(command::Op::RegisterSession(register)) }
}

fn batch(txns: Vec<Txn>, guards: Vec<store::Guard>) -> Command {
    let batch = store::Batch { txns, guards, ..Default::default() };
    Command { feature_level: 1, time_ms: 0, op: Some(command::Op::Batch(batch)) }
}

fn txn(sequence: u64, write: Write) -> Txn {
    let audit = EncryptedEntry { key: 1, commitment: vec![0; 32], ciphertext: vec![0] };
    Txn { session: 1, sequence, writes: vec![write], audit: Some(audit), ..Txn::default() }
}

fn put(id_byte: u8, blob: &[u8]) -> Write {
    Write { record: vec![id_byte; 17], op: Some(write::Op::Put(blob.to_vec())), parent: vec![] }
}

#[cfg(test)]
mod tests {
    use conclave_proto::store::guard::Condition;
    use conclave_proto::store::{ChildSet, CountBelow, Guard, SetUnchanged};

    use super::*;

    /// The first batch: a prologue, a blank entry, and the registration of a session.
    fn beginning() -> Vec<u8> {
        [record(log::PROLOGUE, &[]), entry(1, 0, None), entry(1, 1, Some(&register()))].concat()
    }

    /// An entry that writes record `id_byte`, in a batch of three sectors.
    fn write_at(term: u64, index: u64, id_byte: u8) -> Vec<u8> {
        entry(term, index, Some(&batch(vec![txn(index, put(id_byte, &[1; 1000]))], vec![])))
    }

    fn ids(state: &State) -> Vec<u8> {
        state.records.keys().map(|id| id[0]).collect()
    }

    fn outcome(segments: &[Vec<u8>]) -> Result<Vec<u8>, String> {
        Ok(ids(&replayed(read_log(segments)?, None)?))
    }

    #[test]
    fn the_seeds_are_accepted() {
        assert!(seeds().iter().all(|seed| parse(seed)));
    }

    #[test]
    fn entries_that_a_new_leader_has_replaced_take_no_effect() {
        let replaced = [position(log::TRUNCATE, 1, 2), write_at(2, 3, 66)].concat();
        let file = segment(1, 1, &[beginning(), write_at(1, 2, 64), write_at(1, 3, 65), replaced]);
        assert_eq!(outcome(&[file]), Ok(vec![64, 66]));
    }

    #[test]
    fn only_the_last_batch_may_lack_a_sector() {
        let whole = segment(1, 1, &[beginning(), write_at(1, 2, 64), write_at(1, 3, 65)]);
        let without = |sector: usize| {
            let mut file = whole.clone();
            file[sector * SECTOR..][..SECTOR].fill(0);
            [file]
        };
        for sector in 24..27 {
            assert_eq!(outcome(&without(sector)), Ok(vec![64]));
            assert!(read_log(&without(sector)).is_ok_and(|log| log.has_unfinished_batch));
        }
        for sector in [0, 8, 16, 17, 18] {
            assert!(outcome(&without(sector)).is_err(), "sector {sector}");
        }
    }

    #[test]
    fn a_changed_bit_in_any_sector_is_damage() {
        let whole = segment(1, 1, &[beginning(), write_at(1, 2, 64)]);
        for at in (0..whole.len()).step_by(61) {
            let mut file = whole.clone();
            file[at] ^= 4;
            assert!(outcome(&[file]).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_segment_must_continue_the_history_of_the_segment_before() {
        let first = segment(1, 1, &[beginning()]);
        let last = Some(LogId { term: 1, leader: RAFT_ID, index: 1 });
        let history = crc32c(&first[8 * SECTOR..][..4]);
        let second = |history| {
            let prologue = log::Prologue { last, history, ..Default::default() }.encode_to_vec();
            segment(2, 2, &[[record(log::PROLOGUE, &prologue), write_at(1, 2, 64)].concat()])
        };
        assert_eq!(outcome(&[first.clone(), second(history)]), Ok(vec![64]));
        let refused = outcome(&[first, second(history ^ 1)]);
        assert!(refused.is_err_and(|cause| cause.contains("does not continue")));
    }

    #[test]
    fn a_purged_or_committed_entry_must_be_in_the_snapshot_or_the_log() {
        let log = |last| read_log(&[segment(1, 1, &[beginning(), write_at(1, 2, 64), last])]);
        let tail = |last, snapshot| log(last)?.into_tail(snapshot).map(|entries| entries.len());
        let snapshot = |term, index| Some(LogId { term, leader: RAFT_ID, index });
        let missing =
            |index| Err(format!("neither the snapshot nor the Raft log has entry {index}"));
        assert_eq!(tail(position(log::PURGE, 1, 0), None), missing(0));
        assert_eq!(tail(position(log::PURGE, 1, 0), snapshot(1, 1)), Ok(1));
        assert_eq!(tail(position(log::PURGE, 3, 9), snapshot(1, 1)), missing(2));
        assert_eq!(tail(position(log::PURGE, 3, 9), snapshot(3, 9)), Ok(0));
        assert_eq!(tail(position(log::COMMITTED, 1, 3), None), missing(3));
        assert!(tail(position(log::PURGE, 1, 0), snapshot(2, 1)).is_err());
    }

    #[test]
    fn a_txn_that_the_old_node_refused_takes_no_effect() {
        let set = Some(ChildSet { parent: vec![64; 17], kind: 65 });
        let condition = |it| Guard { condition: Some(it), ..Guard::default() };
        let chain = sha256(&[b"conclave/store/chain/v1", &[0; 16], &[1], &[65; 17]])[..16].to_vec();
        let unchanged = |digest| SetUnchanged { child_set: set.clone(), digest };
        let below = |limit| CountBelow { child_set: set.clone(), limit };
        let digest = sha256(&[b"alias"])[..16].to_vec();
        let guards = vec![
            Guard { record: vec![65; 17], digest, condition: None },
            condition(Condition::SetUnchanged(unchanged(chain))),
            condition(Condition::CountBelow(below(2))),
            Guard { record: vec![65; 17], ..Guard::default() },
            condition(Condition::SetUnchanged(unchanged(vec![]))),
            condition(Condition::CountBelow(below(1))),
        ];
        let alias = Write { parent: vec![64; 17], ..put(65, b"alias") };
        let refused = |sequence| txn(sequence, put(99, b"refused"));
        let txns = vec![
            Txn { idempotency_key: vec![1; 32], ..txn(1, alias) },
            refused(1),
            Txn { session: 9, ..refused(2) },
            Txn { idempotency_key: vec![1; 32], ..refused(3) },
            Txn { now_ms: 5_001, ..refused(4) },
            Txn { guards: vec![3], ..refused(5) },
            Txn { guards: vec![4], ..refused(6) },
            Txn { guards: vec![0, 5], ..refused(7) },
            Txn { guards: vec![0, 1, 2], ..txn(8, put(66, b"accepted")) },
        ];
        let state = replayed_from(&[register(), batch(txns, guards)]);
        assert_eq!(state.map(|state| (ids(&state), state.head.size)), Ok((vec![65, 66], 2)));
    }
}
