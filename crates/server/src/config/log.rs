//! `[log]`: the format of the node's log, and the filter for its lines.

use serde::Deserialize;

use crate::config::error::ConfigError;

/// `[log]` before validation.
#[derive(Debug, Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawLog {
    format: Option<LogFormat>,
    level: Option<String>,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// `[log]`, checked.
#[derive(Clone, Debug)]
pub struct LogSettings {
    /// Text or JSON.
    pub format: LogFormat,
    /// A `tracing` filter.
    pub filter: String,
}

impl LogSettings {
    pub(super) fn check(raw: RawLog) -> Result<Self, ConfigError> {
        Ok(Self { format: raw.format.unwrap_or_default(), filter: log_level(raw.level)? })
    }
}

fn log_level(level: Option<String>) -> Result<String, ConfigError> {
    // openraft is verbose, so only its errors are logged by default.
    let level = level.unwrap_or_else(|| "info,openraft=error".to_owned());
    match tracing_subscriber::EnvFilter::try_new(&level) {
        Ok(_) => Ok(level),
        Err(_) => Err(ConfigError::Value {
            key: "log.level",
            value: level,
            expected: "takes a level (error, warn, info, debug, trace) or a list such as info,openraft=error",
        }),
    }
}
