//! Errors and warnings about the configuration file.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use conclave_input::time::{TimeError, parse_duration_setting};

/// The settings that cannot mean what was written, each with the effect and the next step.
///
/// A configuration that a release has accepted must still start, so such a value is no error. Every
/// client can read the warnings in the status.
#[derive(Clone, Debug, Default)]
pub struct Warnings(BTreeMap<&'static str, String>);

impl Warnings {
    pub(crate) fn add(&mut self, key: &'static str, text: impl AsRef<str>) {
        let all = self.0.entry(key).or_default();
        if !all.is_empty() {
            all.push_str(". Also: ");
        }
        all.push_str(text.as_ref());
    }

    /// The keys with their texts, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(key, text)| (*key, text.as_str()))
    }
}

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The certificate or the key of the XKS listener is unusable.
    #[error("xks.cert and xks.key ({files}) are unusable: {source}")]
    XksFiles {
        /// Both paths.
        files: String,
        /// The reason.
        source: Box<conclave_pki::MaterialError>,
    },
    /// The file cannot be read.
    #[error("cannot read the configuration {path}: {source}; pass its path with --config")]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The file is too large, or not text.
    #[error("the configuration is unusable: {0}")]
    Content(conclave_input::InputError),
    /// The file is not TOML, or has an unknown key.
    #[error("the configuration {path} is not valid: {problem}")]
    Parse {
        /// The file.
        path: PathBuf,
        /// The line and the reason.
        problem: String,
        /// The reason alone.
        reason: String,
    },
    /// A value is out of its range.
    #[error("{key} = {value:.500}: {expected}")]
    Value {
        /// The key, as written in the file.
        key: &'static str,
        /// The configured value.
        value: String,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// A value is no time or duration.
    #[error("{key} = {value}: {source}")]
    Time {
        /// The key, as written in the file.
        key: &'static str,
        /// The configured value.
        value: String,
        /// The mistake.
        source: TimeError,
    },
    /// A section with a name of the user's choice has an unknown, missing or mistyped setting.
    #[error("[{section:.100}]: {problem:.500}")]
    Section {
        /// The whole name.
        section: String,
        /// The mistake.
        problem: String,
    },
    /// Like [`Self::Value`], for a setting that several sections have.
    #[error("{key} = {value}: {expected}")]
    NestedValue {
        /// The section and the key.
        key: String,
        /// The configured value.
        value: String,
        /// A description of the valid values.
        expected: &'static str,
    },
}

/// Parses a duration that must lie in `allowed`. `expected` describes this range.
pub(super) fn check_duration(
    key: &'static str,
    value: String,
    allowed: RangeInclusive<Duration>,
    expected: &'static str,
    warnings: &mut Warnings,
) -> Result<Duration, ConfigError> {
    match parse_duration_setting(&value) {
        Ok((duration, ambiguity)) if allowed.contains(&duration) => {
            if let Some(ambiguity) = ambiguity {
                let read = humantime::format_duration(duration);
                warnings.add(key, format!("counts as {read}, but {ambiguity}"));
            }
            Ok(duration)
        }
        Ok((_, None)) => Err(ConfigError::Value { key, value, expected }),
        Ok((_, Some(source))) | Err(source) => Err(ConfigError::Time { key, value, source }),
    }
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
