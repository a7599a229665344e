//! The routes of the peer listener, and their access control.
//!
//! A node is *open* while it holds the domain's root key, and proves this at the start of each
//! connection (see `peer::credentials`). Only open nodes take part in Raft, so every method
//! requires the caller's proof of being open. The exceptions are the methods for unsealing and for
//! becoming a member, whose callers or targets have no root key yet.
//!
//! The caller's certificate must also name an allowed region, and must not be revoked. A certificate
//! of the issuing CA without a record here gives nothing by itself: the caller may be an attacker with the
//! CA's key, or a member whose renewal this node has missed. Only the member has a proof.
//! A revoked caller is refused, but learns of recoveries and of its replacement: see `revoked_node`.

use std::io;
use std::sync::{Arc, Weak};

use axum::Router;
use axum::extract::Request as HttpRequest;
use axum::middleware::{Next, from_fn};
use conclave_api::error::{ErrorKind, RequestError, unavailable};
use conclave_kms::certificates::CertificateStatus;
use conclave_pki::Identity;
use conclave_proto::peer::members_server::MembersServer;
use conclave_replica::PeerCaller;
use conclave_transport::{App, Connection, RemoteAddress};
use http::request::Parts;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::TlsStream;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::Status;
use tonic::service::Routes;

use crate::certificates::check::{local_status, note_expired, require_good};
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::peer::credentials::{Credentials, PeerProof};
use crate::rpc::members::MembersApi;
use crate::rpc::standby::revoked_node::{RecoveryNotices, RevokedCaller};

/// The methods without a proof of being open. `Initialize` and `Admit` require a start code, `Join`
/// requires the approvals of k operators, and `ReleaseShare` requires a signature by the caller's
/// share. The other methods return public facts.
const WITHOUT_PROOF: [&str; 8] = [
    "/conclave.peer.v1.Members/GetNodeInfo",
    "/conclave.peer.v1.Members/Describe",
    "/conclave.peer.v1.Members/Initialize",
    "/conclave.peer.v1.Members/Admit",
    "/conclave.peer.v1.Members/Join",
    "/conclave.peer.v1.Members/ShareChallenge",
    "/conclave.peer.v1.Members/ReleaseShare",
    "/conclave.peer.v1.Members/NodeStatus",
];
/// The requests that also require membership. A removed node may still have a valid root key.
const FOR_MEMBERS: [&str; 6] = [
    "/conclave.peer.v1.Members/ExamineStoreObject",
    "/conclave.peer.v1.Members/RemoveSender",
    "/conclave.peer.v1.Replication/Propose",
    "/conclave.peer.v1.Replication/ReadIndex",
    "/conclave.peer.v1.Replication/AddLearner",
    "/conclave.peer.v1.Replication/ChangeMembers",
];
/// The methods that a node of any region may call. `Join` checks the region itself, and audits the
/// refusal. The last three methods need the proof, and only bring log entries: after an absence,
/// this node learns from these entries that the leader's region has been allowed.
const FROM_ANY_REGION: [&str; 6] = [
    "/conclave.peer.v1.Members/GetNodeInfo",
    "/conclave.peer.v1.Members/NodeStatus",
    "/conclave.peer.v1.Members/Join",
    "/conclave.peer.v1.Replication/AppendEntries",
    "/conclave.peer.v1.Replication/AppendStream",
    "/conclave.peer.v1.Replication/InstallSnapshot",
];

/// The methods that give something only for a signature by the caller's share. A node that was away
/// needs no record of the caller's certificate to help the caller open.
const WITH_SHARE: [&str; 2] =
    ["/conclave.peer.v1.Members/ShareChallenge", "/conclave.peer.v1.Members/ReleaseShare"];
const GET_NODE_INFO: &str = "/conclave.peer.v1.Members/GetNodeInfo";
const NODE_STATUS: &str = "/conclave.peer.v1.Members/NodeStatus";
const LISTENER: &str = "peer";

