//! The id of an account.

use std::fmt;

const DIGITS: usize = 12;

/// An AWS account id: 12 digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccountId([u8; DIGITS]);

impl AccountId {
    /// Returns `None` unless `text` has exactly 12 digits.
    pub fn parse(text: &str) -> Option<Self> {
        let digits: [u8; DIGITS] = text.as_bytes().try_into().ok()?;
        digits.iter().all(u8::is_ascii_digit).then_some(Self(digits))
    }

    /// The inverse of [`Self::number`]. Returns `None` for a number with more than 12 digits.
    pub fn from_number(number: u64) -> Option<Self> {
        Self::parse(&format!("{number:0DIGITS$}"))
    }

    /// The 12 digits.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("digits are ASCII")
    }

    /// The digits as a number, which is below 2^40.
    pub fn number(self) -> u64 {
        self.0.iter().fold(0, |number, digit| 10 * number + u64::from(digit - b'0'))
    }
}

impl fmt::Display for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
