//! The `Members` service: calls between nodes for init, admission, shares and status.
//!
//! The certificate identifies each caller as a node of this cluster, and removed nodes are refused.
//! Calls about a domain name the cluster, the domain and the target's Raft id, and fail at any
//! other node. `peer_listener` decides which methods also need a proof that the caller holds the
//! root key.
//!
//! - `get_node_info` and `describe` let a member authenticate this process by its *start key*,
//!   which exists only in memory. The *enrolment key* is the node's long-term key.
//! - `initialize` and `admit` give the root key to a new node. With `join`, a new node asks for its
//!   own admission.
//! - `store_share` brings a new root key, and this node stores its Shamir share of the key. A
//!   *dealing* is one such sharing, and the *plan* is its signed description.
//! - `share_challenge` and `release_share` give this node's share to a member that lacks the root
//!   key.
//! - `remove_sender` runs an operator's command to remove the calling member.

use std::sync::{Arc, Weak};

use conclave_api::error::{RequestError, internal, invalid, precondition, unavailable};
use conclave_api::grpc::metadata::connection_of;
use conclave_crypto::SystemEntropy;
use conclave_kms::AdminAction;
use conclave_proto::peer::members_server::Members;
use conclave_proto::peer::{
    AdmitRequest, AdmitResponse, CheckArchiveRequest, CheckArchiveResponse, DescribeRequest,
    DescribeResponse, DrainRequest, DrainResponse, ExamineStoreObjectRequest,
    ExamineStoreObjectResponse, FetchIssuerKeysRequest, FetchIssuerKeysResponse,
    GetNodeInfoRequest, GetNodeInfoResponse, InitializeRequest, InitializeResponse, JoinRequest,
    JoinResponse, NodeDescription, NodeStatusRequest, NodeStatusResponse, ReleaseShareRequest,
    ReleaseShareResponse, RemoveSenderRequest, RemoveSenderResponse, ShareChallengeRequest,
    ShareChallengeResponse, StoreShareRequest, StoreShareResponse, TransferLeadershipRequest,
    TransferLeadershipResponse,
};
use conclave_proto::v1::RemoveNodeRequest;
use conclave_replica::{DomainIdentity, PeerCaller};
use conclave_seal::delivery::decrypt_store_request;
use conclave_seal::start_code::{Method, decrypt_request};
use prost::Message;
use tonic::{Request, Response, Status};

use crate::admin::drain_command::apply_drain_request;
use crate::audit::archiver::check_for_leader;
use crate::execute::store_questions::examine_for_peer;
use crate::hosted::HostedDomain;
use crate::issuers::logins::fetch_for_follower;
use crate::membership::add::add_node_with_token;
use crate::membership::enter::{enter_as_initial_member, enter_as_learner};
use crate::membership::leave::{decode_caller, encode_failure};
use crate::membership::remove::finish_removal;
use crate::node::Node;
use crate::peer::credentials::PeerProof;
use crate::rpc::procedure_call::{Gate, ProcedureCall, Quorum};
use crate::rpc::standby::revoked_node::{RecoveryNotice, RevokedCaller};
use crate::status::local_status;
use crate::unseal::exchange::{issue_challenge, release_own_share};
use crate::unseal::own_share::{find_seal_problem, store_own_share};

/// The age at which a forwarded command is refused, so that one that was held back in the network
/// cannot take effect long after its client has given up.
const FORWARDED_AGE_MS_MAX: u64 = 15_000;

/// The handler of the service. The reference is weak, because the node owns the routes.
pub(crate) struct MembersApi(Weak<Node>);

impl MembersApi {
    pub(crate) fn new(node: &Arc<Node>) -> Self {
        Self(Arc::downgrade(node))
    }

    fn node(&self) -> Result<Arc<Node>, RequestError> {
        self.0.upgrade().ok_or_else(|| unavailable("stopping"))
    }

    /// Checks that the call is addressed to this node and comes from an allowed caller. Returns the
    /// node, the domain and the caller's name.
    fn check_target_and_caller<T>(
        &self,
        request: &Request<T>,
    ) -> Result<(Arc<Node>, Arc<HostedDomain>, String), Status> {
        self.check_call(request, false)
    }

