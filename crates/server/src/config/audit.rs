//! `[audit]`: the minimum retention of the audit log, and the targets to which the leader ships the
//! log.

use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_audit::archive::ARCHIVE_TARGET;
use conclave_audit::event::{EVENT_BYTES_LIMITS, Shape};
use conclave_replica::FETCH_BYTES_PER_SECOND;
use serde::Deserialize;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::config::audit_archive::{self, ArchiveSettings};
use crate::config::error::{ConfigError, check_range};

/// Each target has a task on the leader and a replicated cursor.
const TARGETS_MAX: usize = 8;
const NAME_LEN_MAX: usize = 32;
/// With the syslog header, an event stays below the 64 KiB at which syslog-ng ends the connection.
const EVENT_BYTES_MAX_DEFAULT: u64 = 64_000;
/// HAProxy closes a connection after three seconds without a server.
const REPLY_MS_MAX_DEFAULT: u64 = 1_500;

/// `[audit]` before validation.
#[derive(Debug, Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawAudit {
    retention_days_min: Option<u64>,
    fetch_kib_per_second: Option<u64>,
    archive_to: Option<String>,
    local_gib: Option<f64>,
    archive_expires_days: Option<u64>,
    #[serde(default)]
    files: Vec<RawFiles>,
    #[serde(default)]
    syslog: Vec<RawSyslog>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFiles {
    name: String,
    dir: PathBuf,
    file_bytes: Option<u64>,
    files_max: Option<u64>,
    event_bytes_max: Option<u64>,
    shape: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawSyslog {
    name: String,
    address: String,
    ca: PathBuf,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    #[serde(default)]
    accept_tcp_close: bool,
    event_bytes_max: Option<u64>,
    shape: Option<String>,
    reply_ms_max: Option<u64>,
    #[serde(default)]
    permits_archiving: bool,
}

/// The `[audit]` section.
#[derive(Clone, Debug)]
pub struct Audit {
    /// `conclave audit archive` removes no younger entry.
    pub retention_days_min: u64,
    /// The limit for a new node's fetch of the older history.
    pub fetch_bytes_per_second: u64,
    /// The receivers of the log, with distinct names.
    pub targets: Vec<ShippingTarget>,
    /// `None`: entries leave the nodes only by a command.
    pub archive: Option<ArchiveSettings>,
    /// The keys whose values can hardly mean what they say, each with the cause and the next step.
    pub warnings: Vec<(&'static str, String)>,
}

/// A receiver of audit events.
#[derive(Clone, Debug)]
pub struct ShippingTarget {
    /// Identifies the target's cursor, and so must be equal on all nodes.
    pub name: String,
    /// Where the events go.
    pub destination: Destination,
    /// A longer event is shortened.
    pub event_bytes_max: usize,
    /// The spelling of the events.
    pub shape: Shape,
}

/// The kinds of targets.
#[derive(Clone, Debug)]
pub enum Destination {
    /// `[[audit.files]]`.
    Files(FileSettings),
    /// `[[audit.syslog]]`.
    Syslog(SyslogSettings),
}

/// Rotated files on the leader's disk.
#[derive(Clone, Debug)]
pub struct FileSettings {
    /// Outside the data directory, because events are plaintext.
    pub dir: PathBuf,
    /// A file of this size gets no further events.
    pub file_bytes: u64,
    /// Older files beyond this number are deleted. `None`: no file is deleted.
    pub files_max: Option<usize>,
}

/// A receiver of syslog over TLS.
#[derive(Clone, Debug)]
pub struct SyslogSettings {
    /// The name in the receiver's certificate.
    pub host: ServerName<'static>,
    /// Usually 6514.
    pub port: u16,
    /// The PEM file with the CAs of the receiver's certificate.
    pub ca: PathBuf,
    /// The PEM files with the client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Whether the end of the TCP connection counts as an acknowledgement, without `close_notify`.
    pub accept_tcp_close: bool,
    /// A later reply to a small batch is no acknowledgement.
    pub reply_time_max: Duration,
    /// Whether the operator accepts the receiver's reply as a reason to archive entries.
    pub permits_archiving: bool,
}

impl Audit {
    pub(crate) fn target_names(&self) -> impl Iterator<Item = &str> {
        let archive = self.archive.as_ref().map(|_| ARCHIVE_TARGET);
        self.targets.iter().map(|target| target.name.as_str()).chain(archive)
    }

    /// `outside_data_dir` resolves a path, and refuses a path in the data directory.
    pub(super) fn check(
        raw: RawAudit,
        outside_data_dir: impl Fn(&'static str, PathBuf) -> Result<PathBuf, ConfigError>,
    ) -> Result<Self, ConfigError> {
        let mut targets = Vec::new();
        let mut warnings = Vec::new();
        for RawFiles { name, dir, file_bytes, files_max, event_bytes_max, shape } in raw.files {
            let shape = check_shape("audit.files.shape", shape)?;
            let event_bytes_max =
                check_event_bytes("audit.files.event_bytes_max", event_bytes_max)?;
            let file_bytes =
                check_range("audit.files.file_bytes", file_bytes, 64 << 20, 4_096, 1 << 40)?;
            let check_count = |max| check_range("audit.files.files_max", Some(max), 0, 2, 1 << 20);
            let files_max = files_max.map(check_count).transpose()?.map(|max| max as usize);
            let mistake = find_mistake_in_dir(&dir);
            let dir = outside_data_dir("audit.files.dir", dir)?;
            if let Some(mistake) = mistake {
                let text = format!(
                    "{mistake}, so the target {name} writes to {}; give the full path of a directory",
                    dir.display()
                );
                warnings.push(("audit.files.dir", text));
            }
            let destination = Destination::Files(FileSettings { dir, file_bytes, files_max });
            targets.push(ShippingTarget { name, destination, event_bytes_max, shape });
        }
        for raw in raw.syslog {
            let settings = SyslogSettings::check(&raw, |key, path: &Path| {
                outside_data_dir(key, path.to_owned())
            })?;
            let destination = Destination::Syslog(settings);
            let event_bytes_max =
                check_event_bytes("audit.syslog.event_bytes_max", raw.event_bytes_max)?;
            let shape = check_shape("audit.syslog.shape", raw.shape)?;
            targets.push(ShippingTarget { name: raw.name, destination, event_bytes_max, shape });
        }
        for (earlier, ShippingTarget { name, .. }) in targets.iter().enumerate() {
            let is_plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
            if !(1..=NAME_LEN_MAX).contains(&name.len())
                || !name.bytes().all(is_plain)
                || targets[..earlier].iter().any(|other| other.name == *name)
                || earlier == TARGETS_MAX
            {
                return Err(ConfigError::Value {
                    key: "audit.*.name",
                    value: name.clone(),
                    expected: "give each of at most 8 targets its own name, with 1 to 32 of a-z, 0-9 and '-'",
                });
            }
        }
        let retention_days_min =
            check_range("audit.retention_days_min", raw.retention_days_min, 90, 0, 36_500)?;
        let (key, default) = ("audit.fetch_kib_per_second", FETCH_BYTES_PER_SECOND >> 10);
        let fetch_bytes_per_second =
            check_range(key, raw.fetch_kib_per_second, default, 16, 1 << 24)? << 10;
        let archive = ArchiveSettings::check(
            raw.archive_to,
            raw.local_gib,
            raw.archive_expires_days,
            |path| outside_data_dir(audit_archive::KEY, path),
        )?;
        let blocks = |it: &ShippingTarget| matches!(&it.destination, Destination::Syslog(syslog) if !syslog.permits_archiving);
        if let Some(archive) = archive.as_ref().filter(|_| targets.iter().any(blocks)) {
            return Err(archive.refusal("needs permits_archiving = true in each syslog target, or no entry could ever leave the nodes"));
        }
        Ok(Self { retention_days_min, fetch_bytes_per_second, targets, archive, warnings })
    }
}

impl SyslogSettings {
    fn check(
        raw: &RawSyslog,
        resolve: impl Fn(&'static str, &Path) -> Result<PathBuf, ConfigError>,
    ) -> Result<Self, ConfigError> {
        let address = raw.address.rsplit_once(':').and_then(|(host, port)| {
            let host = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).ok()?;
            Some((host, port.parse().ok().filter(|port| *port > 0)?))
        });
        let (host, port) = address.ok_or_else(|| ConfigError::Value {
            key: "audit.syslog.address",
            value: raw.address.clone(),
            expected: "takes host:port, such as siem.example.test:6514",
        })?;
        let identity = match (&raw.cert, &raw.key) {
            (Some(cert), Some(key)) => {
                Some((resolve("audit.syslog.cert", cert)?, resolve("audit.syslog.key", key)?))
            }
            (None, None) => None,
            (Some(path), None) | (None, Some(path)) => {
                return Err(ConfigError::Value {
                    key: "audit.syslog.cert",
                    value: path.display().to_string(),
                    expected: "needs both cert and key",
                });
            }
        };
        let ca = resolve("audit.syslog.ca", &raw.ca)?;
        let key = "audit.syslog.reply_ms_max";
        let reply_ms_max = check_range(key, raw.reply_ms_max, REPLY_MS_MAX_DEFAULT, 100, 60_000)?;
        Ok(Self {
            host,
            port,
            ca,
            identity,
            accept_tcp_close: raw.accept_tcp_close,
            reply_time_max: Duration::from_millis(reply_ms_max),
            permits_archiving: raw.permits_archiving,
        })
    }
}

fn check_event_bytes(key: &'static str, value: Option<u64>) -> Result<usize, ConfigError> {
    let (min, max) = EVENT_BYTES_LIMITS.into_inner();
    Ok(check_range(key, value, EVENT_BYTES_MAX_DEFAULT, min, max)? as usize)
}

fn check_shape(key: &'static str, value: Option<String>) -> Result<Shape, ConfigError> {
    let Some(value) = value else { return Ok(Shape::default()) };
    value.parse().map_err(|expected| ConfigError::Value { key, value, expected })
}

/// A target creates its folder, so a text that is no path would become a folder of that name.
fn find_mistake_in_dir(dir: &Path) -> Option<&'static str> {
    let text = dir.to_string_lossy();
    if text.trim().is_empty() {
        Some("the value is empty")
    } else if text.contains("://") {
        Some("a URL is no directory")
    } else if text.contains(['%', '*']) {
        Some("the node expands no pattern")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Audit {
        /// Parses the contents of the section, with paths that begin at `base_dir`.
        pub(crate) fn from_toml(text: &str, base_dir: &Path) -> Result<Self, ConfigError> {
            Self::check(toml::from_str(text).unwrap(), |_, path| Ok(base_dir.join(path)))
        }
    }

    #[test]
    fn an_invalid_target_is_refused_with_its_key() {
        let good = r#"
            files = [{ name = "disk", dir = "events", files_max = 2 }]
            syslog = [{ name = "siem", address = "[::1]:6514", ca = "ca.pem" }]
        "#;
        let check = |text: &str| Audit::check(toml::from_str(text).unwrap(), |_, path| Ok(path));
        assert_eq!(check(good).unwrap().retention_days_min, 90);
        for (from, to, names) in [
            ("siem", "disk", "audit.*.name"),
            ("disk", "../disk", "audit.*.name"),
            ("= 2", "= 1", "files_max"),
            (":6514", "", "address"),
            ("ca =", "key = 'k', ca =", "both cert and key"),
            ("ca =", "event_bytes_max = 64, ca =", "audit.syslog.event_bytes_max"),
            ("dir =", "event_bytes_max = 7999, dir =", "audit.files.event_bytes_max"),
            ("ca =", "reply_ms_max = 2, ca =", "reply_ms_max"),
            ("ca =", "shape = 'ocsf', ca =", "takes conclave or cloudtrail"),
            ("dir =", "shape = '', dir =", "audit.files.shape"),
        ] {
            let error = check(&good.replace(from, to)).unwrap_err().to_string();
            assert!(error.contains(names), "{error}");
        }
    }

    #[test]
    fn a_dir_that_is_no_path_gets_a_warning_with_the_real_folder() {
        let warnings = |dir: &str| {
            let text = format!("files = [{{ name = 'disk', dir = '{dir}' }}]");
            Audit::from_toml(&text, Path::new("/etc/conclave")).unwrap().warnings
        };
        assert!(warnings("events").is_empty() && warnings("/var/log/conclave").is_empty());
        for dir in ["", "s3://bucket/audit", "logs/%Y", "*.jsonl"] {
            let [("audit.files.dir", text)] = &warnings(dir)[..] else { panic!("{dir}") };
            assert!(text.contains(&format!("disk writes to /etc/conclave/{dir};")), "{text}");
        }
    }
}
