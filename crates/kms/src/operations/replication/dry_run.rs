//! The dry run of ReplicateKey or UpdatePrimaryRegion, in the target's domain.

use conclave_proto::link::{CheckKeyRequest, CheckKeyResponse};

use super::hear::{OwnCopy, check_link};
use super::new_replica::NewReplica;
use super::receive::to_message;
use crate::engine::request::{Request, RequestKind};
use crate::model::key_state::check_usable;
use crate::model::replication::{CopyId, KeyCopy, LinkPeer, Offer, parse_key_id};
use crate::operations::prelude::*;

#[derive(Debug)]
struct DryRun {
    peer: LinkPeer,
    key: KeyId,
    offer: Offer,
    /// The other copies that we need an active link to.
    counting: Vec<KeyCopy>,
    proposal: Proposal,
}

#[derive(Debug)]
enum Proposal {
    NewReplica(Box<NewReplica>),
    NewPrimary(CopyId),
}

impl Request {
    /// Checks the question of the authenticated `peer`. Pass the reply to [`check_response`].
    ///
    /// # Errors
    /// [`Refusal`] for a malformed message, or invalid properties of a replica.
    pub fn check_key(peer: LinkPeer, request: CheckKeyRequest) -> Result<Self, Refusal> {
        let (key, from) = (parse_key_id(&request.key_id)?, peer.copy(request.from_copy)?);
        let offer = Offer::parse(key, from, &request.key.unwrap_or_default())?;
        let mut counting = offer.state.shared.header.copies.clone();
        counting.retain(|copy| request.counting.contains(&copy.domain));
        let proposal = match request.create {
            Some(creation) => Proposal::NewReplica(Box::new(NewReplica::parse(creation)?)),
            None => Proposal::NewPrimary(CopyId(request.to_copy)),
        };
        let operation = DryRun { peer, key, offer, counting, proposal };
        Ok(Self::internal(RequestKind::Linked(Box::new(operation))))
    }
}

/// The answer for the other domain, from the reply to [`Request::check_key`].
pub fn check_response(reply: Result<Response, Refusal>) -> CheckKeyResponse {
    CheckKeyResponse { refusal: reply.err().as_ref().map(to_message) }
}

impl Operation for DryRun {
    fn action(&self) -> Action {
        Action::SynchronizeMultiRegionKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key_id(self.key);
        audit.put("Link", &self.peer.name);
        audit.put("Step", "check");
    }
}

impl ReadOperation for DryRun {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        check_link(txn, &self.peer)?;
        for copy in self.counting.iter().filter(|copy| copy.domain != txn.domain.name) {
            match txn.reads.link(&copy.domain)? {
                Some(link) if link.permanent_id().is_none_or(|id| id == copy.permanent_id) => {
                    link.check_usable(txn.domain)?;
                }
                _ => {
                    let (own, name) = (txn.domain.name.clone(), copy.domain.clone());
                    return Err(LinkRefusal::UnlinkedCopy { own, name }.into());
                }
            }
        }
        let (key, arn) = (txn.reads.key(self.key)?, txn.domain.key_arn(self.key));
        let own = key.as_ref().map(|key| OwnCopy::of(txn, key));
        match &self.proposal {
            Proposal::NewReplica(replica) => {
                replica.check(txn, self.key, &self.offer, own.as_ref())?
            }
            Proposal::NewPrimary(id) => match key.zip(own) {
                Some((key, own)) if own.stored.copies().copy_id == *id => {
                    check_usable(key.state, &arn)?;
                }
                _ => return Err(Refusal::UnknownKey { arn }.into()),
            },
        }
        Ok(Response::Done)
    }
}