    /// With `has_escrowed_share`, the caller may have the name of a removed node. This node may have
    /// missed that the name was given to a new member, which proves itself with its share.
    fn check_call<T>(
        &self,
        request: &Request<T>,
        has_escrowed_share: bool,
    ) -> Result<(Arc<Node>, Arc<HostedDomain>, String), Status> {
        let node = self.node()?;
        let hosted = node.require_hosted()?;
        DomainIdentity::new(node.cluster.as_ref(), hosted.domain_id().0)
            .check(hosted.raft_id().0, request.metadata())?;
        // Check the proof again, because the message may arrive long after the headers.
        request.extensions().get::<PeerCaller>().map_or(Ok(()), PeerCaller::check)?;
        let caller = connection_of(request)?.identity.name().to_owned();
        // Refuse only removed nodes: after an absence, this node may not know the newest members.
        if !has_escrowed_share
            && hosted.has_removed(&caller).map_err(RequestError::from)?
            && !hosted.is_member_or_admitted(&caller).map_err(RequestError::from)?
        {
            return Err(Status::permission_denied(format!("{caller} is no member of this domain")));
        }
        Ok((node, hosted, caller))
    }
}

#[tonic::async_trait]
impl Members for MembersApi {
    async fn get_node_info(
        &self,
        mut request: Request<GetNodeInfoRequest>,
    ) -> Result<Response<GetNodeInfoResponse>, Status> {
        if let Some(RecoveryNotice(response)) = request.extensions_mut().remove() {
            return Ok(Response::new(response));
        }
        let node = self.node()?;
        let roster = node.hosted().map(|hosted| hosted.roster()).transpose();
        let roster = roster.map_err(RequestError::from)?.unwrap_or_default();
        let start_keys = node.start_keys();
        Ok(Response::new(GetNodeInfoResponse {
            start_key: start_keys.key.public().as_bytes().to_vec(),
            enrolment_key: node.enrolment.public().as_bytes().to_vec(),
            encrypted_salt: start_keys.encrypted_salt.clone(),
            recovery: roster.recovery().to_vec(),
        }))
    }

    async fn describe(
        &self,
        request: Request<DescribeRequest>,
    ) -> Result<Response<DescribeResponse>, Status> {
        let node = self.node()?;
        let decrypted =
            decrypt_request(Method::Describe, &request.get_ref().encrypted, &node.start_keys().key);
        // A request with content was meant for another method, whose caller must not get this
        // response.
        let (_, reply_key) = decrypted
            .ok()
            .filter(|(content, _)| content.is_empty())
            .ok_or_else(|| invalid("the request was encrypted to another process, or changed"))?;
        let hosted = node.hosted();
        let seal_problem = if hosted.is_none() { find_seal_problem(&node).await } else { None };
        let description = NodeDescription {
            name: node.name.clone(),
            cluster: node.cluster.to_string(),
            api: node.config.api.advertise.clone(),
            peer: node.config.peer.advertise.clone(),
            region: node.region.clone(),
            zone: node.config.zone.clone(),
            enrolment_key: node.enrolment.public().as_bytes().to_vec(),
            domain_id: hosted.as_ref().map(|h| h.domain_id().0.to_vec()).unwrap_or_default(),
            raft_id: hosted.as_ref().map(|h| h.raft_id().0).unwrap_or_default(),
            initialized: hosted.is_some_and(|h| h.is_initialized()),
            feature_level: conclave_store::FEATURE_LEVEL,
            seal: node.config.seal.id.kind().as_str().to_owned(),
            seal_problem: seal_problem.unwrap_or_default(),
            admission_key: node.admission_key.public().as_bytes().to_vec(),
        };
        let encrypted = reply_key.encrypt(&description.encode_to_vec(), &mut SystemEntropy);
        Ok(Response::new(DescribeResponse { encrypted }))
    }

    async fn initialize(
        &self,
        request: Request<InitializeRequest>,
    ) -> Result<Response<InitializeResponse>, Status> {
        let node = self.node()?;
        let request = request.into_inner();
        // Use a task, so a disconnect of the caller leaves no half-created directory.
        task_result(
            tokio::spawn(async move { enter_as_initial_member(&node, &request).await }).await,
        )
        .inspect_err(log_refused_entry)?;
        Ok(Response::new(InitializeResponse {}))
    }

