//! Errors in the configuration file.

use std::path::PathBuf;

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration {path}: {source}; pass its path with --config")]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The file is not TOML, or has an unknown key.
    #[error("the configuration {path} is not valid: {source}")]
    Parse {
        /// The file.
        path: PathBuf,
        /// Where and why.
        source: Box<toml::de::Error>,
    },
    /// A value is out of its range.
    #[error("{key} = {value}: {expected}")]
    Value {
        /// The key, as written in the file.
        key: &'static str,
        /// The configured value.
        value: String,
        /// A description of the valid values.
        expected: &'static str,
    },
}

/// Returns `value`, or else `default`, if the number lies in `min..=max`.
pub(super) fn check_range(
    key: &'static str,
    value: Option<u64>,
    default: u64,
    min: u64,
    max: u64,
) -> Result<u64, ConfigError> {
    let value = value.unwrap_or(default);
    if (min..=max).contains(&value) {
        return Ok(value);
    }
    Err(ConfigError::Value {
        key,
        value: format!("{value} (allowed: {min} to {max})"),
        expected: "is out of range",
    })
}
