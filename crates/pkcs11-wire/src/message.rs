//! The requests, and their responses.

use cryptoki_sys::{CK_RV, CK_ULONG, CKR_OK};
use zeroize::Zeroizing;

use crate::codec::{HEADER_BYTES, Reader, WireError, Writer, parse_header};
use crate::key::{KEYS_MAX, Key, KeyName, Mechanism};
use crate::slot::Slot;

/// The limit on the input and the output of an operation. Sign takes no longer message.
pub const DATA_BYTES_MAX: usize = 4096;
const REQUEST_BYTES_MAX: usize = 8 * 1024;
/// Leaves 128 KiB for each key.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

const DESCRIBE_KEYS: CK_ULONG = 1;
const PERFORM: CK_ULONG = 2;
const DESCRIBE_SLOTS: CK_ULONG = 3;

const KEYS: CK_ULONG = 1;
const OUTPUT: CK_ULONG = 2;
const FAILURE: CK_ULONG = 3;
const SLOTS: CK_ULONG = 4;

/// A message from the library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Asks for [`Response::Keys`], the only description that 0.4 knows. Reaches no node.
    DescribeKeys,
    /// Asks for [`Response::Slots`]. Reaches no node.
    DescribeSlots,
    /// Signs, decrypts or derives, as one operation of the cluster.
    Perform {
        /// As the library has seen it in a description.
        key: KeyName,
        /// One of the key's mechanisms.
        mechanism: Mechanism,
        /// The input of `C_Sign` or `C_Decrypt`, or the other party's point in ECDH.
        data: Vec<u8>,
    },
}

/// A message from the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The loaded keys that sign or decrypt. The library shows each as a token.
    Keys(Vec<Key>),
    /// All slots, in the order of the agent's flags.
    Slots(Vec<Slot>),
    /// A signature, a plaintext or a shared secret.
    Output(Zeroizing<Vec<u8>>),
    /// The result for the program; never `CKR_OK`.
    Failure(CK_RV),
}

impl Request {
    /// The number of bytes that follow `header`.
    pub fn body_len(header: [u8; HEADER_BYTES]) -> Result<usize, WireError> {
        parse_header(header, REQUEST_BYTES_MAX)
    }

    /// Parses a message with its header.
    pub fn decode(message: &[u8]) -> Result<Self, WireError> {
        Reader::read_message(message, REQUEST_BYTES_MAX, Self::read)
    }

    /// The message with its header.
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::default();
        match self {
            Self::DescribeKeys => writer.put_number(DESCRIBE_KEYS),
            Self::DescribeSlots => writer.put_number(DESCRIBE_SLOTS),
            Self::Perform { key, mechanism, data } => {
                writer.put_number(PERFORM);
                key.write(&mut writer);
                mechanism.write(&mut writer);
                writer.put_bytes(data);
            }
        }
        writer.into_message()
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        match reader.read_number()? {
            DESCRIBE_KEYS => Ok(Self::DescribeKeys),
            DESCRIBE_SLOTS => Ok(Self::DescribeSlots),
            PERFORM => Ok(Self::Perform {
                key: KeyName::read(reader)?,
                mechanism: Mechanism::read(reader)?,
                data: reader.read_bytes(DATA_BYTES_MAX)?.to_vec(),
            }),
            _ => Err(WireError::Malformed),
        }
    }
}

impl Response {
    /// The number of bytes that follow `header`.
    pub fn body_len(header: [u8; HEADER_BYTES]) -> Result<usize, WireError> {
        parse_header(header, RESPONSE_BYTES_MAX)
    }

    /// Parses a message with its header.
    pub fn decode(message: &[u8]) -> Result<Self, WireError> {
        Reader::read_message(message, RESPONSE_BYTES_MAX, Self::read)
    }

    /// The message with its header.
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::default();
        match self {
            Self::Keys(keys) => {
                writer.put_number(KEYS);
                writer.put_list(keys, Key::write);
            }
            Self::Slots(slots) => {
                writer.put_number(SLOTS);
                writer.put_list(slots, Slot::write);
            }
            Self::Output(bytes) => {
                writer.put_number(OUTPUT);
                writer.put_bytes(bytes);
            }
            Self::Failure(code) => {
                writer.put_number(FAILURE);
                writer.put_number(*code);
            }
        }
        writer.into_message()
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        match reader.read_number()? {
            KEYS => Ok(Self::Keys(reader.read_list(KEYS_MAX, Key::read)?)),
            SLOTS => Ok(Self::Slots(reader.read_list(KEYS_MAX, Slot::read)?)),
            OUTPUT => Ok(Self::Output(Zeroizing::new(reader.read_bytes(DATA_BYTES_MAX)?.to_vec()))),
            FAILURE => match reader.read_number()? {
                // The program would take its own unwritten buffer for the result.
                CKR_OK => Err(WireError::Malformed),
                code => Ok(Self::Failure(code)),
            },
            _ => Err(WireError::Malformed),
        }
    }
}