    async fn admit(
        &self,
        request: Request<AdmitRequest>,
    ) -> Result<Response<AdmitResponse>, Status> {
        let node = self.node()?;
        let caller = connection_of(&request)?.identity.name().to_owned();
        let request = request.into_inner();
        task_result(
            tokio::spawn(async move { enter_as_learner(&node, &caller, &request).await }).await,
        )
        .inspect_err(log_refused_entry)?;
        Ok(Response::new(AdmitResponse {}))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let (node, caller) = (self.node()?, connection_of(&request)?.identity.name().to_owned());
        let hosted = node.require_hosted()?;
        let request = request.into_inner();
        let joined = async move { add_node_with_token(&node, &hosted, &caller, request).await };
        task_result(tokio::spawn(joined).await)?;
        Ok(Response::new(JoinResponse {}))
    }

    async fn store_share(
        &self,
        request: Request<StoreShareRequest>,
    ) -> Result<Response<StoreShareResponse>, Status> {
        let (node, hosted, _) = self.check_target_and_caller(&request)?;
        let start_keys = node.start_keys();
        let open = |own_key| {
            decrypt_store_request(request.get_ref(), own_key, hosted.domain_id(), hosted.raft_id())
        };
        // A share is normally encrypted to the enrolment key. For the removal of a stolen node, the
        // share is encrypted to the start key instead, so the key that decrypts tells the two cases
        // apart.
        let (after_theft, opened) = match open(&node.enrolment) {
            Err(_) => (true, open(&start_keys.key)),
            opened => (false, opened),
        };
        let (share, plan) = opened.map_err(|error| precondition(error.to_string()))?;
        let dealing = plan.dealing.clone();
        if plan.check(hosted.domain_id(), hosted.known_id()).is_err() {
            return Err(Status::permission_denied(
                "an open node of this domain must sign a new share epoch",
            ));
        }
        let (connection, domain) = (connection_of(&request)?, hosted.clone());
        let proof = request.extensions().get::<Arc<PeerProof>>().cloned();
        let dealer = move || domain.check_member(connection.identity.name(), proof.as_deref());
        // Use a task, because a slow HSM may need half a minute and outlast the caller. The
        // reconciler then acknowledges the share.
        let here = Arc::clone(&hosted);
        let store =
            async move { store_own_share(&node, &hosted, share, plan, after_theft, &dealer).await };
        let stored = tokio::spawn(store);
        let seal = stored.await.map_err(|_| unavailable("the node is stopping"))??;
        let signature = here
            .seal()
            .own_share(dealing.number)
            .and_then(|own| dealing.sign_acknowledgement(here.domain_id(), own, seal))
            .ok_or_else(|| unavailable("the root key has just changed"))?;
        Ok(Response::new(StoreShareResponse { seal: seal.as_str().to_owned(), signature }))
    }

    async fn share_challenge(
        &self,
        request: Request<ShareChallengeRequest>,
    ) -> Result<Response<ShareChallengeResponse>, Status> {
        let (_, hosted, caller) =
            self.check_call(&request, request.get_ref().has_escrowed_share)?;
        Ok(Response::new(issue_challenge(&hosted, &caller, request.get_ref())?))
    }

    async fn release_share(
        &self,
        request: Request<ReleaseShareRequest>,
    ) -> Result<Response<ReleaseShareResponse>, Status> {
        let has_escrowed_share = request.get_ref().escrowed_share.is_some();
        let (node, hosted, caller) = self.check_call(&request, has_escrowed_share)?;
        Ok(Response::new(release_own_share(&node, &hosted, &caller, request.get_ref()).await?))
    }

