//! Automatic rotation of the domain key, which encrypts the records and is wrapped under the root
//! key.
//!
//! A removed node or former operators may know the domain key. The commit of their removal sets
//! `domain_key_due` in the records. The leader's loop in `reconcile::reencrypt` then rotates the key,
//! and commands that must wait for the new key call `rotate_domain_key_while`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{ErrorKind, RequestError, unavailable};
use conclave_audit::action::AuditAction;
use conclave_crypto::SystemEntropy;
use conclave_seal::keyring::rotation::DomainKeyEpochs;
use conclave_store::ReadError;
use tracing::info;

use crate::execute::system_events::{SystemEvent, commit_event_without_retry};
use crate::hosted::HostedDomain;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Whether a removed node or former operators may know the domain key, and no share epoch (a
/// sharing of a new root key) is pending. While a member still lacks its share, two root keys are
/// valid, and a keyring can wrap a new domain key under only one root key.
pub(crate) fn domain_key_due(hosted: &HostedDomain) -> Result<bool, ReadError> {
    let epochs = hosted.share_epochs()?;
    Ok(epochs.is_some_and(|epochs| epochs.domain_key_due && epochs.pending.is_none()))
}

/// The epoch of the domain key in use.
pub(crate) fn current_domain_key(hosted: &HostedDomain) -> Result<Option<u32>, ReadError> {
    let epochs = DomainKeyEpochs::read(&hosted.replica.view())?;
    Ok(epochs.map(|epochs| epochs.current))
}

/// Rotates the domain key until `is_due` returns false.
pub(crate) async fn rotate_domain_key_while(
    hosted: &Arc<HostedDomain>,
    is_due: impl Fn(&HostedDomain) -> Result<bool, ReadError>,
    deadline: Instant,
) -> Result<(), RequestError> {
    while is_due(hosted)? {
        if !hosted.is_open() {
            return Err(unavailable("this node was sealed before there was a new domain key"));
        }
        // An attempt may fail: another node may be faster, or this node may still lack the newest
        // root key.
        let rotated = rotate_domain_key(hosted).await;
        if Instant::now() >= deadline {
            rotated?;
            return Err(unavailable("there is no new domain key yet; see `conclave status`"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Commits a new domain key as a system event, without a caller.
pub(crate) async fn rotate_domain_key(hosted: &Arc<HostedDomain>) -> Result<(), RequestError> {
    let Some(now_ms) = hosted.replica.now_ms() else { return Ok(()) };
    let change = hosted.with_keyring(|keyring| {
        let view = hosted.replica.view();
        keyring.map(|keyring| keyring.rotate_domain_key(&view, now_ms, &mut SystemEntropy))
    });
    let change = match change {
        None => return Ok(()),
        Some(Ok(change)) => change,
        Some(Err(error)) => return Err(RequestError::new(ErrorKind::Aborted, error.to_string())),
    };
    let event = SystemEvent {
        action: AuditAction::RotateDomainKey.name(),
        resources: vec![domain_key_resource(change.epochs.current)],
        ..SystemEvent::default()
    };
    commit_event_without_retry(hosted, &event, &change.writes, change.guards).await?;
    info!(
        epoch = change.epochs.current,
        "domain key rotated: a removed node or former operators may know the old key"
    );
    Ok(())
}

/// How audit entries name a domain key.
pub(crate) fn domain_key_resource(epoch: u32) -> String {
    format!("domain-key/{epoch}")
}
