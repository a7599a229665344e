//! Numeric parameters with bounds and defaults.

use crate::model::aws_enum::AwsEnum;
use crate::model::refusal::Refusal;
use crate::model::refusal::bounds::check_number;
use crate::model::refusal::invalid::Invalid;

/// The maximum output of GenerateDataKey and GenerateRandom.
pub const RANDOM_BYTES_MAX: u32 = 1024;

/// The named lengths of data keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum DataKeySpec {
    Aes256,
    Aes128,
}

impl AwsEnum for DataKeySpec {
    const ALL: &[Self] = &[Self::Aes256, Self::Aes128];

    fn name(self) -> &'static str {
        match self {
            Self::Aes256 => "AES_256",
            Self::Aes128 => "AES_128",
        }
    }
}

/// The length of a data key: 1 to 1024 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DataKeyBytes(u32);

impl DataKeyBytes {
    /// Parses either a number of bytes or a key spec.
    ///
    /// # Errors
    /// [`Invalid`] unless exactly one value is given and valid.
    pub fn parse(bytes: Option<i32>, spec: &str) -> Result<Self, Refusal> {
        match (bytes, spec) {
            (Some(bytes), "") => {
                Ok(Self(check_number("numberOfBytes", bytes, 1, RANDOM_BYTES_MAX)?))
            }
            (None, spec) if !spec.is_empty() => match DataKeySpec::parse("keySpec", spec)? {
                DataKeySpec::Aes256 => Ok(Self(32)),
                DataKeySpec::Aes128 => Ok(Self(16)),
            },
            _ => Err(Invalid::DataKeyLength.into()),
        }
    }

    pub(crate) fn get(self) -> u32 {
        self.0
    }
}

/// The output length of GenerateRandom: 1 to 1024 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RandomBytes(u32);

impl RandomBytes {
    /// Parses the required length.
    ///
    /// # Errors
    /// [`Invalid`] if the number is missing or out of bounds.
    pub fn parse(bytes: Option<i32>) -> Result<Self, Refusal> {
        let bytes = bytes.ok_or(Invalid::NoNumberOfBytes)?;
        Ok(Self(check_number("numberOfBytes", bytes, 1, RANDOM_BYTES_MAX)?))
    }

    pub(crate) fn get(self) -> u32 {
        self.0
    }
}

/// The maximum number of items on a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageLimit(u32);

impl PageLimit {
    /// Parses an optional limit.
    ///
    /// # Errors
    /// [`Invalid`] unless the limit is between 1 and `max`.
    pub fn parse(limit: Option<i32>, default: u32, max: u32) -> Result<Self, Refusal> {
        match limit {
            None => Ok(Self(default)),
            Some(limit) => Ok(Self(check_number("limit", limit, 1, max)?)),
        }
    }

    pub(crate) fn get(self) -> usize {
        self.0 as usize
    }
}
