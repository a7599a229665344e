//! The check of the caller's certificate, for calls that make no KMS decision. A decision checks
//! the certificate itself, with a guard.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_kms::Refusal;
use conclave_kms::certificates::{CertificateRefusal, Standing};
use conclave_pki::Identity;
use conclave_transport::Connection;

use crate::error::{RequestError, unavailable};
use crate::execute::commit::read_barrier;
use crate::node::Node;

/// How long a call may wait for the record of a new certificate. Status calls have short timeouts.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// Requires a certificate that proves its name. `listener` is for the audit entry of a refusal.
///
/// # Errors
/// *Unavailable* if this node lacks the record of an issuance, and cannot tell whether the domain
/// has the record. Otherwise *access denied*.
pub(crate) async fn require_good(
    node: &Node,
    connection: &Connection,
    listener: &'static str,
) -> Result<(), RequestError> {
    let mut standing = local_standing(node, &connection.identity)?;
    // A client uses a new certificate at once, and on every node.
    let is_final = standing != Standing::Unrecorded || catch_up(node).await;
    if standing == Standing::Unrecorded {
        standing = local_standing(node, &connection.identity)?;
    }
    match judge(node, connection, listener, standing) {
        Err(error) if !is_final => Err(unavailable(error.message)),
        judged => judged,
    }
}

/// Requires only a certificate that is not revoked, for a caller with a stronger proof.
pub(super) fn require_unrevoked(
    node: &Node,
    connection: &Connection,
    listener: &'static str,
) -> Result<(), RequestError> {
    match local_standing(node, &connection.identity)? {
        Standing::Revoked => judge(node, connection, listener, Standing::Revoked),
        _ => Ok(()),
    }
}

/// The standing by this node's records. A node without records has recorded no issuance.
pub(crate) fn local_standing(
    node: &Node,
    certificate: &Identity,
) -> Result<Standing, RequestError> {
    let standing = node.credentials.standings.of(certificate).map_err(|error| {
        unavailable(format!("this node cannot read the record of the certificate: {error}"))
    })?;
    Ok(standing.unwrap_or(match certificate.is_from_issuing_ca() {
        true => Standing::Unrecorded,
        false => Standing::Good,
    }))
}

/// Whether this node now has all records that were acknowledged before the call.
pub(super) async fn catch_up(node: &Node) -> bool {
    let Some(hosted) = node.hosted().filter(|it| it.is_open() && it.replica.has_quorum()) else {
        return false;
    };
    read_barrier(&hosted, Instant::now() + CATCH_UP_TIMEOUT).await.is_ok()
}

fn judge(
    node: &Node,
    Connection { identity, remote, .. }: &Connection,
    listener: &'static str,
    standing: Standing,
) -> Result<(), RequestError> {
    standing.require_good(identity).map_err(|reason| {
        node.certificate_log.note_refusal(identity, reason.clone(), listener, *remote);
        Refusal::from(reason).into()
    })
}

/// Notes a handshake that has failed because `certificate` has expired.
pub(crate) fn note_expired(
    node: &Node,
    certificate: Identity,
    listener: &'static str,
    remote: SocketAddr,
) {
    let serial = certificate.serial().to_owned();
    let reason = CertificateRefusal::Expired { serial };
    node.certificate_log.note_refusal(&Arc::new(certificate), reason, listener, remote);
}
