//! The validated k-of-m parameters of the operator key.

/// The maximum number of shares of an operator key.
pub const OPERATOR_SHARES_MAX: u8 = 16;

/// A k-of-m split: any k of the m shares reconstruct the operator key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OperatorSplit {
    threshold: u8,
    shares: u8,
}

impl OperatorSplit {
    /// Validates a split.
    ///
    /// # Errors
    /// [`SplitError`] unless 1 ≤ threshold ≤ shares ≤ [`OPERATOR_SHARES_MAX`].
    pub fn new(threshold: u32, shares: u32) -> Result<Self, SplitError> {
        let error = SplitError { threshold, shares };
        let split = Self {
            threshold: u8::try_from(threshold).map_err(|_| error)?,
            shares: u8::try_from(shares).map_err(|_| error)?,
        };
        let fits = (1..=split.shares).contains(&split.threshold);
        if fits && split.shares <= OPERATOR_SHARES_MAX { Ok(split) } else { Err(error) }
    }

    /// k: the number of shares needed to reconstruct the operator key.
    pub fn threshold(&self) -> u8 {
        self.threshold
    }

    /// m: the total number of shares.
    pub fn shares(&self) -> u8 {
        self.shares
    }
}

impl std::fmt::Display for OperatorSplit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-of-{}", self.threshold, self.shares)
    }
}

/// The k-of-m parameters are out of range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
#[error(
    "{threshold} of {shares} operator shares is not a valid split; choose k of m with 1 ≤ k ≤ m ≤ 16, such as 3 of 5"
)]
pub struct SplitError {
    pub threshold: u32,
    pub shares: u32,
}
