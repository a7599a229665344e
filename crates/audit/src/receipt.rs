//! A receipt proves offline that one entry is in the audit log, and reveals no other entry.
//!
//! A receipt has three JSON lines: the RFC 6962 inclusion proof, the entry as in an export, and a
//! signed *checkpoint* with the root of the log's Merkle tree.

use serde::{Deserialize, Serialize};

use crate::export::json::Bytes;
use crate::export::{DecryptedEntry, Line, MAX_LINE};
use crate::tree::root_from_proof;
use crate::{Checkpoint, Hash, NoteError, VerifierKey, chain_hash, commitment, encode_entry};

/// The version of the receipt format.
const FORMAT: u32 = 1;

/// Maximum size of a receipt, in bytes.
pub const MAX_RECEIPT: usize = 2 * MAX_LINE;

/// An entry with the evidence that a log contains the entry.
#[derive(Clone, PartialEq)]
pub struct Receipt {
    /// The decrypted entry.
    pub entry: DecryptedEntry,
    /// The chain hash before the entry, an input to the entry's own hash.
    pub previous_hash: Hash,
    /// The inclusion proof, from the leaf to the root.
    pub proof: Vec<Hash>,
    /// A signed note.
    pub checkpoint: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ProofLine {
    conclave_receipt: u32,
    previous_hash: Bytes<32>,
    proof: Vec<Bytes<32>>,
}

impl Receipt {
    /// Encodes the three lines.
    pub fn encode(&self) -> Vec<u8> {
        let proof = ProofLine {
            conclave_receipt: FORMAT,
            previous_hash: Bytes(self.previous_hash),
            proof: self.proof.iter().copied().map(Bytes).collect(),
        };
        let mut bytes = serde_json::to_vec(&proof).expect("numbers and texts always are JSON");
        bytes.push(b'\n');
        bytes.extend(Line::Entry(Box::new(self.entry.clone())).encode());
        bytes.extend(Line::Checkpoint(self.checkpoint.clone()).encode());
        bytes
    }

    /// Parses and verifies a receipt. Also returns the checkpoint that contains the entry.
    ///
    /// # Errors
    /// Fails unless `key` has signed a log with exactly this entry.
    pub fn verify(bytes: &[u8], key: &VerifierKey) -> Result<(Self, Checkpoint), ReceiptError> {
        let receipt = Self::parse(bytes).filter(|receipt| receipt.encode() == bytes);
        let receipt = receipt.ok_or(ReceiptError::Malformed)?;
        let checkpoint = Checkpoint::verify(&receipt.checkpoint, key)?;
        let DecryptedEntry { index, data, entry, salt, hash } = &receipt.entry;
        if commitment(salt, &encode_entry(entry)) != data.commitment
            || chain_hash(&receipt.previous_hash, *index, data) != *hash
        {
            return Err(ReceiptError::Altered);
        }
        if root_from_proof(*index, checkpoint.size, hash, &receipt.proof) != Some(checkpoint.root) {
            return Err(ReceiptError::NotIncluded);
        }
        Ok((receipt, checkpoint))
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut lines = bytes.split_inclusive(|byte| *byte == b'\n');
        let proof: ProofLine = serde_json::from_slice(lines.next()?).ok()?;
        let Line::Entry(entry) = Line::parse(lines.next()?).ok()? else { return None };
        let Line::Checkpoint(checkpoint) = Line::parse(lines.next()?).ok()? else { return None };
        Some(Self {
            entry: *entry,
            previous_hash: proof.previous_hash.0,
            proof: proof.proof.into_iter().map(|node| node.0).collect(),
            checkpoint,
        })
    }
}

/// The reason why a receipt proves nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum ReceiptError {
    #[error("the file is not a receipt of format {FORMAT}, or was edited or reformatted")]
    Malformed,
    #[error("the receipt's checkpoint cannot be verified with the audit key: {0}")]
    Signature(#[from] NoteError),
    #[error("the entry in the receipt was altered: the entry does not match its hash")]
    Altered,
    #[error("the entry is not in the signed log: the inclusion proof leads to another root")]
    NotIncluded,
}
