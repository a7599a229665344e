//! `conclave node remove`, sent to the leaving node itself.
//!
//! The node that runs a removal generates the next root key, which the leaving node must never
//! know. So that node only authenticates the client and writes the first audit entry. It then
//! passes the command to a voter that stays, the *coordinator*.
//!
//! The forwarded request names no node, so a member can ask only for its own removal. The
//! coordinator authorizes each step for the client, and names the sender in its audit entries.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{
    ErrorKind, RequestError, invalid, outcome_unknown, precondition, unavailable, unfinished,
};
use conclave_kms::Caller;
use conclave_kms::params::RequestId;
use conclave_pki::{Identity, IdentityKind};
use conclave_proto::Exception;
use conclave_proto::peer::remove_sender_response::Failure;
use conclave_proto::peer::{ForwardedCaller, NodeStatusRequest, RemoveSenderRequest};
use conclave_proto::record::Member;
use conclave_proto::v1::{RemoveNodeRequest, SealedCause};
use conclave_transport::{CallError, call};
use futures::future::join_all;
use tonic::Code;
use tracing::info;

use crate::admin::outcome::Phase;
use crate::admin::procedure::AdminProcedure;
use crate::hosted::status_texts::REMOVED;
use crate::peer::client::STATUS_TIMEOUT;
use crate::peer::dialer::RequiredProof;
use crate::status::fetch_member_status;

/// Covers the time limits of all steps of a removal. Pings detect a dead coordinator much earlier.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the node looks for its removal after the coordinator's answer was lost.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The longest `host:port` of a client.
const ADDRESS_BYTES_MAX: usize = 128;

/// Has another voter remove this node, and wipes the keys. The command's first audit entry is at
/// the log index `began_index`.
pub(super) async fn leave(
    procedure: &AdminProcedure<'_>,
    &RemoveNodeRequest { force, accept_audit_loss, .. }: &RemoveNodeRequest,
    began_index: u64,
) -> Result<(), RequestError> {
    let AdminProcedure { node, hosted, caller, .. } = *procedure;
    let mut reasons = Vec::new();
    for coordinator in find_coordinators(procedure).await? {
        let request = RemoveSenderRequest {
            caller: Some(encode_caller(caller)),
            began_index,
            sent_ms: hosted.best_time_ms(),
            force,
            accept_audit_loss,
        };
        match forward(procedure, &coordinator, request).await {
            Ok(()) => {
                info!(by = coordinator.name, "this node was removed, and wipes its keys");
                // Replication to a removed node stops, so it may never get the entry of its removal.
                hosted.wipe();
                hosted.set_obstacle(SealedCause::Removed, REMOVED);
                procedure.reach(Phase::Ended);
                return Ok(());
            }
            Err(error) if error.kind == ErrorKind::Unavailable => {
                reasons.push(format!("{}: {error}", coordinator.name));
            }
            Err(error) => return Err(error),
        }
    }
    if reasons.is_empty() {
        reasons.push("none is open".to_owned());
    }
    Err(unavailable(format!(
        "{} cannot carry out its own removal, and no other member has done it ({}); retry, or send the command to another node",
        node.name,
        reasons.join("; ")
    )))
}

/// The other open voters. A drained one comes last, because it may be about to stop.
async fn find_coordinators(procedure: &AdminProcedure<'_>) -> Result<Vec<Member>, RequestError> {
    let AdminProcedure { node, hosted, .. } = *procedure;
    let roster = procedure.roster()?;
    let others = roster.voters().iter().filter(|member| member.raft_id != hosted.raft_id().0);
    let probes = others.map(async |member| {
        let (status, is_proven) = fetch_member_status(node, hosted, member).await?;
        is_proven.then(|| (status, member.clone()))
    });
    let mut open: Vec<_> = join_all(probes).await.into_iter().flatten().collect();
    open.sort_by_key(|(status, _)| (!status.has_quorum, status.drained));
    Ok(open.into_iter().map(|(_, member)| member).collect())
}