/// The largest request is a share with its signed dealing.
const MEMBERS_REQUEST_BYTES_MAX: usize = 128 << 10;

/// The application behind the peer listener.
pub(crate) struct PeerApp(pub(crate) Arc<Node>);

impl App for PeerApp {
    type Proof = PeerProof;

    fn router(&self) -> Router {
        self.0.peer_router()
    }

    async fn exchange_proofs(
        &self,
        stream: &mut TlsStream<TcpStream>,
        peer: &Identity,
    ) -> io::Result<Option<(PeerProof, WaitForCancellationFutureOwned)>> {
        let exchanged = self.0.credentials.exchange_proofs(stream, peer.name()).await?;
        if self.accepts(&exchanged.0) {
            self.0.certificate_log.note_use(&Arc::new(peer.clone()));
        }
        Ok(Some(exchanged))
    }

    fn is_refused(&self, peer: &Identity) -> bool {
        self.0.credentials.statuses.is_revoked(peer)
    }

    fn on_expired_certificate(&self, peer: Identity, remote: RemoteAddress) {
        note_expired(&self.0, peer, LISTENER, remote);
    }

    fn accepts(&self, proof: &PeerProof) -> bool {
        self.0.credentials.accepts(proof)
    }
}

/// Builds the routes. The replication service exists only while the node hosts a domain.
pub(crate) fn peer_router(node: &Arc<Node>, hosted: Option<&Arc<HostedDomain>>) -> Router {
    let members = MembersServer::new(MembersApi::new(node));
    let mut routes = Routes::new(members.max_decoding_message_size(MEMBERS_REQUEST_BYTES_MAX));
    if let Some(hosted) = hosted {
        routes = routes.add_service(hosted.replica.services());
    }
    let (credentials, hosted) = (Arc::clone(&node.credentials), hosted.map(Arc::downgrade));
    let node = Arc::downgrade(node);
    let notices = Arc::new(RecoveryNotices::new());
    let check = move |mut request: HttpRequest, next: Next| {
        let checked = check_proof(&mut request, &credentials, hosted.as_ref());
        let node = node.upgrade();
        let notices = Arc::clone(&notices);
        async move {
            let (_permit, (mut head, body)) = match checked {
                Ok(permit) => (permit, request.into_parts()),
                Err(status) => return status.into_http(),
            };
            let asked = node.clone().filter(|_| head.uri.path() == GET_NODE_INFO);
            if let Err(error) = check_certificate(node.clone(), &head).await {
                if node.is_some_and(|node| may_be_replaced(&node, &head, &error)) {
                    head.extensions.insert(RevokedCaller(error.message));
                } else if let Some(notice) = asked.and_then(|node| notices.take(&node, &head)) {
                    head.extensions.insert(notice);
                } else {
                    return Status::from(error).into_http();
                }
            }
            next.run(HttpRequest::from_parts(head, body)).await
        }
    };
    routes.into_axum_router().layer(from_fn(check))
}

/// Checks the status of the caller's certificate, after [`check_proof`].
///
/// A node wipes its keys when most members deny its status call. So only a node that is no member
/// gets *permission denied*.
async fn check_certificate(node: Option<Arc<Node>>, head: &Parts) -> Result<(), RequestError> {
    let (Some(node), Some(connection)) = (node, head.extensions.get::<Connection>()) else {
        return Err(unavailable("this node is stopping"));
    };
    // Before a node has records, the start code protects the methods that the node serves.
    let Some(hosted) = node.hosted().filter(|hosted| hosted.is_initialized()) else {
        return Ok(());
    };
    let (path, proof) = (head.uri.path(), head.extensions.get::<Arc<PeerProof>>());
    let has_proof = || {
        !WITHOUT_PROOF.contains(&path)
            || WITH_SHARE.contains(&path)
            || proof.is_some_and(|proof| is_or_was_open(&hosted, proof, path))
    };
    let checked = match local_status(&node, &connection.identity)? {
        CertificateStatus::Good => return Ok(()),
        CertificateStatus::Unrecorded if has_proof() => return Ok(()),
        _ => require_good(&node, connection, LISTENER).await,
    };
    checked.map_err(|error| match error.kind {
        ErrorKind::PermissionDenied
            if !matches!(hosted.is_member_or_admitted(connection.identity.name()), Ok(false)) =>
        {
            RequestError::new(ErrorKind::Unauthenticated, error.message)
        }
        _ => error,
    })
}

