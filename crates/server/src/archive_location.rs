//! The node's `audit.archive_to`, which all its users of the archive share.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_archive::Outage;
use conclave_backup::{ArchiveStore, Location, archive_neighbour};
use parking_lot::Mutex;
use tracing::warn;

use crate::config::audit_archive::ArchiveSettings;
use crate::mount_guard::MountGuard;

/// The pause between two log lines about an outage.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Opens the archive.
pub(crate) struct ArchiveLocation {
    pub(crate) settings: ArchiveSettings,
    node_name: String,
    mount: Arc<MountGuard>,
    /// A bucket keeps its connections and credentials. A directory is opened anew, because a mount may
    /// come or go.
    bucket: Mutex<Option<ArchiveStore>>,
    /// When the log has last got the reason of a failed request.
    logged_at: Mutex<Option<Instant>>,
}

impl ArchiveLocation {
    pub(crate) fn new(settings: ArchiveSettings, node_name: String) -> Self {
        Self {
            settings,
            node_name,
            mount: Arc::default(),
            bucket: Mutex::default(),
            logged_at: Mutex::default(),
        }
    }

    /// With `creates`, a missing directory is created.
    pub(crate) async fn open(&self, creates: bool) -> Result<ArchiveStore, Outage> {
        self.check_mount().await?;
        let kept = self.bucket.lock().clone();
        let store = match kept {
            Some(bucket) => bucket,
            None => {
                let opened = ArchiveStore::connect(&self.settings.to, creates).await;
                opened.map_err(|error| self.note_outage("open", Outage(error.to_string())))?
            }
        };
        if let Location::S3 { .. } = self.settings.to {
            self.bucket.lock().get_or_insert_with(|| store.clone());
        }
        Ok(store)
    }

    /// Fails if a directory is no longer on the mount where this process has seen it.
    pub(crate) async fn check_mount(&self) -> Result<(), Outage> {
        let location @ Location::Folder(path) = &self.settings.to else { return Ok(()) };
        let mount = Arc::clone(&self.mount);
        let dir = path.clone();
        let checked = archive_neighbour(path).call(move || mount.check(&dir)).await;
        let checked = checked.map_err(std::io::Error::from).flatten();
        checked.map_err(|error| Outage(format!("cannot open {location}: {error}")))
    }

    /// A store may quote the signed request in its error, so only the log gets that. The next call also
    /// loads the trusted certificates again.
    pub(crate) fn note_outage(&self, verb: &str, outage: Outage) -> Outage {
        let bucket @ Location::S3 { .. } = &self.settings.to else { return outage };
        self.bucket.lock().take();
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            warn!(error = %outage, "a request to the audit archive has failed");
        }
        Outage(format!("cannot {verb} {bucket}; the log of {} has the reason", self.node_name))
    }
}
