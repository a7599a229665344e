//! The configuration file: parsed into [`RawConfig`], then checked into [`Config`].
//!
//! Unknown keys are refused. No file is opened and no port is bound until the whole configuration
//! is valid. A value that is accepted, but cannot mean what was written, adds to
//! [`Config::warnings`]. The comments in `docs/conclave.toml` are the reference.

pub(crate) mod audit;
pub(crate) mod audit_archive;
mod backup;
mod balancer;
pub(crate) mod drill;
mod error;
mod key_stores;
mod limits;
pub(crate) mod link_tls;
mod listeners;
mod log;
mod memory;
mod probe;
mod raft;
mod real_path;
mod restart_readiness;
mod seal;
#[cfg(test)]
mod tests;
mod tls;
mod token;

use std::net::SocketAddr;
use std::num::NonZero;
use std::path::{Path, PathBuf};

use conclave_backup::Location;
use conclave_input::{InputError, Limit, read_text, syntax_error};
use conclave_key_store::StoreSettings;
use conclave_memory::PageKind;
use conclave_neighbour::Neighbour;
use conclave_pki::TlsFiles;
use conclave_pki::domain::DomainId;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use self::audit::{Audit, Destination, RawAudit};
use self::backup::RawBackup;
use self::balancer::{BalancerSettings, RawDrain};
use self::drill::{DrillSettings, RawDrill};
use self::error::check_range;
use self::key_stores::{RawKeyStores, check_against_node, check_key_stores};
pub(crate) use self::limits::Limits;
use self::limits::RawLimits;
use self::listeners::{ListenerAddresses, RawListener, RawSigv4, XksSettings, parse_listener};
use self::log::{LogSettings, RawLog};
use self::memory::RawMemory;
use self::probe::{Probe, RawProbe};
use self::raft::{RaftTimes, RawRaft};
use self::restart_readiness::{RawRestartReadiness, RestartReadinessSettings};
use self::seal::{RawSeal, Seal};
use self::tls::RawTls;

pub(crate) use backup::BackupSchedule;
pub(crate) use balancer::GRACE_MAX;
pub use error::{ConfigError, Warnings};
pub(crate) use listeners::is_host_port;
pub use log::LogFormat;
pub(crate) use seal::KeySource;

/// The configuration before validation.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawConfig {
    data_dir: PathBuf,
    cache_dir: Option<PathBuf>,
    start_code_file: Option<PathBuf>,
    #[serde(alias = "domain")]
    domain_id: Option<String>,
    join_token: Option<PathBuf>,
    /// A setting of release b0f2417, which only causes a warning.
    region: Option<String>,
    #[serde(default)]
    zone: String,
    worker_threads: Option<u64>,
    #[serde(default)]
    proxy_protocol_from: Vec<String>,
    #[serde(default)]
    drain: RawDrain,
    api: RawListener,
    peer: RawListener,
    sigv4: Option<RawSigv4>,
    xks: Option<XksSettings>,
    tls: RawTls,
    #[serde(default)]
    audit: RawAudit,
    #[serde(default)]
    log: RawLog,
    #[serde(default)]
    raft: RawRaft,
    #[serde(default)]
    limits: RawLimits,
    #[serde(default)]
    memory: RawMemory,
    #[serde(default)]
    restart_readiness: RawRestartReadiness,
    probe: Option<RawProbe>,
    backup: Option<RawBackup>,
    #[serde(default)]
    drill: RawDrill,
    #[serde(default)]
    seal: RawSeal,
    #[serde(default)]
    key_stores: RawKeyStores,
}

/// The validated configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The file that the configuration comes from.
    pub path: PathBuf,
    /// The directory of the node's durable state.
    pub data_dir: PathBuf,
    /// Where the node rebuilds its index at each start. Outside the data directory, because sled
    /// trusts its own files.
    pub cache_dir: PathBuf,
    /// Where the node writes its start code, with which operators authenticate the process.
    /// Operators trust this file, so it is outside the data directory.
    pub start_code_file: PathBuf,
    /// If set, the node enters no other domain.
    pub domain: Option<DomainId>,
    /// The file with the join token, with which a new node joins without a person at the machine.
    pub join_token: Option<PathBuf>,
    /// The zone of the node. Empty: none.
    pub zone: String,
    /// Threads that serve requests, 1 to 1,024. The log and RSA keys have threads of their own.
    pub worker_threads: usize,
    /// For clients.
    pub api: ListenerAddresses,
    /// For other nodes.
    pub peer: ListenerAddresses,
    /// For AWS clients with access keys. `None`: the listener is off.
    pub sigv4: Option<SocketAddr>,
    /// For AWS's external key store. `None`: the listener is off.
    pub xks: Option<XksSettings>,
    /// The PROXY protocol, and the grace of a drain.
    pub balancer: BalancerSettings,
    /// The node's certificate, key and CA bundle.
    pub tls: TlsFiles,
    /// The folder `links` beside the configuration, with the TLS files of each link.
    pub links_dir: PathBuf,
    /// Retention and shipping of the audit log.
    pub audit: Audit,
    /// The format and the filter of the log.
    pub log: LogSettings,
    /// The `[raft]` section.
    pub raft: RaftTimes,
    /// Quotas for connections, requests and keys.
    pub limits: Limits,
    /// The preferred kind of memory page for secrets.
    pub secret_pages: PageKind,
    /// The maximum ages of share proofs and backups.
    pub restart_readiness: RestartReadinessSettings,
    /// The optional health listener without TLS.
    pub probe: Option<Probe>,
    /// The optional backup job.
    pub backup: Option<BackupSchedule>,
    /// The conditions for drills.
    pub drill: DrillSettings,
    /// The protection of this node's share on disk.
    pub seal: Seal,
    /// The sections `[key_stores.NAME]`, sorted by name.
    pub key_stores: Vec<StoreSettings>,
    /// The settings that do something else than they seem to.
    pub warnings: Warnings,
}

