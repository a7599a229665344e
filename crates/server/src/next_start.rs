//! Notices files that the next start would refuse, and a disk that is too full for the cache. A
//! running node has read its files already, and would otherwise look healthy until a restart.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use conclave_neighbour::Neighbour;

use crate::config::Config;
use crate::config_check::{check_start, load_certificates};
use crate::data_dir::peek_domain;
use crate::findings::FindingKind;
use crate::hosted::records::OrOmit;
use crate::node::Node;

const INTERVAL: Duration = Duration::from_secs(2);
/// As for the data directory in `conclave doctor`.
const DISK_FREE_PERCENT_MIN: u64 = 10;

pub(crate) fn watch_start_files(node: &Arc<Node>, config_path: &Path) {
    let file =
        ConfigFile { path: config_path.to_owned(), at_start: Config::read_text(config_path).ok() };
    let context = (Arc::clone(node), Arc::new(file));
    node.tasks.every("check of the start files", INTERVAL, context, check_start_files);
}

struct ConfigFile {
    path: PathBuf,
    at_start: Option<String>,
}

/// A neighbour that hangs has its own finding, and its last verdict stays.
async fn check_start_files((node, file): (Arc<Node>, Arc<ConfigFile>)) {
    let tls =
        run_check(&node, FindingKind::TlsFilesRefused, node.certificates.neighbour(), |node| {
            node.certificates.refusal().filter(|_| !awaits_new_region(node))
        });
    let config =
        run_check(&node, FindingKind::ConfigRefused, Config::neighbour(&file.path), move |node| {
            let is_changed = Config::read_text(&file.path).ok() != file.at_start;
            is_changed.then(|| check_changed_config(node, &file.path).err()).flatten()
        });
    let cache_dir = Neighbour::at("the cache directory", &node.config.cache_dir);
    let cache = run_check(&node, FindingKind::CacheDiskNearlyFull, cache_dir, |node| {
        find_full_cache(&node.config)
    });
    tokio::join!(tls, config, cache);
}

async fn run_check(
    node: &Arc<Node>,
    kind: FindingKind,
    files: Neighbour,
    find_problem: impl FnOnce(&Node) -> Option<String> + Send + 'static,
) {
    let checked = Arc::clone(node);
    if let Ok(problem) = files.call(move || find_problem(&checked)).await {
        node.findings.set(kind, "", problem);
    }
}

/// Whether the TLS files are right for the restart that ends a change of the region.
fn awaits_new_region(node: &Node) -> bool {
    let member = node.hosted().and_then(|hosted| hosted.own_member().or_omit());
    let Some(member) = member.filter(|member| member.region != node.region) else { return false };
    load_certificates(&node.config).is_ok_and(|certificates| {
        let active = certificates.active();
        let identity = active.material.identity();
        identity.name() == node.name && identity.region().map_or("", AsRef::as_ref) == member.region
    })
}

fn check_changed_config(node: &Node, path: &Path) -> Result<(), String> {
    // A parser quotes the file, and the file may name secrets. `--check` tells the reason.
    let config = Config::load(path).map_err(|_| "the file is unreadable or invalid")?;
    // The reload judges the node's own TLS files, and waits until a renewal is complete.
    let active = match config.tls == node.config.tls {
        true => node.certificates.active(),
        false => load_certificates(&config).map_err(|error| error.to_string())?.active(),
    };
    check_start(&config, &active.material).map_err(|error| error.to_string())?;
    let is_moved = config.data_dir != node.config.data_dir && node.hosted().is_some();
    if is_moved && !matches!(peek_domain(&config.data_dir), Ok(Some(_))) {
        let folder = config.data_dir.display();
        return Err(format!("data_dir is {folder}, which lacks the node's domain"));
    }
    Ok(())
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
