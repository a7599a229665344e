//! `[log]`: the format of the node's log, and the filter for its lines.

use serde::Deserialize;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use crate::config::error::{ConfigError, Warnings};

/// openraft is verbose, so only its errors are logged by default.
const DEFAULT_FILTER: &str = "info,openraft=error";

/// The names that other programs give to levels. `tracing` takes an unknown word for a module.
const OTHER_NAMES: [(&str, &[&str]); 5] = [
    ("off", &["none"]),
    ("error", &["err", "fatal", "crit", "critical"]),
    ("warn", &["warning", "warnings"]),
    ("info", &["information", "informational", "notice"]),
    ("debug", &["verbose"]),
];

/// The crates of a node that write log lines, separated by spaces.
const CRATES: &str = "conclave_server conclave_replica conclave_transport conclave_hsm openraft \
    axum cryptoki h2 hyper_util mio object_store reqwest rustls sled tokio_util tonic_health tower";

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
    pub(super) fn check(raw: RawLog, warnings: &mut Warnings) -> Result<Self, ConfigError> {
        let value = raw.level.unwrap_or_else(|| DEFAULT_FILTER.to_owned());
        let filter = repair_filter(&value, |text| warnings.add("log.level", text));
        if EnvFilter::try_new(&filter).is_err() {
            let expected = "takes a level (error, warn, info, debug, trace) or a list such as info,openraft=error";
            return Err(ConfigError::Value { key: "log.level", value, expected });
        }
        Ok(Self { format: raw.format.unwrap_or_default(), filter })
    }
}

/// Returns a filter that silences the node only if `written` says so.
fn repair_filter(written: &str, mut warn: impl FnMut(String)) -> String {
    let mut directives = Vec::new();
    let (mut level, mut covers_conclave) = (None, false);
    for mut directive in written.split(',').map(str::trim).filter(|text| !text.is_empty()) {
        let lowercase = directive.to_ascii_lowercase();
        if let Some((name, _)) = OTHER_NAMES.iter().find(|(_, other)| other.contains(&&*lowercase))
        {
            warn(format!("{directive:?} is not a level, and is read as {name:?}; write {name:?}"));
            directive = name;
        }
        if let Ok(parsed) = directive.parse::<LevelFilter>() {
            if directive.parse::<usize>().is_ok() {
                warn(format!(
                    "the number {directive} means \"{parsed}\"; write the name of a level"
                ));
            }
            if let Some(earlier) = level.replace(directive) {
                warn(format!(
                    "{directive:?} replaces {earlier:?}; give one level, which includes the more severe levels"
                ));
            }
        } else {
            // A directive applies to every module whose path begins with the directive's target.
            let target = directive.split(['=', '[']).next().unwrap_or_default();
            covers_conclave |= !directive.contains('[') && "conclave_".starts_with(target);
            let name = target.split(':').next().unwrap_or_default();
            if !CRATES.split(' ').any(|known| known.starts_with(name)) {
                warn(format!(
                    "{target:?} is neither a level (error, warn, info, debug, trace) nor a module such as conclave_replica; correct the word"
                ));
            }
        }
        directives.push(directive);
    }
    if level.is_none() && !covers_conclave {
        warn(
            "no level applies to the whole node, so \"info\" is used; begin with a level"
                .to_owned(),
        );
        directives.insert(0, DEFAULT_FILTER);
    }
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_filter_that_says_so_silences_the_node() {
        for (written, used, warning) in [
            (DEFAULT_FILTER, DEFAULT_FILTER, ""),
            ("off", "off", ""),
            (" WARN, h2=debug", "WARN,h2=debug", ""),
            ("conclave=debug", "conclave=debug", ""),
            ("info,conclave_server::rpc=trace,hyper", "info,conclave_server::rpc=trace,hyper", ""),
            ("Warning", "warn", "read as \"warn\""),
            ("inof", "info,openraft=error,inof", "neither a level"),
            ("", DEFAULT_FILTER, "no level"),
            ("openraft=debug", "info,openraft=error,openraft=debug", "no level"),
            ("info,conclave-server=debug", "info,conclave-server=debug", "nor a module"),
            ("warn,error", "warn,error", "replaces"),
            ("0", "0", "means \"off\""),
        ] {
            let mut warnings = String::new();
            assert_eq!(repair_filter(written, |text| warnings += &text), used);
            assert!(warnings.contains(warning), "{written}: {warnings}");
            assert_eq!(warnings.is_empty(), warning.is_empty(), "{written}: {warnings}");
        }
    }
}