/// The commented reference has about 15 KiB.
const CONFIG_BYTES_MAX: usize = 1 << 20;
const CONFIG_FILE: Limit = Limit::new("a configuration", CONFIG_BYTES_MAX);
const WORKER_THREADS_MAX: usize = 1_024;
/// Longest zone name, bytes.
const ZONE_LEN_MAX: usize = 63;

impl Config {
    /// Reads and checks a file. Relative paths start at the directory of the file.
    ///
    /// # Errors
    /// If the file cannot be read or parsed, or a value is out of range.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = read_file(path)?;
        let base_dir = path.parent().unwrap_or(Path::new("."));
        Self::parse(&text, path, base_dir)
    }

    /// The thread for every read of the configuration file while the node serves.
    pub(crate) fn neighbour(path: &Path) -> Neighbour {
        Neighbour::at("the configuration", path)
    }

    /// The clean text of a configuration file, unchecked.
    ///
    /// # Errors
    /// If the file cannot be read, is too large, or is not text.
    pub fn read_text(path: &Path) -> Result<String, InputError> {
        Ok(read_text(path, CONFIG_FILE)?.to_string())
    }

    pub(crate) fn parse(text: &str, path: &Path, base_dir: &Path) -> Result<Self, ConfigError> {
        let raw: RawConfig = parse_toml(text, path)?;
        let data_dir = base_dir.join(raw.data_dir);
        let trusted = |key, given: Option<PathBuf>, default: &str| {
            let path = base_dir.join(given.unwrap_or_else(|| default.into()));
            if real_path::is_inside(&path, &data_dir) {
                let expected =
                    "must be outside data_dir, where an attacker with the disk could write";
                return Err(ConfigError::Value {
                    key,
                    value: path.display().to_string(),
                    expected,
                });
            }
            Ok(path)
        };
        let backup_dir = |path| trusted("backup.to", Some(path), "");
        let seal_file = |key, path: PathBuf| {
            let value = path.display().to_string();
            let expected = "must be outside data_dir, or an attacker with the disk could open the node's share";
            trusted(key, Some(path), "").map_err(|_| ConfigError::Value { key, value, expected })
        };
        let mut warnings = Warnings::default();
        if raw.region.is_some_and(|region| !region.is_empty()) {
            warnings.add("region", "is ignored, because the node's certificate has the region; remove the line, and see `conclave pki issue node NAME --region REGION`");
        }
        let mut config = Self {
            backup: raw
                .backup
                .map(|raw| BackupSchedule::check(raw, backup_dir, &mut warnings))
                .transpose()?,
            audit: Audit::check(raw.audit, |key, path| trusted(key, Some(path), ""))?,
            cache_dir: trusted("cache_dir", raw.cache_dir, "/var/cache/conclave")?,
            start_code_file: trusted(
                "start_code_file",
                raw.start_code_file,
                "/run/conclave/start-code",
            )?,
            seal: Seal::check(raw.seal, base_dir, &seal_file, &mut warnings)?,
            key_stores: check_key_stores(raw.key_stores, &|path| trusted("", Some(path), "").ok())?,
            path: path.to_owned(),
            data_dir,
            domain: raw.domain_id.map(|text| parse_domain_id(&text)).transpose()?,
            join_token: raw.join_token.map(|path| base_dir.join(path)),
            zone: check_zone(raw.zone)?,
            worker_threads: worker_threads(raw.worker_threads)?,
            api: parse_listener("api.listen", "api.advertise", raw.api, &mut warnings)?,
            peer: parse_listener("peer.listen", "peer.advertise", raw.peer, &mut warnings)?,
            sigv4: raw.sigv4.map(|sigv4| sigv4.listen),
            xks: raw.xks.map(|xks| xks.resolve(base_dir)),
            balancer: BalancerSettings::check(raw.proxy_protocol_from, raw.drain, &mut warnings)?,
            tls: raw.tls.resolve(base_dir),
            links_dir: base_dir.join("links"),
            log: LogSettings::check(raw.log, &mut warnings)?,
            raft: RaftTimes::check(&raw.raft)?,
            limits: Limits::check(&raw.limits)?,
            secret_pages: raw.memory.best_pages(),
            restart_readiness: RestartReadinessSettings::check(
                raw.restart_readiness,
                &mut warnings,
            )?,
            probe: raw.probe.as_ref().map(|raw| Probe::check(raw, &mut warnings)).transpose()?,
            drill: DrillSettings::check(&raw.drill)?,
            warnings,
        };
        if let Some(archive) = &config.audit.archive {
            archive.check_against(config.backup.as_ref())?;
        }
        check_against_node(&mut config.key_stores, &config.seal, config.domain)?;
        config.warn_across_sections(base_dir);
        Ok(config)
    }

    /// The address of each listener that is on, with its key.
    pub(crate) fn listeners(&self) -> Vec<(&'static str, SocketAddr)> {
        let mut all = vec![("api.listen", self.api.listen), ("peer.listen", self.peer.listen)];
        all.extend(self.sigv4.map(|address| ("sigv4.listen", address)));
        all.extend(self.xks.as_ref().map(|xks| ("xks.listen", xks.listen)));
        all.extend(self.probe.map(|probe| ("probe.listen", probe.listen)));
        all
    }

    /// The folders that the node creates and writes to, each with its key.
    pub(crate) fn folders(&self) -> Vec<(&'static str, &Path)> {
        let mut all = vec![("data_dir", &*self.data_dir), ("cache_dir", &*self.cache_dir)];
        all.extend(self.start_code_file.parent().map(|dir| ("start_code_file", dir)));
        if let Some(BackupSchedule { to: Location::Folder(dir), .. }) = &self.backup {
            all.push(("backup.to", dir));
        }
        if let Some(Location::Folder(dir)) = self.audit.archive.as_ref().map(|it| &it.to) {
            all.push((audit_archive::KEY, dir));
        }
        for target in &self.audit.targets {
            if let Destination::Files(files) = &target.destination {
                all.push(("audit.files.dir", &files.dir));
            }
        }
        all
    }

    fn warn_across_sections(&mut self, base_dir: &Path) {
        let mut warnings = std::mem::take(&mut self.warnings);
        for (key, folder) in self.folders() {
            let mut names = folder.strip_prefix(base_dir).unwrap_or(folder).iter();
            if names.any(|name| name.to_string_lossy().starts_with(['~', '$'])) {
                warnings.add(key, format!("~ and variables are not expanded, so the directory is {}; write an absolute path", folder.display()));
            }
        }
        for (key, _) in self.listeners().iter().filter(|(_, address)| address.port() == 0) {
            warnings.add(key, "port 0 is another random port at each start; choose a port");
        }
        let age_max = self.restart_readiness.backup_age_max;
        if let Some(backup) = self.backup.as_ref().filter(|backup| backup.every > age_max) {
            let [every, age_max] = [backup.every, age_max].map(humantime::format_duration);
            warnings.add("backup.every", format!("is {every}, but a backup counts only for {age_max}; lower the value (m is minutes, M is months), or raise restart_readiness.backup_age_max"));
        }
        for (key, text) in &self.audit.warnings {
            warnings.add(key, text);
        }
        self.warnings = warnings;
    }
}

