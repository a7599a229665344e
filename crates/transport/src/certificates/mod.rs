//! The active TLS certificate, key and CA bundle, and their reload at run time.
//!
//! The files are read every few seconds, and immediately on SIGHUP. Changed files are fully checked
//! (key, chain, kind, name, dates) before use. Invalid files are logged and counted, and the old
//! files stay active. A reload applies to new connections. Open connections continue as long as the
//! peer's certificate is still trusted.
//!
//! A node may also have a certificate that it has renewed itself; see [`source`].

mod source;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use conclave_input::time::DAY_SECS;
use conclave_input::time::unix_secs;
use conclave_neighbour::Neighbour;
use conclave_pki::{
    ClusterName, ConfigError, Expiry, Identity, IdentityKind, MaterialError, TlsFiles, TlsMaterial,
    TlsPem, api_server_config, peer_server_config, sigv4_server_config,
};
use conclave_platform::signals::Hangups;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_rustls::rustls::ServerConfig;
use tracing::{error, info, warn};

use self::source::{
    Chosen, Source, check_renewed, heading, is_ending, is_premature, previous_path,
};
pub use self::source::{NodeTlsError, TlsLoadError};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Clients give up at once on a certificate that is not valid yet, so the clock is read more often.
const CLOCK_INTERVAL: Duration = Duration::from_millis(250);
/// How often refused files are checked again, because a certificate may not have been valid yet.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Once a renewal is due, the log warns once at each of these numbers of days before the expiry.
const WARN_DAYS: [i64; 3] = [21, 7, 1];

/// Checked TLS material, with the server configuration for each listener.
pub struct ActiveTls {
    /// The certificate, the key and the CA bundle.
    pub material: TlsMaterial,
    pub(crate) api: Arc<ServerConfig>,
    pub(crate) peer: Arc<ServerConfig>,
    pub(crate) sigv4: Arc<ServerConfig>,
}

impl ActiveTls {
    pub(crate) fn new(material: TlsMaterial, cluster: &ClusterName) -> Result<Self, ConfigError> {
        let api = api_server_config(&material, cluster)?;
        let peer = peer_server_config(&material, cluster)?;
        let sigv4 = sigv4_server_config(&material)?;
        Ok(Self { material, api, peer, sigv4 })
    }
}

/// The source of the active TLS material for listeners and dialers.
pub struct Certificates {
    source: Source,
    /// The configured files that were accepted last. Locked during each change of `active`.
    configured: tokio::sync::Mutex<Arc<TlsPem>>,
    pub(crate) cluster: ClusterName,
    active: watch::Sender<Arc<ActiveTls>>,
    /// The digest of the configured files at startup.
    first_digest: [u8; 32],
    /// Why the start did not use the renewed file.
    first_problem: Option<String>,
    replaced: AtomicU64,
    refused: AtomicU64,
    refusal: Mutex<Option<String>>,
    /// A host that every reloaded certificate must name.
    required_host: Option<String>,
}

impl Certificates {
    /// Reads and checks the files.
    pub fn load(files: &TlsFiles) -> Result<Self, TlsLoadError> {
        let pem = TlsPem::read(files).map_err(MaterialError::from)?;
        let material = pem.check(&[IdentityKind::Node], SystemTime::now())?;
        let source = Source { configured: files.clone(), renewed: None };
        Self::new(source, Chosen { material, configured: Arc::new(pem), renewed_problem: None })
    }

    /// Like [`Self::load`], but prefers a valid successor of the certificate in the file `renewed`.
    pub fn load_with_renewed(files: &TlsFiles, renewed: &Path) -> Result<Self, NodeTlsError> {
        let source = Source { configured: files.clone(), renewed: Some(renewed.to_owned()) };
        let chosen = source.choose(SystemTime::now())?;
        Ok(Self::new(source, chosen)?)
    }

    /// The file that [`Self::load_with_renewed`] tries if `renewed` is unusable.
    pub fn previous_file(renewed: &Path) -> PathBuf {
        previous_path(renewed)
    }

    fn new(source: Source, chosen: Chosen) -> Result<Self, TlsLoadError> {
        let Chosen { material, configured, renewed_problem } = chosen;
        let cluster = material.identity().cluster().clone();
        let active = ActiveTls::new(material, &cluster)?;
        Ok(Self {
            source,
            first_digest: configured.digest(),
            first_problem: renewed_problem,
            configured: tokio::sync::Mutex::new(configured),
            cluster,
            active: watch::Sender::new(Arc::new(active)),
            replaced: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            refusal: Mutex::default(),
            required_host: None,
        })
    }

