//! The last step of unsealing: from the root key to an open node.
//!
//! With a root key, a node takes part in Raft and catches up. Once the matching records have
//! arrived, the root key decrypts the *keyring*, the other keys of the domain. The node then
//! commits an audit entry for its opening, and starts to serve. `run_opener` is a background loop
//! that lives as long as the node hosts the domain.

use std::sync::Arc;
use std::time::Duration;

use conclave_audit::action::AuditAction;
use tracing::{error, info};

use crate::execute::system_events::{SystemEvent, record_event_with};
use crate::hosted::HostedDomain;

/// How often a node with a root key checks for the matching records.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Opens the node when a root key arrives, and keeps the keyring on the newest active root key.
pub(crate) async fn run_opener(hosted: Arc<HostedDomain>) {
    let mut failed = String::new();
    loop {
        tokio::select! {
            () = hosted.root_received.notified() => {}
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        hosted.unwrap_complete_root();
        let reason = match try_open(&hosted).await {
            Ok(()) => String::new(),
            Err(reason) => reason,
        };
        if reason != failed && !reason.is_empty() {
            error!(reason, "this node does not open with its root key");
            hosted.set_detail(reason.clone());
        }
        failed = reason;
    }
}

async fn try_open(hosted: &Arc<HostedDomain>) -> Result<(), String> {
    let Some(keyring) = hosted.next_keyring().map_err(|error| error.to_string())? else {
        return Ok(());
    };
    let epoch = keyring.root_epoch();
    if hosted.is_open() {
        hosted.open(keyring);
        info!(%epoch, "switched to another root key");
        return Ok(());
    }
    // A fenced node cannot commit its audit entry, and reports the fence instead.
    if hosted.replica.fence().is_some() {
        return Ok(());
    }
    let mut parameters = vec![("epoch", epoch.to_string())];
    let member_region =
        hosted.other_region(&hosted.replica.view()).map_err(|error| error.to_string())?;
    parameters.extend(member_region.map(|region| ("memberRegion", region.to_string())));
    let event = SystemEvent {
        action: AuditAction::Open.name(),
        resources: vec![hosted.name.clone()],
        parameters,
        ..SystemEvent::default()
    };
    record_event_with(hosted, &keyring, &event)
        .await
        .map_err(|error| format!("cannot audit its opening: {}", error.message))?;
    if let Err(error) = hosted.save_regions() {
        error!(%error, "cannot save this node's region: check the disk");
    }
    if hosted.open(keyring) {
        info!(%epoch, "open");
    }
    Ok(())
}
