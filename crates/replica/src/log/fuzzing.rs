//! Round-trip checks of the log's records, for `conclave-fuzz`.

use bytes::Bytes;

use super::format::record::{Record, decode, encode_change, encode_prologue, encode_tag, frame};

/// Decodes `body` inside a frame with a valid checksum.
pub(crate) fn record(kind: u8, body: &[u8]) -> bool {
    let mut framed = Vec::new();
    frame(kind, &mut framed, |out| out.extend_from_slice(body));
    let Ok(Some((record, len))) = decode(&Bytes::from(framed)) else { return false };
    assert!(len >= body.len());
    let written = encode(&record);
    let Ok(Some((again, _))) = decode(&Bytes::from(written.clone())) else {
        panic!("an encoded record cannot be decoded")
    };
    assert_eq!(encode(&again), written);
    true
}

/// Decodes raw bytes, whose checksums may be invalid.
pub(crate) fn payload(bytes: Bytes) -> bool {
    matches!(decode(&bytes), Ok(Some(_)))
}

fn encode(record: &Record) -> Vec<u8> {
    let mut written = Vec::new();
    match record {
        Record::LogChange(change) => encode_change(change, &mut written),
        Record::Prologue(prologue) => encode_prologue(prologue, &mut written),
        Record::MacTag { tag, hash } => encode_tag(tag, *hash, &mut written),
    }
    written
}
