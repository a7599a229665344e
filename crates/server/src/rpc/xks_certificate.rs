//! Loads and reloads the certificate of the XKS listener, which a public CA renews outside of Conclave.

use std::sync::Arc;
use std::time::Duration;

use conclave_neighbour::Neighbour;
use conclave_pki::ServerCertificate;
use tokio::sync::watch;
use tracing::warn;

use crate::config_check::describe_expiry;
use crate::findings::FindingKind;
use crate::node::Node;

const INTERVAL: Duration = Duration::from_secs(2);
/// The start waits this long for usable files, because the listener refuses connections without them.
const FIRST_LOAD_WAIT: Duration = Duration::from_secs(1);
const NO_CERTIFICATE: &str = "the listener has no usable certificate, and refuses all connections";

/// Follows the files. `None` until they are usable; from then on, the last good certificate stays.
pub(crate) async fn watch_xks_certificate(
    node: &Arc<Node>,
) -> watch::Receiver<Option<ServerCertificate>> {
    let (active, mut watcher) = watch::channel(None);
    node.tasks.keep_running("XKS certificate", (Arc::clone(node), active), follow_files);
    let _ = tokio::time::timeout(FIRST_LOAD_WAIT, watcher.changed()).await;
    watcher
}

async fn follow_files((node, active): (Arc<Node>, watch::Sender<Option<ServerCertificate>>)) {
    let settings = node.config.xks.as_ref().expect("only a node with [xks] has the listener");
    let files = Neighbour::new("the XKS certificate or its key");
    let mut has_warned = false;
    loop {
        let settings = settings.clone();
        // Files that hang have a finding of their own.
        if let Ok(loaded) = files.call(move || settings.load_certificate()).await {
            let refusal = loaded.map(|certificate| active.send_replace(Some(certificate))).err();
            if let Some(error) = refusal.as_ref().filter(|_| !has_warned) {
                warn!(%error, "cannot load the XKS certificate; repair its files, which needs no restart");
            }
            has_warned = refusal.is_some();
            node.findings.set(
                FindingKind::TlsFilesRefused,
                "xks",
                refusal.map(|it| it.to_string()),
            );
        }
        let lifetime = active.borrow().as_ref().map(|certificate| certificate.lifetime);
        *node.certificate_log.xks_lifetime.lock() = lifetime;
        let problem = match &*active.borrow() {
            Some(certificate) => describe_expiry(certificate),
            None => Some(NO_CERTIFICATE.to_owned()),
        };
        node.findings.set(FindingKind::XksCertificate, "", problem);
        tokio::time::sleep(INTERVAL).await;
    }
}
