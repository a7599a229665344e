//! The second step of a task, in the other domain: merges the message, and builds the answer.

use conclave_proto::link::{self, SyncKeyResponse};

use super::hear::{OwnCopy, check_link};
use super::new_replica::NewReplica;
use crate::engine::request::{Request, RequestKind};
use crate::model::replication::{
    CopyId, KeyCopy, Link, LinkPeer, Offer, is_related, merge, parse_key_id,
};
use crate::operations::prelude::*;

#[derive(Debug)]
struct ReceiveKey {
    peer: LinkPeer,
    key: KeyId,
    from: KeyCopy,
    to: CopyId,
    /// `None`: the copy `from` was destroyed.
    offer: Option<Offer>,
    /// An invalid order matters only if the copy does not exist yet.
    create: Option<Result<NewReplica, Refusal>>,
}

impl Request {
    /// Checks the message of the authenticated `peer`. Pass the reply to [`sync_response`].
    ///
    /// # Errors
    /// [`Refusal`] for a malformed message.
    pub fn receive_key(peer: LinkPeer, request: link::SyncKeyRequest) -> Result<Self, Refusal> {
        let (key, from) = (parse_key_id(&request.key_id)?, peer.copy(request.from_copy)?);
        let offer = request.key.map(|it| Offer::parse(key, from.clone(), &it)).transpose()?;
        let (to, create) = (CopyId(request.to_copy), request.create.map(NewReplica::parse));
        let operation = ReceiveKey { peer, key, from, to, offer, create };
        Ok(Self::internal(RequestKind::Linked(Box::new(operation))))
    }
}

/// The answer for the other domain, from the reply to [`Request::receive_key`].
pub fn sync_response(reply: Result<Response, Refusal>) -> SyncKeyResponse {
    match reply {
        Ok(Response::SyncKey(response)) => *response,
        Ok(_) => SyncKeyResponse::default(),
        Err(refusal) => {
            SyncKeyResponse { refusal: Some(to_message(&refusal)), ..Default::default() }
        }
    }
}

pub(super) fn to_message(refusal: &Refusal) -> link::LinkRefusal {
    link::LinkRefusal {
        exception: refusal.exception() as i32,
        message: refusal.message(),
        ends_copy: matches!(refusal, Refusal::Link(LinkRefusal::ReplicaRefused { .. })),
    }
}

impl Operation for ReceiveKey {
    fn action(&self) -> Action {
        Action::SynchronizeMultiRegionKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key_id(self.key);
        audit.put("Link", &self.peer.name);
        audit.put("Step", "receive");
        if self.offer.is_none() {
            audit.put("Destroyed", "true");
        }
    }
}

impl ReadOperation for ReceiveKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let link = check_link(txn, &self.peer)?;
        let own = txn.reads.key(self.key)?.map(|key| OwnCopy::of(txn, &key));
        let Some(offer) = &self.offer else {
            if let Some(mut own) = own {
                own.forget(txn, &self.from)?;
            }
            return Ok(Response::Done);
        };
        let own = match (own, &self.create) {
            (Some(mut own), _) if own.stored.copies().copy_id == self.to => {
                let state = own.state_to_merge(txn)?;
                if !is_related(&state, &offer.state) {
                    // The sender only means to tell us that it has dropped our copy, or that it is
                    // detached, and we have dropped the sender already.
                    let sender = &offer.state;
                    if !sender.shared.header.lists(&state.holder) || sender.is_detached() {
                        return Ok(Response::Done);
                    }
                    return Err(LinkRefusal::Unrelated.into());
                }
                let merged = merge(&state, &offer.state).map_err(LinkRefusal::from)?;
                own.hear(txn, offer, &merged)?;
                own
            }
            (own, Some(replica)) => {
                let created = replica.as_ref().map_err(|refusal| Abort::from(refusal.clone()));
                created
                    .and_then(|replica| replica.create(txn, (self.key, self.to), offer, own))
                    .map_err(end_copy)?
            }
            (own, None) => return self.answer_lack(txn, own, offer),
        };
        self.answer(txn, &own, &link, offer)
    }
}

impl ReceiveKey {
    fn answer(
        &self,
        txn: &mut TxnBuilder<'_>,
        own: &OwnCopy,
        link: &Link,
        offer: &Offer,
    ) -> Result<Response, Abort> {
        let key = Some(own.offer_to(txn, &self.from, link, &offer.held)?);
        Ok(Response::SyncKey(Box::new(SyncKeyResponse { key, ..Default::default() })))
    }

    /// A copy with another id was revived by a restore. A newer state detaches that copy.
    fn answer_lack(
        &self,
        txn: &mut TxnBuilder<'_>,
        own: Option<OwnCopy>,
        offer: &Offer,
    ) -> Result<Response, Abort> {
        let tombstone = txn.reads.tombstone(self.key)?.map(|it| it.copy_ids);
        // A key that was never replicated is the original copy.
        let is_destroyed = |ids: Vec<u64>| {
            ids.contains(&self.to.0) || ids.is_empty() && self.to == CopyId::ORIGINAL
        };
        let has_ended_copy = own.is_some() || tombstone.is_some_and(is_destroyed);
        if let Some(mut own) = own {
            let state = own.state_to_merge(txn)?;
            let bare = offer.without_material();
            if is_related(&state, &offer.state)
                && let Ok(merged) = merge(&state, &bare.state)
            {
                own.hear(txn, &bare, &merged)?;
            }
        }
        txn.add_parameter("LacksCopy", "true".to_owned());
        Ok(Response::SyncKey(Box::new(SyncKeyResponse {
            lacks_copy: true,
            has_ended_copy,
            ..Default::default()
        })))
    }
}

/// Marks the refusal of a creation as final.
fn end_copy(abort: Abort) -> Abort {
    let Abort::Refused(refusal) = abort else { return abort };
    LinkRefusal::ReplicaRefused { exception: refusal.exception(), message: refusal.message() }
        .into()
}
