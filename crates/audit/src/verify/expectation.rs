//! Earlier states of an audit log that an export must contain.
//!
//! A valid signature does not show that an export is complete: the export could be an old copy, or
//! a rewritten log that was signed again. An auditor therefore notes the log's size and hash, and
//! passes both to a later verification as an *expectation*.

use std::fmt;
use std::str::FromStr;

use crate::Hash;

/// A known earlier state of a log, written `SIZE:HASH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expectation {
    /// The number of entries.
    pub size: u64,
    /// The RFC 6962 root or the chain hash at `size` entries. Accepting both is safe, because the
    /// two hashes are domain-separated.
    pub hash: Hash,
}

impl FromStr for Expectation {
    type Err = ExpectationError;

    fn from_str(text: &str) -> Result<Self, ExpectationError> {
        let (size, digits) = text.split_once(':').ok_or(ExpectationError)?;
        let mut hash = [0; 32];
        hex::decode_to_slice(digits, &mut hash).map_err(|_| ExpectationError)?;
        let parsed = Self { size: size.parse().map_err(|_| ExpectationError)?, hash };
        if parsed.to_string() == text { Ok(parsed) } else { Err(ExpectationError) }
    }
}

impl fmt::Display for Expectation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.size, hex::encode(self.hash))
    }
}

/// An error from parsing an [`Expectation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected SIZE:HASH, a number of entries and 64 lower-case hex digits")]
pub struct ExpectationError;
