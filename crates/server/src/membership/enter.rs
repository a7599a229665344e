//! The new node's side of init and admission: the node receives a root key and starts its replica.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_crypto::Key;
use conclave_pki::domain::NotProven;
use conclave_proto::peer::{AdmitRequest, FoundRequest};
use conclave_seal::start_code::{RootKeyError, Way, decrypt_root_key};
use conclave_seal::{DomainId, EpochNumber, RaftId};

use crate::error::{RequestError, invalid, permission_denied, precondition, unavailable};
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::start_error::StartError;

/// This node becomes a founder, open from the start.
pub(crate) async fn enter_as_initial_member(
    node: &Arc<Node>,
    request: &FoundRequest,
) -> Result<(), RequestError> {
    let _domain_lock = node.domain_lock.lock().await;
    let domain_id = parse_domain_id(&request.domain_id)?;
    let root =
        receive_root_key(node, &request.root_key, domain_id, request.raft_id, Way::Founding)?;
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

/// The root key that the caller sends to this process. Only a caller who knows the start code and has the identity
/// key of the domain can send one.
fn receive_root_key(
    node: &Node,
    signed: &[u8],
    domain_id: [u8; 16],
    raft_id: u64,
    way: Way,
) -> Result<(EpochNumber, Key), RequestError> {
    if let Some(reason) = &node.unseal_disabled {
        return Err(precondition(reason.as_str()));
    }
    let place = (DomainId(domain_id), RaftId(raft_id), way);
    let start_keys = node.start_keys();
    let own_key = match way {
        Way::Founding => &start_keys.key,
        Way::Admission => &node.admission_key,
    };
    let known = node.config.domain.unwrap_or(DomainId(domain_id));
    let root = decrypt_root_key(signed, place, (own_key, &start_keys.code), known);
    root.map_err(|error| match error {
        RootKeyError::Domain(NotProven::OtherDomain { found, expected })
            if node.config.domain.is_some() =>
        {
            precondition(StartError::OtherDomain { found, expected }.to_string())
        }
        _ => permission_denied(
            "the root key is not for this process, or does not come from an open node of the domain",
        ),
    })
}

/// Opens this node. False: its disk has something that the node cannot check, because the node has no share yet.
fn open_with(hosted: &HostedDomain, (epoch, root): &(EpochNumber, Key)) -> bool {
    if !hosted.seal().adopt(*epoch, root) {
        return true;
    }
    let is_checked = !hosted.has_foreign_disk(*epoch);
    if is_checked {
        hosted.install_root(*epoch, root.duplicate());
    }
    is_checked
}

/// This node becomes a learner, open from the start.
pub(crate) async fn enter_as_learner(
    node: &Arc<Node>,
    caller: &str,
    request: &AdmitRequest,
) -> Result<(), RequestError> {
    let _domain_lock = node.domain_lock.lock().await;
    let domain_id = parse_domain_id(&request.domain_id)?;
    let root =
        receive_root_key(node, &request.root_key, domain_id, request.raft_id, Way::Admission)?;
    node.bind_to(domain_id).map_err(|error| precondition(error.to_string()))?;
    let is_resumed = node.hosted().is_some_and(|hosted| hosted.raft_id().0 == request.raft_id);
    let has_old_id = !is_resumed && request.raft_id <= node.last_raft_id.load(Ordering::Relaxed);
    let EpochNumber(epoch) = root.0;
    if has_old_id || epoch < node.last_admitted_epoch.fetch_max(epoch, Ordering::Relaxed) {
        return Err(unavailable(
            "this node has had a later admission; retry, or restart the node with an empty data folder",
        ));
    }
    if let Some(hosted) = node.hosted() {
        if !hosted.is_member_or_admitted(caller) {
            return Err(permission_denied(format!("{caller} is no member of this domain")));
        }
        // An admission that broke off before this node became a member gives way to a new one, and
        // so does a membership that ended: a Raft id is never used again.
        let is_member = hosted.is_member() && !hosted.has_removed(&node.name);
        // A member opens with its share only. For a node that is no member yet, only the root key of this call counts: an
        // earlier one may come from somebody else.
        if is_resumed {
            if is_member {
                return Ok(());
            }
            if node.credentials.roots().holds(root.0, &root.1) {
                return Ok(());
            }
            node.credentials.wipe_keys();
            if open_with(&hosted, &root) && hosted.holds_root() {
                return Ok(());
            }
        }
        // A node with a share may be a voter already, and not have applied the change yet.
        let may_vote = !is_resumed && !hosted.seal().kept().is_empty();
        if is_member || may_vote {
            return Err(precondition(
                "this node still holds a membership; stop it, empty its data folder, and add it again",
            ));
        }
        drop(hosted);
        node.abandon_domain().await.map_err(start_failed)?;
        if is_resumed {
            // The others remember how far the disk had come under this Raft id.
            return Err(unavailable("this node begins anew: add it again"));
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
    tracing::error!(%error, "the domain cannot be taken up");
    unavailable(format!("the domain cannot be taken up here: {error}"))
}
