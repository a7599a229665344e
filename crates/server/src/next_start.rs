//! Notices files that the next start would refuse. A running node has read its files already, and
//! would otherwise look healthy until a restart.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use conclave_transport::Certificates;

use crate::config::Config;
use crate::findings::FindingKind;
use crate::node::Node;

const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn watch_start_files(node: &Arc<Node>, config_path: &Path) {
    let context = (Arc::clone(node), config_path.to_owned());
    node.tasks.every("check of the start files", INTERVAL, context, check_start_files);
}

async fn check_start_files((node, config_path): (Arc<Node>, PathBuf)) {
    node.findings.set(FindingKind::TlsFilesRefused, "", node.certificates.refusal());
    let tls = node.config.tls.clone();
    let checked = tokio::task::spawn_blocking(move || {
        // A parser quotes the file, and the file may name secrets. `--check` tells the reason.
        let Ok(config) = Config::load(&config_path) else {
            return Some("the file is unreadable or invalid");
        };
        let is_refused = config.tls != tls && Certificates::load(&config.tls).is_err();
        is_refused.then_some("the file names other TLS files, which are unusable")
    });
    // Only a shutdown cancels the check, and the log has any panic.
    if let Ok(problem) = checked.await {
        node.findings.set(FindingKind::ConfigRefused, "", problem);
    }
}
