//! Benchmarks of applying a batch and of computing the state digest: `cargo bench -p
//! conclave-store`.
#![allow(missing_docs, reason = "criterion's macro makes a public function")]
#![allow(clippy::unwrap_used, unreachable_pub, reason = "a benchmark may end")]

use std::hint::black_box;

use conclave_proto::store::Command;
use conclave_store::{CheckedCommand, Kind, RecordId, State};
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};

#[path = "../tests/it/common/mod.rs"]
#[allow(dead_code, reason = "the tests need more of the helpers")]
mod common;

use common::{DOMAIN, TestTxn, batch, register, txn};

/// Number of records in the state before the measurement.
const RECORDS: u64 = 10_000;
/// Txns per batch, as with 64 concurrent clients.
const TXNS: u64 = 64;

fn record(number: u64) -> RecordId {
    let mut id = [0; 16];
    id[..8].copy_from_slice(&number.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes());
    RecordId::new(Kind::Key, id)
}

/// Returns a state with `RECORDS` records, and the next log index.
fn populated_state() -> (State, u64) {
    let mut state = State::new(DOMAIN);
    state.apply(1, &register(1)).unwrap();
    let mut index = 2;
    for first in (0..RECORDS).step_by(1000) {
        let puts: Vec<TestTxn> =
            (first..first + 1000).map(|n| txn(n + 1).puts(record(n), "blob")).collect();
        state.apply(index, &batch(&puts)).unwrap();
        index += 1;
    }
    state.state_digest();
    (state, index)
}

fn reads(first: u64) -> Command {
    batch(&(0..TXNS).map(|n| txn(first + n).reads(record(n), "blob")).collect::<Vec<_>>())
}

/// A batch like real cryptographic requests: every txn reads a key and records the use.
fn uses(first: u64) -> Command {
    let record_use = |n| txn(first + n).reads(record(n), "blob").uses(record(n), 1);
    batch(&(0..TXNS).map(record_use).collect::<Vec<_>>())
}

/// A batch in which all txns use a single key.
fn one_key(first: u64) -> Command {
    let record_use = |n| txn(first + n).reads(record(1), "blob").uses(record(1), 1);
    batch(&(0..TXNS).map(record_use).collect::<Vec<_>>())
}

fn writes(first: u64) -> Command {
    batch(&(0..TXNS).map(|n| txn(first + n).puts(record(n * 97), "new")).collect::<Vec<_>>())
}

/// Builds a batch that starts at the given sequence number.
type BatchFactory = fn(u64) -> Command;

fn apply(c: &mut Criterion) {
    let (mut state, mut index) = populated_state();
    let mut group = c.benchmark_group("apply a batch of 64");
    group.throughput(Throughput::Elements(TXNS));
    let kinds: [(&str, BatchFactory); 4] = [
        ("uses", reads),
        ("recorded uses", uses),
        ("recorded uses of one key", one_key),
        ("writes", writes),
    ];
    for (number, (name, make)) in (0u64..).zip(kinds) {
        let mut sequence = RECORDS + 1 + (number << 40);
        group.bench_function(name, |b| {
            let next = || {
                sequence += TXNS;
                CheckedCommand::parse(make(sequence)).unwrap()
            };
            let run = |command: CheckedCommand| {
                let applied = state.apply_checked(index, command).unwrap();
                index += 1;
                applied
            };
            b.iter_batched(next, run, BatchSize::SmallInput);
        });
    }
    group.finish();
    let command = reads(1);
    c.bench_function("check a batch of 64", |b| {
        b.iter_batched(|| command.clone(), CheckedCommand::parse, BatchSize::SmallInput);
    });
}

fn digest(c: &mut Criterion) {
    let kinds: [(&str, BatchFactory); 2] = [("changed", writes), ("used", uses)];
    for (name, make) in kinds {
        let (mut state, mut index) = populated_state();
        let mut sequence = RECORDS + 1;
        // Cloning the state for every round would dominate the result. Instead, every round applies
        // the changes before the timer starts.
        c.bench_function(&format!("state digest, 64 of 10,000 {name}"), |b| {
            b.iter_custom(|rounds| {
                let mut took = std::time::Duration::ZERO;
                for _ in 0..rounds {
                    sequence += TXNS;
                    state.apply(index, &make(sequence)).unwrap();
                    index += 1;
                    let began = std::time::Instant::now();
                    black_box(state.state_digest());
                    took += began.elapsed();
                }
                took
            });
        });
    }
}

criterion_group!(benches, apply, digest);
criterion_main!(benches);