/// Runs the removal at `coordinator`. After *unavailable*, another voter may try.
async fn forward(
    procedure: &AdminProcedure<'_>,
    coordinator: &Member,
    request: RemoveSenderRequest,
) -> Result<(), RequestError> {
    let mut client = procedure.client(coordinator, RequiredProof::Open)?;
    let error = match call(REMOVAL_TIMEOUT, client.remove_sender(request)).await {
        Ok(response) => {
            let Some(failure) = response.failure else { return Ok(()) };
            let error = decode_failure(failure);
            // The coordinator has audited the result.
            if error.kind != ErrorKind::Unavailable {
                procedure.reach(Phase::Ended);
            }
            return Err(error);
        }
        Err(error) => error,
    };
    match error {
        CallError { code: Code::Unimplemented, .. } => {
            Err(unavailable("its version takes the command only from a client"))
        }
        // An earlier attempt may have removed this node meanwhile.
        CallError { is_from_peer: true, message, .. } => {
            match is_removed(procedure, coordinator).await {
                true => Ok(()),
                false => Err(unavailable(message)),
            }
        }
        // The removal itself closes the connections between this node and the members.
        CallError { message, .. } => {
            let deadline = Instant::now() + CONFIRM_TIMEOUT;
            while Instant::now() < deadline {
                if is_removed(procedure, coordinator).await {
                    return Ok(());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let name = &coordinator.name;
            Err(outcome_unknown(format!("{name} has not confirmed the removal: {message}")))
        }
    }
}

/// Whether this node or `coordinator` has applied the removal. A member denies a status call only
/// to a former member.
async fn is_removed(procedure: &AdminProcedure<'_>, coordinator: &Member) -> bool {
    let hosted = procedure.hosted;
    if matches!(hosted.is_member(), Ok(false)) {
        return true;
    }
    let required = RequiredProof::Domain(hosted.known_id());
    let Ok(mut client) = procedure.client(coordinator, required) else { return false };
    let request = NodeStatusRequest { requester: hosted.raft_id().0, is_survey: false };
    let status = call(STATUS_TIMEOUT, client.node_status(request)).await;
    status.is_err_and(|error| error.is_from_peer && error.code == Code::PermissionDenied)
}

fn encode_caller(caller: &Caller) -> ForwardedCaller {
    let certificate = caller.certificate.as_ref().map(|it| it.certificate().to_vec());
    ForwardedCaller {
        certificate: certificate.unwrap_or_default(),
        source_address: caller.source_address.clone(),
        proxy_address: caller.proxy_address.map(|it| it.to_string()).unwrap_or_default(),
        user_agent: caller.user_agent.as_deref().map(str::to_owned),
        request_id: caller.request_id.as_str().to_owned(),
        is_retry: caller.retry_of.is_some(),
    }
}

/// The client of a forwarded command, who must have a client's certificate of `cluster`. The
/// decisions check its role, and whether the certificate is revoked.
pub(crate) fn decode_caller(
    forwarded: ForwardedCaller,
    cluster: &str,
) -> Result<Caller, RequestError> {
    let ForwardedCaller { certificate, source_address, proxy_address, .. } = forwarded;
    let identity = Identity::from_der(&certificate.as_slice().into())
        .ok()
        .filter(|it| it.kind() == IdentityKind::Client && it.cluster().as_ref() == cluster)
        .ok_or_else(|| invalid("the forwarded caller is no client of this cluster"))?;
    let bad_address = || invalid("the forwarded caller has an invalid address");
    if source_address.len() > ADDRESS_BYTES_MAX {
        return Err(bad_address());
    }
    let proxy_address = match proxy_address.as_str() {
        "" => None,
        address => Some(address.parse().map_err(|_| bad_address())?),
    };
    let request_id = RequestId::parse(&forwarded.request_id)?;
    Ok(Caller {
        principal: identity.name().to_owned(),
        certificate_serial: identity.serial().to_owned(),
        certificate: Some(Arc::new(identity)),
        access_key_id: None,
        session: None,
        source_address,
        proxy_address,
        user_agent: forwarded.user_agent.map(Into::into),
        reason: None,
        retry_of: forwarded.is_retry.then(|| request_id.clone()),
        request_id,
    })
}

/// The coordinator's error, for the leaving node.
pub(crate) fn encode_failure(RequestError { kind, message, .. }: RequestError) -> Failure {
    match kind {
        ErrorKind::InvalidArgument
        | ErrorKind::NotFound
        | ErrorKind::AlreadyExists
        | ErrorKind::FailedPrecondition => Failure::Refused(message),
        ErrorKind::Unauthenticated | ErrorKind::PermissionDenied => Failure::Denied(message),
        ErrorKind::ResourceExhausted | ErrorKind::Aborted | ErrorKind::Unavailable => {
            Failure::Unavailable(message)
        }
        ErrorKind::OutcomeUnknown | ErrorKind::Internal => Failure::OutcomeUnknown(message),
    }
}

fn decode_failure(failure: Failure) -> RequestError {
    match failure {
        Failure::Refused(message) => precondition(message),
        Failure::Denied(message) => {
            let name = Exception::AccessDenied.name();
            RequestError::named(ErrorKind::PermissionDenied, name, message)
        }
        Failure::Unavailable(message) => unavailable(message),
        Failure::OutcomeUnknown(message) => unfinished(unavailable(message)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use conclave_pki::{CertificateAuthority, IssuedCertificate, create_ca};
    use tokio_rustls::rustls::pki_types::CertificateDer;
    use tokio_rustls::rustls::pki_types::pem::PemObject;

    use super::*;

    fn forwarded(issued: &IssuedCertificate) -> ForwardedCaller {
        let der = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).unwrap();
        ForwardedCaller {
            certificate: der.to_vec(),
            source_address: "192.0.2.1:4000".to_owned(),
            proxy_address: "192.0.2.2:5000".to_owned(),
            user_agent: Some("script".to_owned()),
            request_id: "remove-n1".to_owned(),
            is_retry: true,
        }
    }

    #[test]
    fn only_a_client_of_this_cluster_is_forwarded() {
        let now = SystemTime::now();
        let ca = create_ca(&"example".parse().unwrap(), 10, now).unwrap();
        let ca = CertificateAuthority::from_issued(&ca).unwrap();
        let client = forwarded(&ca.issue_client(&"alice".parse().unwrap(), 1, now).unwrap());
        let caller = decode_caller(client.clone(), "example").unwrap();
        assert_eq!(caller.principal, "alice");
        assert_eq!(encode_caller(&caller), client);

        assert!(decode_caller(client.clone(), "other").is_err());
        let node = ca.issue_node(&"n1".parse().unwrap(), None, &["n1".to_owned()], 1, now);
        for malformed in [
            forwarded(&node.unwrap()),
            ForwardedCaller { certificate: Vec::new(), ..client.clone() },
            ForwardedCaller { source_address: "1".repeat(129), ..client.clone() },
            ForwardedCaller { proxy_address: "proxy".to_owned(), ..client.clone() },
            ForwardedCaller { request_id: String::new(), ..client },
        ] {
            assert!(decode_caller(malformed, "example").is_err());
        }
    }
}