    /// Refuses all later certificates that are not for `host`. `None` if the active certificate is
    /// not for `host`.
    pub fn require_host(self, host: &str) -> Option<Self> {
        let is_for_host = self.active().material.is_for_host(host);
        is_for_host.then(|| Self { required_host: Some(host.to_owned()), ..self })
    }

    /// The material for new connections.
    pub fn active(&self) -> Arc<ActiveTls> {
        Arc::clone(&self.active.borrow())
    }

    /// The thread for every read of the configured files while the node serves.
    pub fn neighbour(&self) -> Neighbour {
        Neighbour::at("the TLS files of", &self.source.configured.cert)
    }

    /// Subscribes to reloads.
    pub fn watch(&self) -> watch::Receiver<Arc<ActiveTls>> {
        self.active.subscribe()
    }

    /// The number of successful reloads of the configured files since startup.
    pub fn replaced(&self) -> u64 {
        self.replaced.load(Ordering::Relaxed)
    }

    /// The number of refused reloads since startup.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Why the files on disk are not the active files. `None` unless the files were refused.
    pub fn refusal(&self) -> Option<String> {
        self.refusal.lock().clone()
    }

    fn set_refusal(&self, reason: Option<String>) {
        *self.refusal.lock() = reason;
    }

    /// The configured certificate that was accepted last, which may have expired. Reads no file.
    pub async fn configured_identity(&self) -> Result<Identity, MaterialError> {
        self.configured.lock().await.identity()
    }

    /// The first line for the file of a successor of the active certificate.
    pub async fn renewed_heading(&self) -> Result<String, MaterialError> {
        Ok(heading(&self.configured_identity().await?))
    }

    /// Checks the `contents` of a renewed file, awaits `store`, and activates the certificate.
    /// `store` must write the file durably, so a node never uses a certificate that a restart loses.
    ///
    /// # Errors
    /// The reason for operators. The active certificate then stays.
    pub async fn install_renewed(
        &self,
        contents: &[u8],
        store: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        let configured = self.configured.lock().await;
        let refuse = |reason: String| format!("this node refuses the new certificate: {reason}");
        let material = check_renewed(contents, &configured, SystemTime::now())
            .map_err(|error| refuse(error.to_string()))?
            .ok_or("the configured certificate was replaced during the renewal")?;
        // A node tolerates a flaw of its peers and clients only while its own chain has the flaw.
        if self.active().material.warning().is_some() && material.warning().is_none() {
            return Err("the present chain has a flaw, and a renewal would lock out all parties \
                        with the same flaw; replace the flawed certificates first"
                .to_owned());
        }
        let active = self.prepare(material).map_err(refuse)?;
        store.await?;
        self.active.send_replace(active);
        Ok(())
    }

