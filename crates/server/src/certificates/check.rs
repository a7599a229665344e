//! The check of the caller's certificate, for calls that make no KMS decision. A decision checks
//! the certificate itself, with a guard.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unavailable};
use conclave_kms::certificates::{CertificateRefusal, CertificateStatus, find_principal_refusal};
use conclave_kms::{Caller, Refusal};
use conclave_pki::{Identity, IdentityKind};
use conclave_transport::{Connection, RemoteAddress};
use tokio::time::timeout;

use crate::execute::decide::look_up;
use crate::execute::refresh::refresh_records;
use crate::node::Node;
use crate::node::refusal_log::RefusedCall;

/// How long a call may wait for the record of a new certificate. Status calls have short timeouts.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Requires a certificate that proves its name, and whose principal was not removed. `listener` is
/// for the audit entry of a refusal.
///
/// # Errors
/// *Unavailable* if this node lacks the record of an issuance, and cannot tell whether the domain
/// has the record. Otherwise *access denied*.
pub(crate) async fn require_good(
    node: &Node,
    connection: &Connection,
    listener: &'static str,
) -> Result<(), RequestError> {
    let mut status = local_status(node, &connection.identity)?;
    // A client uses a new certificate at once, and on every node.
    let is_final = status != CertificateStatus::Unrecorded || catch_up(node).await;
    if status == CertificateStatus::Unrecorded {
        status = local_status(node, &connection.identity)?;
    }
    match judge(node, connection, listener, status) {
        Err(error) if !is_final => {
            Err(RequestError { cause: error.cause, ..unavailable(error.message) })
        }
        judged => judged,
    }
}

/// Requires only that neither the certificate is revoked nor its principal removed, for a caller
/// with a stronger proof, or in the middle of a stream.
pub(super) fn require_unrevoked(
    node: &Node,
    connection: &Connection,
    listener: &'static str,
) -> Result<(), RequestError> {
    let status = match local_status(node, &connection.identity)? {
        CertificateStatus::Revoked => CertificateStatus::Revoked,
        _ => CertificateStatus::Good,
    };
    judge(node, connection, listener, status)
}

/// The status by this node's records. A node without records has recorded no issuance.
pub(crate) fn local_status(
    node: &Node,
    certificate: &Identity,
) -> Result<CertificateStatus, RequestError> {
    let status = node.credentials.statuses.of(certificate).map_err(|error| {
        unavailable(format!("this node cannot read the record of the certificate: {error}"))
    })?;
    Ok(status.unwrap_or(match certificate.is_from_issuing_ca() {
        true => CertificateStatus::Unrecorded,
        false => CertificateStatus::Good,
    }))
}

/// Whether this node's records refuse the certificate of a client. The answer may be stale.
pub(crate) fn is_refused_client(node: &Node, certificate: &Identity) -> bool {
    certificate.principal().is_some()
        && (local_status(node, certificate).is_ok_and(|status| status != CertificateStatus::Good)
            || refusal_by_principal(node, certificate).is_some())
}

/// Whether this node now has all records that were acknowledged before the call.
pub(super) async fn catch_up(node: &Node) -> bool {
    node.hosted().is_some_and(|it| it.is_open() && it.replica.has_quorum())
        && matches!(timeout(CATCH_UP_TIMEOUT, refresh_records(node)).await, Ok(Ok(())))
}

/// Only an open node can read the principals. A node that cannot must still give its status to the
/// operators.
fn refusal_by_principal(node: &Node, certificate: &Identity) -> Option<CertificateRefusal> {
    let hosted = node.hosted().filter(|_| certificate.principal().is_some())?;
    look_up(&hosted, |ctx| find_principal_refusal(ctx, certificate)).unwrap_or_default()
}

fn judge(
    node: &Node,
    Connection { identity, remote, .. }: &Connection,
    listener: &'static str,
    status: CertificateStatus,
) -> Result<(), RequestError> {
    let refusal = status.require_good(identity).err();
    let Some(reason) = refusal.or_else(|| refusal_by_principal(node, identity)) else {
        return Ok(());
    };
    note_refusal(node, Arc::clone(identity), reason.clone(), listener, *remote);
    Err(Refusal::from(reason).into())
}

/// Notes a handshake that has failed because `certificate` has expired.
pub(crate) fn note_expired(
    node: &Node,
    certificate: Identity,
    listener: &'static str,
    remote: RemoteAddress,
) {
    let reason = CertificateRefusal::Expired { serial: certificate.serial().to_owned() };
    note_refusal(node, Arc::new(certificate), reason, listener, remote);
}

fn note_refusal(
    node: &Node,
    certificate: Arc<Identity>,
    reason: CertificateRefusal,
    listener: &'static str,
    remote: RemoteAddress,
) {
    let mut caller = Caller {
        certificate_serial: certificate.serial().to_owned(),
        source_address: remote.to_string(),
        proxy_address: remote.proxy,
        ..Caller::node(certificate.name())
    };
    if certificate.kind() == IdentityKind::Client {
        certificate.name().clone_into(&mut caller.principal);
    }
    caller.certificate = Some(certificate);
    // The handshake ends before the signature, so a copy of an expired certificate is enough.
    let is_key_proved = !matches!(reason, CertificateRefusal::Expired { .. });
    let group = node.quota_holder(&caller.principal).group;
    let call = RefusedCall { caller, reason: reason.into(), listener, is_key_proved, group };
    node.certificate_log.refusals.fetch_add(1, Ordering::Relaxed);
    node.refusal_log.count(call, Instant::now());
}