    async fn node_status(
        &self,
        request: Request<NodeStatusRequest>,
    ) -> Result<Response<NodeStatusResponse>, Status> {
        let revoked = request.extensions().get::<RevokedCaller>();
        let refusal = || revoked.map(|it| Status::unauthenticated(it.0.clone()));
        let checked = self.check_target_and_caller(&request);
        let (node, hosted, caller) = checked.map_err(|error| refusal().unwrap_or(error))?;
        let requester = request.get_ref().requester;
        let roster = hosted.roster().map_err(RequestError::from)?;
        if roster.voter_named(&caller).is_some_and(|member| member.raft_id > requester) {
            return Err(Status::permission_denied(format!(
                "another machine took the place of {caller}"
            )));
        }
        if let Some(refusal) = refusal() {
            return Err(refusal);
        }
        if request.get_ref().is_survey {
            // Otherwise the attacker with a TLS key could keep operators from resuming.
            let proof = request.extensions().get::<Arc<PeerProof>>();
            if !proof.is_some_and(|proof| node.credentials.accepts(proof)) {
                return Err(Status::unauthenticated("a survey needs the proof of a root key"));
            }
            hosted.replica.answer_survey();
        }
        Ok(Response::new(local_status(&node, &hosted)))
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Result<Response<TransferLeadershipResponse>, Status> {
        let (_, hosted, _) = self.check_target_and_caller(&request)?;
        hosted
            .replica
            .transfer_leader(request.get_ref().to)
            .await
            .map_err(|error| unavailable(error.to_string()))?;
        Ok(Response::new(TransferLeadershipResponse {}))
    }

    async fn remove_sender(
        &self,
        request: Request<RemoveSenderRequest>,
    ) -> Result<Response<RemoveSenderResponse>, Status> {
        let (node, hosted, name) = self.check_target_and_caller(&request)?;
        let RemoveSenderRequest { caller, began_index, sent_ms, force, accept_audit_loss } =
            request.into_inner();
        if hosted.best_time_ms().saturating_sub(sent_ms) > FORWARDED_AGE_MS_MAX {
            return Err(unavailable("the forwarded command has arrived too late").into());
        }
        let caller = decode_caller(caller.unwrap_or_default(), node.cluster.as_ref())?;
        // The sender may be the only member that is not drained.
        let call = ProcedureCall::accept(&node, caller, Quorum::Required, Gate::Bypass)?;
        let removal = RemoveNodeRequest { name, force, accept_audit_loss, compromised: false };
        let removed = call.run_to_completion(AdminAction::RemoveNode, move |procedure| {
            Box::pin(async move {
                procedure.take_over_from(&removal.name);
                finish_removal(procedure, &removal, began_index).await
            })
        });
        let failure = removed.await.err().map(encode_failure);
        Ok(Response::new(RemoveSenderResponse { failure }))
    }

    async fn drain(
        &self,
        request: Request<DrainRequest>,
    ) -> Result<Response<DrainResponse>, Status> {
        let (node, hosted, _) = self.check_target_and_caller(&request)?;
        apply_drain_request(&node, &hosted, request.into_inner()).await?;
        Ok(Response::new(DrainResponse {}))
    }

    async fn check_archive(
        &self,
        request: Request<CheckArchiveRequest>,
    ) -> Result<Response<CheckArchiveResponse>, Status> {
        let (node, hosted, _) = self.check_target_and_caller(&request)?;
        Ok(Response::new(check_for_leader(&node, &hosted, request.get_ref()).await?))
    }

    async fn examine_store_object(
        &self,
        request: Request<ExamineStoreObjectRequest>,
    ) -> Result<Response<ExamineStoreObjectResponse>, Status> {
        let (_, hosted, _) = self.check_target_and_caller(&request)?;
        Ok(Response::new(examine_for_peer(&hosted, request.get_ref()).await?))
    }

    async fn fetch_issuer_keys(
        &self,
        request: Request<FetchIssuerKeysRequest>,
    ) -> Result<Response<FetchIssuerKeysResponse>, Status> {
        let (_, hosted, _) = self.check_target_and_caller(&request)?;
        Ok(Response::new(fetch_for_follower(&hosted, &request.get_ref().issuer).await?))
    }
}

fn task_result<T>(
    result: Result<Result<T, RequestError>, tokio::task::JoinError>,
) -> Result<T, RequestError> {
    result.unwrap_or_else(|_| Err(internal("the procedure ended unexpectedly; see the node's log")))
}

/// Logs why this node refused to enter a domain. The caller hides error texts from a node that is
/// not a member yet, so the operator reads the reason in this node's log.
fn log_refused_entry(error: &RequestError) {
    tracing::warn!(reason = error.message, "refused to enter a domain");
}
