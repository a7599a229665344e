//! Golden bytes of the log's format, which must never change. See docs/formats.md.

use std::collections::BTreeMap;

use crate::log_support::disk::SimDir;
use crate::log_support::{append, id, member_entry, open_small, runtime, vote};
use bytes::Bytes;
use conclave_replica::types::Command;
use openraft::storage::RaftLogStorage;

const SECTOR: usize = 512;

#[test]
fn golden_segments() {
    let disk = SimDir::new(0);
    let mut log = open_small(&disk).unwrap();
    let first = runtime().block_on(async {
        let mut golden = member_entry(3);
        golden.payload.command = Some(Command::from_bytes(Bytes::from_static(b"txn")));
        append(&mut log, vec![golden]).await.unwrap();
        log.save_committed(Some(id(2))).await.unwrap();
        log.save_vote(&vote(4)).await.unwrap();
        // The truncation goes into the second segment, after the prologue.
        log.truncate_after(Some(id(2))).await.unwrap();
        let first = disk.files()["00000001.seg"].clone();
        // The purge discards the first segment.
        log.purge(id(7)).await.unwrap();
        first
    });
    drop(log);
    let mut files = disk.files();
    files.insert("00000001.seg".to_owned(), first);
    let sectors: Vec<_> = ["00000001.seg", "00000002.seg"]
        .iter()
        .flat_map(|name| files[*name].chunks(SECTOR).enumerate().map(move |at| (name, at)))
        .filter(|(_, (_, sector))| sector.iter().any(|byte| *byte != 0))
        .map(|(name, (number, sector))| {
            // Omit the trailing zeros, but keep the checksum at the end of a header.
            let end = sector[..SECTOR - 4].iter().rposition(|byte| *byte != 0).unwrap() + 1;
            let tail = if number == 0 { hex::encode(&sector[SECTOR - 4..]) } else { String::new() };
            format!("{name} {number}: {} {tail}", hex::encode(&sector[..end])).trim_end().to_owned()
        })
        .collect();
    assert_eq!(sectors, GOLDEN, "{sectors:#?}");
}

#[test]
fn a_log_from_before_closing_batches_opens() {
    let mut files = BTreeMap::new();
    for line in WITHOUT_CLOSING_BATCH {
        let words: Vec<_> = line.split([' ', ':']).filter(|word| !word.is_empty()).collect();
        let file = files.entry(words[0].to_owned()).or_insert(vec![0; 16 << 10]);
        let sector = file.chunks_mut(SECTOR).nth(words[1].parse().unwrap()).unwrap();
        let head = hex::decode(words[2]).unwrap();
        let tail = hex::decode(words.get(3).unwrap_or(&"")).unwrap();
        sector[..head.len()].copy_from_slice(&head);
        sector[SECTOR - tail.len()..].copy_from_slice(&tail);
    }
    let mut log = open_small(&SimDir::with(0, &files)).unwrap();
    assert_eq!(log.vote().unwrap(), Some(vote(4)));
    assert_eq!(log.log_state().unwrap().last_purged_log_id, Some(id(7)));
    runtime().block_on(append(&mut log, vec![member_entry(8)])).unwrap();
}

const GOLDEN: &[&str] = &[
    "00000001.seg 0: 63636c2d7261667400000002d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0000000000000000100000\
     001000050 43a690a2",
    "00000001.seg 8: f81c6c9200000000000000010000000106000000222878ba1c3220",
    "00000001.seg 16: b093fe01000000000000000200000001010000007565a390230a06080110011803120374786e\
     1a640a040a0201020a050a03010203121b080112170a066e6f64652d31120d31302e302e302e313a37313031121b08\
     0212170a066e6f64652d32120d31302e302e302e323a37313031121b080312170a066e6f64652d33120d31302e302e\
     302e333a373130312001",
    "00000001.seg 24: 8eff21ef000000000000000300000001040000000615f42c89080410011801050000000805cf\
     fa690a06080110011802",
    "00000001.seg 32: 6cd95de3000000000000000400000001",
    "00000002.seg 0: 63636c2d7261667400000002d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0000000000000000100000\
     002000050 64f26533",
    "00000002.seg 8: a1d7cc7a000000000000000500000001060000003c8e97b5d910031a060801100118032206080\
     4100118012a0608011001180232202b2ae8c8c0ab2aeb699a18b9d360eb97e0b1f657745d42007c16eae00d874e7a0\
     20000000897f153520a06080110011802",
    "00000002.seg 16: e1369cb4000000000000000600000001030000000892d27f2b0a06080110011807",
];

const WITHOUT_CLOSING_BATCH: &[&str] = &[
    "00000001.seg 0: 63636c2d7261667400000002d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0000000000000000100000\
     001000040 6ac03026",
    "00000001.seg 8: f81c6c9200000000000000010000000106000000222878ba1c3220",
    "00000001.seg 16: b093fe01000000000000000200000001010000007565a390230a06080110011803120374786e\
     1a640a040a0201020a050a03010203121b080112170a066e6f64652d31120d31302e302e302e313a37313031121b08\
     0212170a066e6f64652d32120d31302e302e302e323a37313031121b080312170a066e6f64652d33120d31302e302e\
     302e333a373130312001",
    "00000001.seg 24: 8eff21ef000000000000000300000001040000000615f42c89080410011801050000000805cf\
     fa690a06080110011802",
    "00000002.seg 0: 63636c2d7261667400000002d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0d0000000000000000100000\
     002000040 4d94c5b7",
    "00000002.seg 8: fa43145f000000000000000400000001060000003c6a1b9ba810031a060801100118032206080\
     4100118012a06080110011802322094893dfe822d74a5669f924de30d6b12d2416b75b9956830d0023e416bcf7bc20\
     20000000897f153520a06080110011802",
    "00000002.seg 16: 7a2aa767000000000000000500000001030000000892d27f2b0a06080110011807",
];