/// Reads only the sections `[key_stores.NAME]` of a file, such as a node's configuration.
///
/// # Errors
/// If the file cannot be read or parsed, or one of these sections is invalid.
pub fn read_key_stores_file(path: &Path) -> Result<Vec<StoreSettings>, ConfigError> {
    #[derive(Deserialize)]
    struct Sections {
        #[serde(default)]
        key_stores: RawKeyStores,
    }
    let sections: Sections = parse_toml(&read_file(path)?, path)?;
    let base_dir = path.parent().unwrap_or(Path::new("."));
    check_key_stores(sections.key_stores, &|file| Some(base_dir.join(file)))
}

fn read_file(path: &Path) -> Result<String, ConfigError> {
    Config::read_text(path).map_err(|error| match error {
        InputError::Io { path, source } => ConfigError::Read { path, source },
        other => ConfigError::Content(other),
    })
}

fn parse_toml<T: DeserializeOwned>(text: &str, path: &Path) -> Result<T, ConfigError> {
    toml::from_str(text).map_err(|error| ConfigError::Parse {
        path: path.to_owned(),
        problem: syntax_error(text, error.span().unwrap_or_default().start, error.message()),
        reason: error.message().to_owned(),
    })
}

fn parse_domain_id(text: &str) -> Result<DomainId, ConfigError> {
    let expected =
        "takes a domain id: 32 hexadecimal digits, as `conclave operator init` printed them";
    let refused = |_| ConfigError::Value { key: "domain_id", value: text.to_owned(), expected };
    text.parse().map_err(refused)
}

/// As many threads as processors, unless the file says otherwise.
fn worker_threads(threads: Option<u64>) -> Result<usize, ConfigError> {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    let default = processors.min(WORKER_THREADS_MAX) as u64;
    let threads = check_range("worker_threads", threads, default, 1, WORKER_THREADS_MAX as u64)?;
    Ok(threads as usize)
}

fn check_zone(value: String) -> Result<String, ConfigError> {
    let fits = value.len() <= ZONE_LEN_MAX
        && value.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    if fits {
        return Ok(value);
    }
    Err(ConfigError::Value { key: "zone", value, expected: "takes up to 63 of a-z, 0-9 and '-'" })
}