    /// Reloads changed files and warns of expiry, until the task is dropped.
    pub async fn run_reloader(&self, hangup: &mut Hangups) {
        let mut schedule = ReloadSchedule::new(self.first_digest);
        let mut warnings = ExpiryWarnings::default();
        warn_of_unused_renewal(self.first_problem.as_deref());
        loop {
            warnings.check(&self.active().material, unix_secs(SystemTime::now()));
            let forced = tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => false,
                () = self.until_premature(), if !self.is_premature() => false,
                () = hangup.next() => true,
            };
            let source = self.source.clone();
            let Ok(digest) = self.neighbour().call(move || source.digest()).await else {
                continue;
            };
            match schedule.next_action(digest.clone(), forced, Instant::now()) {
                ReloadAction::Try { report } => {
                    self.try_reload(digest, report, &mut schedule).await
                }
                // Another certificate may be valid. If not, the expiry has its own warning.
                ReloadAction::Skip
                    if self.is_premature()
                        || is_ending(&self.active().material, SystemTime::now()) =>
                {
                    let _ = self.reload().await;
                }
                ReloadAction::Skip => {}
            }
            if schedule.refused.is_none() {
                self.set_refusal(None);
            }
        }
    }

    fn is_premature(&self) -> bool {
        is_premature(&self.active().material, SystemTime::now())
    }

    async fn until_premature(&self) {
        while !self.is_premature() {
            tokio::time::sleep(CLOCK_INTERVAL).await;
        }
    }

    async fn try_reload(&self, digest: FilesDigest, report: bool, schedule: &mut ReloadSchedule) {
        match self.reload().await {
            Ok(()) => schedule.record_loaded(digest),
            Err(reason) => {
                schedule.record_refused(digest, Instant::now());
                self.set_refusal(Some(reason.clone()));
                if report {
                    self.refused.fetch_add(1, Ordering::Relaxed);
                    warn!(
                        reason,
                        "new TLS files refused, still using the old files: correct the certificate, key or CA bundle"
                    );
                }
            }
        }
    }

    /// Activates the certificate that a start would choose.
    async fn reload(&self) -> Result<(), String> {
        let mut accepted = self.configured.lock().await;
        let source = self.source.clone();
        let choose = move || source.choose(SystemTime::now()).map_err(|error| error.to_string());
        let chosen = self.neighbour().call(choose).await.map_err(|it| it.to_string())??;
        let Chosen { material, configured, renewed_problem } = chosen;
        let is_replaced = configured.digest() != accepted.digest();
        if !is_replaced && material.identity() == self.active().material.identity() {
            return Ok(());
        }
        let active = self.prepare(material)?;
        *accepted = configured;
        self.active.send_replace(Arc::clone(&active));
        self.replaced.fetch_add(u64::from(is_replaced), Ordering::Relaxed);
        warn_of_unused_renewal(renewed_problem.as_deref());
        let material = &active.material;
        info!(
            serial = material.identity().serial(),
            not_after = material.expiry().not_after,
            authorities = material.ca_count(),
            "TLS files replaced"
        );
        Ok(())
    }

    /// Checks that `material` may replace the active material.
    fn prepare(&self, material: TlsMaterial) -> Result<Arc<ActiveTls>, String> {
        material.check_replaces(&self.active().material).map_err(|error| error.to_string())?;
        if let Some(host) = self.required_host.as_ref().filter(|it| !material.is_for_host(it)) {
            let advice = "issue the certificate with --host";
            return Err(format!("clients reach this node as {host}; {advice} {host}"));
        }
        ActiveTls::new(material, &self.cluster).map(Arc::new).map_err(|error| error.to_string())
    }
}

fn warn_of_unused_renewal(problem: Option<&str>) {
    if let Some(reason) = problem {
        warn!(reason, "using an earlier certificate instead of the renewed certificate");
    }
}

/// The digest of the TLS files, or the read error.
type FilesDigest = Result<[u8; 32], String>;

/// Decides when to load the files on disk.
struct ReloadSchedule {
    active: FilesDigest,
    /// A digest from a single poll. The next poll must confirm the digest, because operators
    /// replace the files one by one.
    settling: Option<FilesDigest>,
    /// The files that were refused last, and the time of the refusal.
    refused: Option<(FilesDigest, Instant)>,
}

#[derive(Debug, PartialEq, Eq)]
enum ReloadAction {
    Skip,
    /// Load the files. `report` is false for a periodic retry, so a refusal is logged only once.
    Try {
        report: bool,
    },
}

impl ReloadSchedule {
    fn new(active: [u8; 32]) -> Self {
        Self { active: Ok(active), settling: None, refused: None }
    }

    fn next_action(&mut self, digest: FilesDigest, forced: bool, now: Instant) -> ReloadAction {
        if digest == self.active {
            self.settling = None;
            self.refused = None;
            return ReloadAction::Skip;
        }
        if forced {
            return ReloadAction::Try { report: true };
        }
        if let Some((refused, at)) = &self.refused
            && *refused == digest
        {
            let again = now.saturating_duration_since(*at) >= RETRY_INTERVAL;
            return if again { ReloadAction::Try { report: false } } else { ReloadAction::Skip };
        }
        if self.settling.as_ref() == Some(&digest) {
            return ReloadAction::Try { report: true };
        }
        self.settling = Some(digest);
        ReloadAction::Skip
    }

    fn record_loaded(&mut self, digest: FilesDigest) {
        *self = Self { active: digest, settling: None, refused: None };
    }

    fn record_refused(&mut self, digest: FilesDigest, now: Instant) {
        self.settling = None;
        self.refused = Some((digest, now));
    }
}

