//! The node's log, on standard error.

use conclave_input::terminal::LogWriter;
use conclave_neighbour::stderr::QueuedStderr;
use tracing::warn;
use tracing_subscriber::EnvFilter;

use crate::config::{Config, LogFormat};

/// Starts the log, and writes the warnings of the configuration.
pub(crate) fn start_logging(config: &Config) {
    // The level itself may be the mistake, so no level hides this module.
    let filter = EnvFilter::new(format!("{},{}=warn", config.log.filter, module_path!()));
    // The report of an internal error would bypass the queue.
    let builder = tracing_subscriber::fmt().log_internal_errors(false);
    let builder = builder.with_env_filter(filter).with_writer(|| LogWriter(QueuedStderr));
    // Keep an existing subscriber, as installed by tests.
    let _ = match config.log.format {
        LogFormat::Text => builder.with_ansi(false).try_init(),
        LogFormat::Json => builder.json().try_init(),
    };
    for (key, text) in config.warnings.iter() {
        log_setting(key, text);
    }
}

/// Tells the reader of the log that it has a gap, whatever the level is.
pub(crate) fn log_dropped_lines(since_start: u64) {
    warn!(since_start, "log lines were dropped, because standard error stalled or failed");
}

/// Logs a warning about a setting, whatever the level is.
pub(crate) fn log_setting(key: &str, text: &str) {
    warn!(setting = key, problem = text, "a setting does not do what it says");
}
