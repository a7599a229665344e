//! The routes of the peer listener, and their access control.
//!
//! A node is *open* while it holds the domain's root key, and proves this at the start of each
//! connection (see `peer::credentials`). Only open nodes take part in Raft, so every method
//! requires the caller's proof of being open. The exceptions are the methods for unsealing and for
//! becoming a member, whose callers or targets have no root key yet.
//!
//! The caller's certificate must also name an allowed region.

use std::io;
use std::sync::{Arc, Weak};

use axum::Router;
use axum::extract::Request as HttpRequest;
use axum::middleware::{Next, from_fn};
use conclave_pki::Identity;
use conclave_proto::peer::members_server::MembersServer;
use conclave_replica::PeerCaller;
use conclave_transport::{App, Connection};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::TlsStream;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::Status;
use tonic::service::Routes;

use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::peer::credentials::{Credentials, PeerProof};
use crate::rpc::members::MembersApi;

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
/// Requests to the leader, which also require membership. A removed node may still have a valid
/// root key.
const FOR_MEMBERS: [&str; 4] = [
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
        self.0.credentials.exchange_proofs(stream, peer.name()).await.map(Some)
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
    let check = move |mut request: HttpRequest, next: Next| {
        let checked = check_proof(&mut request, &credentials, hosted.as_ref());
        async move {
            match checked {
                Ok(_permit) => next.run(request).await,
                Err(status) => status.into_http(),
            }
        }
    };
    routes.into_axum_router().layer(from_fn(check))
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
