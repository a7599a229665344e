//! Notices files that the next start would refuse, and a disk that is too full for the cache. A
//! running node has read its files already, and would otherwise look healthy until a restart.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::config::Config;
use crate::config_check::{check_advertised_host, load_certificates};
use crate::findings::FindingKind;
use crate::node::Node;

const INTERVAL: Duration = Duration::from_secs(2);
/// As for the data directory in `conclave doctor`.
const DISK_FREE_PERCENT_MIN: u64 = 10;

pub(crate) fn watch_start_files(node: &Arc<Node>, config_path: &Path) {
    let context = (Arc::clone(node), config_path.to_owned());
    node.tasks.every("check of the start files", INTERVAL, context, check_start_files);
}

async fn check_start_files((node, config_path): (Arc<Node>, PathBuf)) {
    node.findings.set(FindingKind::TlsFilesRefused, "", node.certificates.refusal());
    let checked = tokio::task::spawn_blocking(move || {
        node.findings.set(FindingKind::ConfigRefused, "", find_refusal(&node, &config_path));
        node.findings.set(FindingKind::CacheDiskNearlyFull, "", find_full_cache(&node.config));
    });
    // Only a shutdown cancels the check, and the log has any panic.
    let _ = checked.await;
}

fn find_refusal(node: &Node, config_path: &Path) -> Option<String> {
    // A parser quotes the file, and the file may name secrets. `--check` tells the reason.
    let Ok(config) = Config::load(config_path) else {
        return Some("the file is unreadable or invalid".to_owned());
    };
    // The reload has judged the node's own files, and waits until a renewal is complete.
    let checked = match config.tls == node.config.tls {
        true => check_advertised_host(&config, &node.certificates.active().material),
        false => load_certificates(&config).map(drop),
    };
    checked.err().map(|error| error.to_string())
}

/// The status has the file system of the data directory, so only another file system counts.
fn find_full_cache(config: &Config) -> Option<String> {
    let device = |path: &Path| path.metadata().ok().map(|folder| folder.dev());
    let is_separate = device(&config.cache_dir) != device(&config.data_dir);
    let disk = rustix::fs::statvfs(&config.cache_dir).ok().filter(|_| is_separate)?;
    let [free, size] = [disk.f_bavail, disk.f_blocks].map(|it| it.saturating_mul(disk.f_frsize));
    (free < size / 100 * DISK_FREE_PERCENT_MIN)
        .then(|| format!("{} of {} MiB are free", free >> 20, size >> 20))
}
