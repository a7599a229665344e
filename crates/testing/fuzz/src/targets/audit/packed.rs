//! The packed form of an audit entry.

use conclave_audit::encode_entry;
use conclave_audit::entry::MAX_ENTRY;
use conclave_audit::index::MemoryHost;
use conclave_audit::packed::{is_packed, pack, unpack};
use conclave_proto::audit::Opening;
use prost::Message;

use crate::Target;
use crate::fixture::audit_entry;

pub(crate) const PACKED_ENTRY: Target =
    Target { name: "packed_entry", run: packed_entry, valid: valid_inputs, smoke_cases: 4_000 };

/// Reads the input as a packed entry, and as an entry to pack.
fn packed_entry(input: &[u8]) -> bool {
    let unpacked = unpack(input);
    assert!(unpacked.as_ref().is_none_or(|entry| entry.len() <= MAX_ENTRY));
    if is_packed(input) {
        check_terms(input, unpacked.as_deref());
    }
    let entry = unpacked.as_deref().unwrap_or(input);
    let Some(packed) = pack(entry) else { return unpacked.is_some() };
    assert_eq!(unpack(&packed).as_deref(), Some(entry));
    true
}

/// The index must find the terms of the canonical encoding, or mark the entry as unreadable.
fn check_terms(packed: &[u8], unpacked: Option<&[u8]>) {
    let hashes = MemoryHost::hash_block(&[packed]);
    match unpacked {
        Some(entry) => {
            let opening = Opening { salt: vec![0; 32], entry: entry.to_vec() }.encode_to_vec();
            assert_eq!(hashes, MemoryHost::hash_block(&[&opening]));
        }
        // An empty plaintext does not decrypt.
        None => assert!(hashes.contains(&MemoryHost::hash_block(&[b""])[0])),
    }
}

fn valid_inputs() -> Vec<Vec<u8>> {
    let entry = encode_entry(&audit_entry());
    vec![pack(&entry).expect("the entry has texts that pack"), entry]
}