/// The last warnings in the log, each as (expiry time, threshold in days).
#[derive(Default)]
struct ExpiryWarnings {
    certificate: Option<(i64, i64)>,
    ca: Option<(i64, i64)>,
    /// The ends of the certificate and of an issuer that expires earlier.
    outlived: Option<(i64, i64)>,
}

impl ExpiryWarnings {
    fn check(&mut self, material: &TlsMaterial, now: i64) {
        let (own, issuers) = (material.expiry(), material.issuer_expiry());
        Self::warn_once(&mut self.certificate, "this node's certificate", own, now);
        Self::warn_once(&mut self.ca, "the CA certificate", issuers, now);
        let ends = (own.not_after, issuers.not_after);
        if own.not_after > issuers.not_after && self.outlived.replace(ends) != Some(ends) {
            warn!(
                not_after = own.not_after,
                ca_not_after = issuers.not_after,
                "this node's certificate outlives a CA of its chain: renew the certificate before the CA expires"
            );
        }
    }

    fn warn_once(last: &mut Option<(i64, i64)>, subject: &str, expiry: Expiry, now: i64) {
        let not_after = expiry.not_after;
        let Some(days) = warning_threshold_days(expiry, now) else { return };
        if *last == Some((not_after, days)) {
            return;
        }
        *last = Some((not_after, days));
        if days == 0 {
            error!(not_after, "{subject} has expired: replace the files");
        } else {
            warn!(not_after, "{subject} expires in less than {days} days: replace the files");
        }
    }
}

/// The smallest threshold of [`WARN_DAYS`] above the remaining lifetime, or 0 after the expiry.
fn warning_threshold_days(Expiry { not_after, renew_after }: Expiry, now: i64) -> Option<i64> {
    if not_after < now {
        return Some(0);
    }
    if now <= renew_after {
        return None;
    }
    WARN_DAYS.into_iter().rev().find(|days| not_after - now < days * i64::from(DAY_SECS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_files_are_loaded_once_they_have_settled() {
        let now = Instant::now();
        let mut schedule = ReloadSchedule::new([0; 32]);
        let (one, two) = (|| Ok([1; 32]), || Ok([2; 32]));
        assert_eq!(schedule.next_action(Ok([0; 32]), false, now), ReloadAction::Skip);
        assert_eq!(
            schedule.next_action(one(), false, now),
            ReloadAction::Skip,
            "half of it may be written"
        );
        assert_eq!(schedule.next_action(two(), false, now), ReloadAction::Skip, "it changed again");
        assert_eq!(schedule.next_action(two(), false, now), ReloadAction::Try { report: true });
        schedule.record_refused(two(), now);
        assert_eq!(schedule.next_action(two(), false, now), ReloadAction::Skip, "reported once");
        let later = now + RETRY_INTERVAL;
        assert_eq!(
            schedule.next_action(two(), false, later),
            ReloadAction::Try { report: false },
            "the certificate may be valid by now"
        );
        assert_eq!(
            schedule.next_action(two(), true, now),
            ReloadAction::Try { report: true },
            "after SIGHUP"
        );
        schedule.record_loaded(two());
        assert_eq!(schedule.next_action(two(), false, now), ReloadAction::Skip);
        assert_eq!(schedule.next_action(one(), true, now), ReloadAction::Try { report: true });
        let unreadable = || Err("no such file".to_owned());
        assert_eq!(schedule.next_action(unreadable(), false, now), ReloadAction::Skip);
        assert_eq!(
            schedule.next_action(unreadable(), false, now),
            ReloadAction::Try { report: true }
        );
    }

    #[test]
    fn warnings_come_once_a_renewal_is_due_at_21_7_and_1_days_and_at_the_end() {
        let day_secs = i64::from(DAY_SECS);
        let year = Expiry::new(-365 * day_secs, 0);
        let days = |days: i64| warning_threshold_days(year, -days * day_secs);
        assert_eq!([days(22), days(21), days(20), days(7)], [None, None, Some(21), Some(21)]);
        assert_eq!([days(6), days(1), days(0)], [Some(7), Some(7), Some(1)]);
        assert_eq!(warning_threshold_days(year, 1), Some(0));

        let day = Expiry::new(-day_secs, 0);
        let hours = |hours: i64| warning_threshold_days(day, -hours * 3_600);
        assert_eq!([hours(23), hours(8), hours(5)], [None, None, Some(1)]);
    }
}
