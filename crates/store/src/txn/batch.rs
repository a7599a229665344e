//! Collects transactions (txns) into a batch, within the size limits. A batch travels as one Raft
//! entry, but each txn commits or fails by itself.
//!
//! Each node's *proposer* task calls `push` for its waiting txns, and then `finish`. Txns often
//! have equal *guards* (preconditions), for example on the same key. The batch therefore lists each
//! guard once, and a txn refers to its guards by position.

use std::collections::BTreeMap;

use conclave_proto::store as proto;

use crate::CountedUse;
use crate::limits::{MAX_BATCH_BYTES, MAX_GUARDS_PER_TXN, MAX_TXNS_PER_BATCH};
use crate::txn::body::{BATCH_BYTES, GUARD_BYTES};
use crate::txn::guard::Guard;
use crate::{BodyError, RecordUse, TxnBody, TxnId, Write};

/// A batch under construction.
#[derive(Debug, Default)]
pub struct BatchBuilder {
    /// The position of each guard in `guards`.
    numbers: BTreeMap<Guard, u32>,
    guards: Vec<proto::Guard>,
    txns: Vec<proto::Txn>,
    /// An upper bound of the encoded size of `txns`.
    txn_bytes_max: usize,
}

impl BatchBuilder {
    /// Creates an empty batch.
    pub fn new() -> BatchBuilder {
        BatchBuilder::default()
    }

    /// Adds a txn. An error leaves the batch unchanged.
    pub fn push(&mut self, id: TxnId, body: &TxnBody) -> Result<(), PushError> {
        body.validate()?;
        if self.txns.len() == MAX_TXNS_PER_BATCH || !self.has_room_for(body) {
            return Err(PushError::Full);
        }
        let guards = body.all_guards().map(|guard| self.intern_guard(guard)).collect();
        self.txns.push(proto::Txn {
            session: id.session,
            sequence: id.sequence,
            now_ms: body.now_ms,
            guards,
            writes: body.writes.iter().map(Write::to_proto).collect(),
            audit: Some(body.audit.clone()),
            idempotency_key: body
                .idempotency_key
                .map(|idempotency_key| idempotency_key.to_vec())
                .unwrap_or_default(),
            response: body.response.clone(),
            uses: body.uses.iter().copied().map(RecordUse::to_proto).collect(),
            counted: body.counted.iter().map(CountedUse::to_proto).collect(),
        });
        self.txn_bytes_max += body.bytes_max();
        Ok(())
    }

    /// The number of txns.
    pub fn len(&self) -> usize {
        self.txns.len()
    }

    /// Whether the batch has no txns.
    pub fn is_empty(&self) -> bool {
        self.txns.is_empty()
    }

    /// Returns the batch, tagged with the proposer's applied log index and the last hash of the
    /// audit chain at that index.
    pub fn finish(self, proposer_index: u64, proposer_head: [u8; 32]) -> proto::Batch {
        proto::Batch {
            proposer_index,
            proposer_head: proposer_head.to_vec(),
            guards: self.guards,
            txns: self.txns,
        }
    }

    fn has_room_for(&self, body: &TxnBody) -> bool {
        let bytes_max = BATCH_BYTES + self.txn_bytes_max + body.bytes_max();
        let fits =
            |new: usize| bytes_max + (self.guards.len() + new) * GUARD_BYTES <= MAX_BATCH_BYTES;
        // Only a batch that is almost full needs a search for the guards that it already has.
        fits(MAX_GUARDS_PER_TXN)
            || fits(body.all_guards().filter(|guard| !self.numbers.contains_key(guard)).count())
    }

    fn intern_guard(&mut self, guard: Guard) -> u32 {
        let guards = &mut self.guards;
        *self.numbers.entry(guard).or_insert_with(|| {
            guards.push(guard.to_proto());
            // A batch has at most 1,024 × 64 guards.
            guards.len() as u32 - 1
        })
    }
}

/// The reason why a txn was not added to a batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    /// Send the batch, and add the txn to the next batch.
    #[error("the batch is full")]
    Full,
    /// The txn is malformed, so no batch would accept it.
    #[error(transparent)]
    Invalid(#[from] BodyError),
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::EncryptedEntry;

    use super::*;
    use crate::{Kind, RecordId};

    fn body(guarded_key: u64, ciphertext_bytes: usize) -> TxnBody {
        let ciphertext = vec![0; ciphertext_bytes];
        let audit = EncryptedEntry { key: 1, commitment: vec![0; 32], ciphertext };
        let guards = BTreeMap::from([(RecordId::numbered(Kind::Key, guarded_key), None)]);
        TxnBody { guards, ..TxnBody::new(0, audit) }
    }

    #[test]
    fn only_a_new_guard_takes_room_in_a_batch() {
        let id = TxnId { session: 1, sequence: 1 };
        let large = body(1, 60_000);
        let mut batch = BatchBuilder::new();
        while batch.push(id, &large).is_ok() {}
        let used = BATCH_BYTES + GUARD_BYTES + batch.len() * large.bytes_max();
        let room = MAX_BATCH_BYTES - used - body(1, 0).bytes_max();
        assert_eq!(batch.push(id, &body(2, room)), Err(PushError::Full));
        assert_eq!(batch.push(id, &body(1, room + 1)), Err(PushError::Full));
        assert_eq!(batch.push(id, &body(1, room)), Ok(()));
    }
}
