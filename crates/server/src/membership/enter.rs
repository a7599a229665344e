//! The new node's side of init and admission: the node receives a root key and starts its replica.
//!
//! `rpc::members` calls this module when another node sends `Initialize` (for a new domain) or
//! `Admit` (for an existing domain). The sender must know this process's *start code*, which an
//! operator reads on this machine, and must sign with the domain's *identity key*. The node then
//! creates the directory of the domain, and *opens*: the node installs the root key and takes part
//! in Raft. The node's Shamir share of a root key arrives in a later call.
//!
//! A sender may repeat a call, and an attacker may replay an old call. So a repeated admission with
//! the same Raft id *resumes*, and an admission with an older Raft id or root key is refused.
//!
//! The root key of an admission is encrypted to the *admission key*, a key pair in the memory of
//! the joining process. Unlike the start key, it never derives from a join token.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_api::error::{RequestError, invalid, permission_denied, precondition, unavailable};
use conclave_crypto::Key;
use conclave_pki::domain::ProofError;
use conclave_proto::peer::{AdmitRequest, InitializeRequest};
use conclave_seal::start_code::{JoinKind, RootKeyError, decrypt_root_key};
use conclave_seal::{DomainId, EpochNumber, RaftId};

use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::start_error::StartError;

/// Enters a new domain during init. The node is open from the start.
pub(crate) async fn enter_as_initial_member(
    node: &Arc<Node>,
    request: &InitializeRequest,
) -> Result<(), RequestError> {
    let _domain_lock = node.membership.domain_lock.lock().await;
    let domain_id = parse_domain_id(&request.domain_id)?;
    let root =
        receive_root_key(node, &request.root_key, domain_id, request.raft_id, JoinKind::Init)?;
    if let Some(hosted) = node.hosted() {
        let same = hosted.domain_id().0 == domain_id && hosted.raft_id().0 == request.raft_id;
        if same && !hosted.is_initialized() && open_with(&hosted, &root) {
            return Ok(());
        }
        return Err(precondition("this node belongs to another domain"));
    }
    let hosted = node.enter_domain(domain_id, request.raft_id).await.map_err(start_failed)?;
    match open_with(&hosted, &root) {
        true => Ok(()),
        false => Err(unavailable("this node does not open with this root key")),
    }
}

/// Decrypts and verifies a root key for this process. The sender must know the start code and have
/// the identity key of the domain.
fn receive_root_key(
    node: &Node,
    signed: &[u8],
    domain_id: [u8; 16],
    raft_id: u64,
    way: JoinKind,
) -> Result<(EpochNumber, Key), RequestError> {
    if let Some(reason) = &node.unseal_disabled {
        return Err(precondition(reason.as_str()));
    }
    let place = (DomainId(domain_id), RaftId(raft_id), way);
    let start_keys = node.start_keys();
    let own_key = match way {
        JoinKind::Init => &start_keys.key,
        JoinKind::Admission => &node.admission_key,
    };
    let known = node.config.domain.unwrap_or(DomainId(domain_id));
    let root = decrypt_root_key(signed, place, (own_key, &start_keys.code), known);
    root.map_err(|error| match error {
        // Any holder of a node certificate can offer a domain, and this text goes into the log.
        // Omit the offered id, so no operator copies an attacker's id into the configuration.
        RootKeyError::Domain(ProofError::OtherDomain { .. }) if node.config.domain.is_some() => {
            precondition("the offered domain differs from `domain_id` in the configuration")
        }
        _ => permission_denied(
            "the root key is not for this process, or does not come from an open node of the domain",
        ),
    })
}

/// Opens this node. Returns false if the disk has contents and the node has no share to verify the
/// contents.
fn open_with(hosted: &HostedDomain, (epoch, root): &(EpochNumber, Key)) -> bool {
    if !hosted.seal().adopt_root(*epoch, root) {
        return true;
    }
    let is_checked = !hosted.has_foreign_disk(*epoch);
    if is_checked {
        hosted.install_root(*epoch, root.duplicate());
    }
    is_checked
}

/// Enters an existing domain as a learner. The node is open from the start.
pub(crate) async fn enter_as_learner(
    node: &Arc<Node>,
    caller: &str,
    request: &AdmitRequest,
) -> Result<(), RequestError> {
    let _domain_lock = node.membership.domain_lock.lock().await;
    let domain_id = parse_domain_id(&request.domain_id)?;
    let root =
        receive_root_key(node, &request.root_key, domain_id, request.raft_id, JoinKind::Admission)?;
    node.bind_to(domain_id).map_err(|error| precondition(error.to_string()))?;
    let is_resumed = node.hosted().is_some_and(|hosted| hosted.raft_id().0 == request.raft_id);
    let has_old_id =
        !is_resumed && request.raft_id <= node.membership.last_raft_id.load(Ordering::Relaxed);
    let EpochNumber(epoch) = root.0;
    if has_old_id || epoch < node.membership.last_admitted_epoch.fetch_max(epoch, Ordering::Relaxed)
    {
        return Err(unavailable(
            "this node has had a later admission; retry, or restart the node with an empty data directory",
        ));
    }
    if let Some(hosted) = node.hosted() {
        if !hosted.is_member_or_admitted(caller)? {
            return Err(permission_denied(format!("{caller} is no member of this domain")));
        }
        // A new admission replaces an interrupted admission or an ended membership. A Raft id is
        // never reused.
        let is_member = hosted.is_member()? && !hosted.has_removed(&node.name)?;
        // A member opens only with its share. A learner trusts only the root key of this call,
        // because an earlier key may come from an attacker.
        if is_resumed {
            if is_member {
                return Ok(());
            }
            if node.credentials.roots().holds(root.0, &root.1) {
                return Ok(());
            }
            hosted.seal().forget_roots(|_| true);
            node.credentials.wipe_keys();
            if open_with(&hosted, &root) && hosted.holds_root() {
                return Ok(());
            }
        }
        // A node with a share may be a voter already, and not have applied the change yet.
        let may_vote = !is_resumed && !hosted.seal().stored_epochs().is_empty();
        if is_member || may_vote {
            return Err(precondition(
                "this node still holds a membership; stop it, empty its data directory, and add it again",
            ));
        }
        drop(hosted);
        node.abandon_domain().await.map_err(start_failed)?;
        if is_resumed {
            // The log is deleted now. The other nodes remember the vote and the log end of this
            // Raft id, and would take an empty log for a rollback. So the node needs a new id.
            return Err(unavailable(
                "this node has discarded its unfinished admission: add it again",
            ));
        }
    }
    let hosted = node.enter_domain(domain_id, request.raft_id).await.map_err(start_failed)?;
    open_with(&hosted, &root);
    Ok(())
}

fn parse_domain_id(bytes: &[u8]) -> Result<[u8; 16], RequestError> {
    bytes.try_into().map_err(|_| invalid("a domain id has 16 bytes"))
}

fn start_failed(error: StartError) -> RequestError {
    tracing::error!(%error, "cannot enter the domain");
    unavailable(format!("this node cannot enter the domain: {error}"))
}
