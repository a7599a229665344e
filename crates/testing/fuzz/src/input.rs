//! Helpers that turn fuzz input into messages and files.

use prost::Message;

/// Decodes a protobuf message and asserts that the message survives a round trip.
pub(crate) fn decode_message<M: Message + Default + PartialEq>(bytes: &[u8]) -> Option<M> {
    let message = M::decode(bytes).ok()?;
    let written = message.encode_to_vec();
    let again = M::decode(written.as_slice()).expect("the encoder's output is valid");
    assert!(again == message, "a message changed in a round trip");
    assert!(again.encode_to_vec() == written, "two encodings of one message");
    Some(message)
}

/// Splits off the first byte, which selects among the parsers of a target.
pub(crate) fn split_selector(input: &[u8]) -> (u8, &[u8]) {
    input.split_first().map_or((0, input), |(first, rest)| (*first, rest))
}

/// The inverse of [`split_selector`].
pub(crate) fn with_selector(selector: u8, bytes: &[u8]) -> Vec<u8> {
    [&[selector], bytes].concat()
}

/// Writes `bytes` to a temporary file, on a memory file system if available.
pub(crate) fn temp_file(bytes: &[u8]) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new_in(temp_dir()).expect("a scratch file");
    std::fs::write(file.path(), bytes).expect("a scratch file can be written");
    file
}

pub(crate) fn temp_dir() -> std::path::PathBuf {
    let shm = std::path::Path::new("/dev/shm");
    if shm.is_dir() { shm.to_owned() } else { std::env::temp_dir() }
}