/// Whether `refusal` is for a status call with a revoked certificate, under the name of a member.
fn may_be_replaced(node: &Node, head: &Parts, refusal: &RequestError) -> bool {
    let caller = head.extensions.get::<Connection>();
    head.uri.path() == NODE_STATUS
        && refusal.kind == ErrorKind::Unauthenticated
        && caller.is_some_and(|it| node.credentials.statuses.is_revoked(&it.identity))
}

/// Whether the caller has a root key. A sealed node can check only the signature by the domain's
/// identity key, which the root key decrypts. After a recovery, the nodes of the old group must learn
/// from `GetNodeInfo` that they are left behind, so there an older identity key counts too.
fn is_or_was_open(hosted: &HostedDomain, proof: &PeerProof, path: &str) -> bool {
    let Ok(operator) = hosted.operator_key() else { return hosted.credentials.accepts(proof) };
    let newest = operator.map(|operator| operator.identity.domain());
    let domain = newest.filter(|_| path != GET_NODE_INFO).unwrap_or(hosted.domain_id());
    hosted.credentials.accepts(proof) || proof.proves_domain(domain)
}

/// Returns a permit for a call without a proof. Hold the permit until the call ends.
fn check_proof(
    request: &mut HttpRequest,
    credentials: &Arc<Credentials>,
    hosted: Option<&Weak<HostedDomain>>,
) -> Result<Option<OwnedSemaphorePermit>, Status> {
    let path = request.uri().path();
    let proof = request.extensions().get::<Arc<PeerProof>>().cloned();
    let connection = request.extensions().get::<Connection>().cloned();
    let connection = connection.ok_or_else(|| Status::unauthenticated("no node certificate"))?;
    if !FROM_ANY_REGION.contains(&path) {
        let checked = credentials.regions.check_peer(&connection.identity);
        checked.map_err(|error| Status::permission_denied(error.to_string()))?;
    }
    if WITHOUT_PROOF.contains(&path) {
        let permit =
            proof.and_then(|it| Arc::clone(&it.calls_without_proof).try_acquire_owned().ok());
        return permit
            .map(Some)
            .ok_or_else(|| Status::resource_exhausted("too many calls at once"));
    }
    let needs_membership = FOR_MEMBERS.contains(&path);
    let name = connection.identity.name().to_owned();
    let (credentials, hosted) = (Arc::clone(credentials), hosted.cloned().unwrap_or_default());
    let check = move |as_member: bool| {
        let proof = proof.as_deref();
        if as_member {
            let hosted = hosted.upgrade();
            let hosted = hosted.ok_or_else(|| Status::permission_denied("no domain is here"))?;
            return Ok(hosted.check_member(connection.identity.name(), proof)?);
        }
        match proof {
            Some(proof) if credentials.accepts(proof) => Ok(()),
            _ if credentials.roots().is_empty() => {
                Err(Status::permission_denied("this node is sealed"))
            }
            _ => Err(Status::permission_denied(
                "only a node that has proved to be open may call this",
            )),
        }
    };
    check(needs_membership)?;
    // Handlers repeat the check: a stream may outlive the root key of its proof, and the sender of
    // a waiting request may be removed.
    let caller = PeerCaller::new(name, move || check(needs_membership));
    request.extensions_mut().insert(caller);
    Ok(None)
}
