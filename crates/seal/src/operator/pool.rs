//! Collects operator shares until the threshold is reached: in memory only, for ten minutes.
//!
//! Operators enter their Shamir shares of the operator key one by one, to unseal or recover a node.
//! The public operator key record has a signing key derived from each share. The pool verifies
//! every share against that key, so a wrong share is refused without losing the valid shares.
//!
//! A *generation* is a version of the operator key. After a change of the operator shares, the
//! record keeps the previous generation until all nodes have switched.

use std::collections::BTreeSet;

use conclave_crypto::sharing::{self, Share};

use crate::ids::{DomainId, OperatorGeneration};
use crate::operator::share::{OperatorShare, ShareTextError};
use crate::operator::{OperatorKey, OperatorKeyRecord};

/// The lifetime of the pool after the first share, in milliseconds: long enough for a ceremony, and
/// short enough that forgotten shares do not linger.
pub const POOL_LIFETIME_MS: u64 = 10 * 60 * 1000;

/// The distinct operator shares entered so far.
#[derive(Debug, Default)]
pub struct OperatorSharePool {
    held: Vec<Share>,
    first_ms: u64,
    generation: Option<OperatorGeneration>,
}

/// The result of adding a valid share.
#[derive(Debug)]
pub enum PoolProgress {
    /// More shares are needed.
    Incomplete {
        /// The number of distinct shares in the pool.
        held: u8,
        /// The total number of shares needed.
        threshold: u8,
    },
    /// The reconstructed operator key. The pool is empty again.
    Complete(OperatorKey),
}

impl OperatorSharePool {
    /// Adds a share. A duplicate is ignored.
    ///
    /// # Errors
    /// [`PoolError`]. A refused share does not discard the shares entered before.
    pub fn add(
        &mut self,
        text: &str,
        domain: DomainId,
        record: &OperatorKeyRecord,
        now_ms: u64,
    ) -> Result<PoolProgress, PoolError> {
        self.drop_expired(now_ms);
        // Start again if the record has dropped the generation of the collected shares.
        if self.generation.is_some_and(|held| record.generations().all(|r| r.generation != held)) {
            self.clear();
        }
        let given = OperatorShare::from_text(text)?;
        if given.domain != domain {
            return Err(PoolError::OtherDomain);
        }
        // While two generations are active, the first share decides the generation.
        let wanted = self.generation.unwrap_or(given.generation);
        let Some(record) = record
            .generations()
            .find(|r| r.generation == given.generation && wanted == r.generation)
        else {
            let wanted = self.generation.unwrap_or(record.generation);
            return Err(PoolError::OtherGeneration { given: given.generation, wanted });
        };
        let threshold = record.split.threshold();
        let number = given.share.x;
        let expected = record.signing_keys.get(usize::from(number) - 1);
        if given.threshold != threshold || expected != Some(&given.signing_key().verifying_key()) {
            return Err(PoolError::Wrong { number });
        }

        if self.held.is_empty() {
            self.first_ms = now_ms;
            self.generation = Some(record.generation);
        }
        if !self.held.iter().any(|share| share.x == number) {
            self.held.push(given.share);
        }
        if self.held.len() < usize::from(threshold) {
            return Ok(PoolProgress::Incomplete { held: self.len(), threshold });
        }

        let combined = sharing::combine(&self.held);
        self.clear();
        let key = combined.map_err(|_| PoolError::Record)?;
        let key = OperatorKey { generation: record.generation, key };
        if record.is_key(domain, &key) {
            Ok(PoolProgress::Complete(key))
        } else {
            Err(PoolError::Record)
        }
    }

    /// Wipes the shares after [`POOL_LIFETIME_MS`].
    pub fn drop_expired(&mut self, now_ms: u64) {
        if !self.held.is_empty() && now_ms.saturating_sub(self.first_ms) >= POOL_LIFETIME_MS {
            self.clear();
        }
    }

    /// Wipes all shares.
    pub fn clear(&mut self) {
        self.held.clear();
        self.generation = None;
    }

    /// The number of distinct shares.
    pub fn len(&self) -> u8 {
        u8::try_from(self.held.len()).unwrap_or(u8::MAX)
    }

    /// Whether the pool has no shares.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }
}

/// The numbers of the genuine shares among `texts`, for the audit log.
pub fn genuine_numbers<'a>(
    texts: impl IntoIterator<Item = &'a str>,
    domain: DomainId,
    record: &OperatorKeyRecord,
) -> BTreeSet<u8> {
    let number = |text| {
        OperatorSharePool::default().add(text, domain, record, 0).ok()?;
        OperatorShare::from_text(text).ok().map(|given| given.share.x)
    };
    texts.into_iter().filter_map(number).collect()
}

/// An operator share was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum PoolError {
    #[error(transparent)]
    Text(#[from] ShareTextError),
    #[error("this operator share belongs to another domain; look for this domain's shares")]
    OtherDomain,
    /// The share was replaced, or is newer than the node's records.
    #[error(
        "this operator share is of generation {given}, and this node knows generation {wanted}; use the shares of generation {wanted} for this node, and destroy no later set"
    )]
    OtherGeneration { given: OperatorGeneration, wanted: OperatorGeneration },
    #[error(
        "operator share {number} is wrong: it is from another set of operator shares, or damaged; give another share in its place"
    )]
    Wrong { number: u8 },
    /// The shares match the record's signing keys, but do not yield the record's operator key.
    #[error("the operator key record is inconsistent; recover from another node's disk")]
    Record,
}
