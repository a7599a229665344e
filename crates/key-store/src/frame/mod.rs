//! The messages between a node and its store process.
//!
//! ```text
//! frame   length of the rest u32 ‖ id u64 ‖ kind u8 ‖ fields
//! field   length u32 ‖ bytes
//! ```
//!
//! Numbers are big-endian, and a reply has the id of its request. Both ends are the same binary, so
//! the format has no version. The vendor's code can write anything, so the node trusts no frame.

mod decode;
mod encode;
mod inbox;

use std::path::PathBuf;

use conclave_crypto::Secret;
use conclave_hsm::TokenSelector;
use conclave_kms::key_stores::{DeviceCall, DeviceError, ObjectFacts, ObjectLabel, StoreName};

pub(crate) use decode::{decode_reply, decode_request};
pub(crate) use encode::{encode_reply, encode_request};
pub(crate) use inbox::Inbox;

/// The limit of a frame's length field. The longest message is a full list of labels.
const FRAME_BYTES_MAX: usize = 128 * 1024;
pub(crate) const LABELS_MAX: usize = 1_000;
/// The weaknesses of an object, as the bits of a byte.
const WEAKNESSES: [&str; 2] = ["modifiable", "extractable"];

/// From the node to the store process.
#[derive(Debug)]
pub(crate) enum Request<C = DeviceCall> {
    /// The first request, and only the first.
    Open(Box<Opening>),
    Use(C),
    Examine(ObjectLabel),
    List,
}

#[derive(Debug)]
pub(crate) struct Opening {
    pub(crate) store: StoreName,
    pub(crate) module: PathBuf,
    pub(crate) token: TokenSelector,
    /// At least 1.
    pub(crate) workers: u8,
    pub(crate) pin: Secret,
}

/// From the store process to the node.
#[derive(Debug)]
pub(crate) enum Reply {
    Opened { device: String, serial: String },
    PinRefused,
    Answer(Secret),
    Facts(ObjectFacts),
    Labels(Vec<ObjectLabel>),
    Error(DeviceError),
}

/// The bytes are no frame.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// The values of a frame's `kind`.
mod kind {
    pub(super) const OPEN: u8 = 1;
    pub(super) const MAC: u8 = 2;
    pub(super) const RSA: u8 = 3;
    pub(super) const ECDSA: u8 = 4;
    pub(super) const ED25519: u8 = 5;
    pub(super) const EXAMINE: u8 = 6;
    pub(super) const LIST: u8 = 7;

    pub(super) const OPENED: u8 = 64;
    pub(super) const PIN_REFUSED: u8 = 65;
    pub(super) const ANSWER: u8 = 66;
    pub(super) const FACTS: u8 = 67;
    pub(super) const LABELS: u8 = 68;
    pub(super) const MISSING: u8 = 69;
    pub(super) const DIFFERS: u8 = 70;
    pub(super) const UNUSABLE: u8 = 71;
    pub(super) const PIN: u8 = 72;
    pub(super) const FAILED: u8 = 73;
}

/// The first byte of the field with a [`TokenSelector`].
mod selector {
    pub(super) const LABEL: u8 = 0;
    pub(super) const SERIAL: u8 = 1;
    pub(super) const SLOT: u8 = 2;
}
