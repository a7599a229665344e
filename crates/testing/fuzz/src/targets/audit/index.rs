//! The files of the audit index, and the entries that the index reads.

use conclave_audit::index::{Index, Indexer, MemoryHost, Query, Span};
use conclave_proto::audit::{Entry, Opening};
use prost::Message;

use crate::Target;
use crate::input::{split_selector, with_selector};

/// With blocks of one entry, the entries of the smallest file.
const ENTRIES: u64 = 16;

pub(crate) const AUDIT_INDEX: Target =
    Target { name: "audit_index", run: audit_index, valid: valid_inputs, smoke_cases: 600 };

/// The input is an encrypted run, a run without encryption, or the plaintext of an entry.
fn audit_index(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    match selector % 3 {
        0 => search_file(bytes, true),
        1 => search_file(bytes, false),
        _ => search_opening(bytes),
    }
}

/// An authenticated file must never hide an entry. No file may lead beyond the log.
fn search_file(bytes: &[u8], encrypts: bool) -> bool {
    let (mut host, index) = (host(encrypts), Index::with_block_entries(1));
    let span = Span::from_file_name("1-0000000000000000.run").expect("a valid name");
    host.files.get_mut().insert(span, bytes.to_vec());
    Indexer::default().step(&index, &host).expect("a file is adopted or removed");
    for number in 0..ENTRIES {
        let request_id = Some(entry(number).request_id);
        let query = Query { request_id, period_ms: number..=number, ..Query::default() };
        let found = candidates(&index, &host, &query);
        assert!(found.iter().all(|index| *index < ENTRIES));
        assert!(!encrypts || found.contains(&number), "the index hides entry {number}");
    }
    index.rebuilds() == 0
}

/// The index must find the terms that the protobuf decoder finds.
fn search_opening(bytes: &[u8]) -> bool {
    let (mut host, index) = (MemoryHost::new(0), Index::with_block_entries(1));
    host.append_opening(bytes.to_vec(), 0, 1);
    Indexer::default().step(&index, &host).expect("any entry can be indexed");
    let decoded = Opening::decode(bytes).ok().and_then(|it| Entry::decode(&it.entry[..]).ok());
    let Some(entry) = decoded else { return false };
    let (request_id, caller) = (Some(entry.request_id), Some(entry.principal));
    let query = Query { request_id, caller, ..Query::default() };
    assert_eq!(candidates(&index, &host, &query), [0], "the index hides the entry");
    true
}

fn candidates(index: &Index, host: &MemoryHost, query: &Query) -> Vec<u64> {
    let (mut found, mut rest) = (Vec::new(), 0..host.log.len() as u64);
    while !rest.is_empty() {
        let next = index.candidates(host, query, rest, false);
        found.extend(next.ranges.into_iter().flatten());
        rest = next.rest;
    }
    found
}

fn entry(number: u64) -> Entry {
    let (request_id, principal) = (format!("request-{number}"), "billing".to_owned());
    Entry { time_ms: number, request_id, principal, ..Entry::default() }
}

fn host(encrypts: bool) -> MemoryHost {
    let mut host = MemoryHost::new(0);
    host.encrypts = encrypts;
    (0..ENTRIES).for_each(|number| host.append(&entry(number), 1));
    host
}

fn valid_inputs() -> Vec<Vec<u8>> {
    let file = |encrypts| {
        let (host, index) = (host(encrypts), Index::with_block_entries(1));
        let mut indexer = Indexer::default();
        while indexer.step(&index, &host).expect("the disk has room") {}
        host.files.take().into_values().next().expect("16 blocks make a file")
    };
    let opening = Opening { salt: vec![0; 32], entry: entry(1).encode_to_vec() };
    vec![
        with_selector(0, &file(true)),
        with_selector(1, &file(false)),
        with_selector(2, &opening.encode_to_vec()),
    ]
}
