//! The fuzz targets, grouped by the source of the input.

use prost::Message;

use crate::Target;

mod disk;
mod export;
mod json;
mod policy;
mod raft;
mod records;
mod share;
mod text;
mod wire;

/// Every target.
pub const TARGETS: &[Target] = &[
    wire::KMS_REQUEST,
    json::JSON_REQUEST,
    wire::CLUSTER_REQUEST,
    wire::PEER_REQUEST,
    wire::PEER_ANSWER,
    raft::STORE_COMMAND,
    raft::RAFT_ENTRY,
    raft::LOG_RECORD,
    disk::SNAPSHOT_FILE,
    disk::AUDIT_SEGMENT,
    disk::NODE_FOLDER,
    records::SEALED_RECORD,
    records::PUBLIC_RECORD,
    export::EXPORT_FILE,
    export::CHECKPOINT_NOTE,
    export::AUDIT_ENTRY,
    share::OPERATOR_SHARE,
    share::CIPHERTEXT,
    text::CONFIG_TOML,
    text::CERTIFICATE,
    text::NAMES_AND_ADDRESSES,
    policy::KEY_POLICY,
];

/// Decodes a protobuf message and asserts that the message survives a round trip.
fn message<M: Message + Default + PartialEq>(bytes: &[u8]) -> Option<M> {
    let message = M::decode(bytes).ok()?;
    let written = message.encode_to_vec();
    let again = M::decode(written.as_slice()).expect("the encoder's output is valid");
    assert!(again == message, "a message changed in a round trip");
    assert!(again.encode_to_vec() == written, "two encodings of one message");
    Some(message)
}

/// Splits off the first byte, which selects among the parsers of a target.
fn choose(input: &[u8]) -> (u8, &[u8]) {
    input.split_first().map_or((0, input), |(first, rest)| (*first, rest))
}

/// The inverse of [`split_selector`].
fn chosen(which: u8, bytes: &[u8]) -> Vec<u8> {
    [&[which], bytes].concat()
}

/// Writes `bytes` to a temporary file, on a memory file system if available.
fn scratch(bytes: &[u8]) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new_in(scratch_folder()).expect("a scratch file");
    std::fs::write(file.path(), bytes).expect("a scratch file can be written");
    file
}

fn scratch_folder() -> std::path::PathBuf {
    let shm = std::path::Path::new("/dev/shm");
    if shm.is_dir() { shm.to_owned() } else { std::env::temp_dir() }
}
