//! The two requests, and their responses.

use cryptoki_sys::{CK_RV, CK_ULONG, CKR_OK};
use zeroize::Zeroizing;

use crate::codec::{HEADER_BYTES, Reader, WireError, Writer, parse_header};
use crate::token::{Mechanism, TOKENS_MAX, Token, TokenName};

/// The limit on the input and the output of an operation. Sign takes no longer message.
pub const DATA_BYTES_MAX: usize = 4096;
const REQUEST_BYTES_MAX: usize = 8 * 1024;
/// Leaves 128 KiB for each token.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

const DESCRIBE: CK_ULONG = 1;
const PERFORM: CK_ULONG = 2;

const TOKENS: CK_ULONG = 1;
const OUTPUT: CK_ULONG = 2;
const FAILURE: CK_ULONG = 3;

/// A message from the library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Asks for [`Response::Tokens`]. Reaches no node.
    Describe,
    /// Signs or decrypts, as one operation of the cluster.
    Perform {
        /// As the library has seen it in a description.
        token: TokenName,
        /// One of the token's mechanisms.
        mechanism: Mechanism,
        /// The input of `C_Sign` or `C_Decrypt`.
        data: Vec<u8>,
    },
}

/// A message from the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// All tokens, in the order of the agent's flags.
    Tokens(Vec<Token>),
    /// A signature or a plaintext.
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
            Self::Describe => writer.put_number(DESCRIBE),
            Self::Perform { token, mechanism, data } => {
                writer.put_number(PERFORM);
                token.write(&mut writer);
                mechanism.write(&mut writer);
                writer.put_bytes(data);
            }
        }
        writer.into_message()
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        match reader.read_number()? {
            DESCRIBE => Ok(Self::Describe),
            PERFORM => Ok(Self::Perform {
                token: TokenName::read(reader)?,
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
            Self::Tokens(tokens) => {
                writer.put_number(TOKENS);
                writer.put_list(tokens, Token::write);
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
            TOKENS => Ok(Self::Tokens(reader.read_list(TOKENS_MAX, Token::read)?)),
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
