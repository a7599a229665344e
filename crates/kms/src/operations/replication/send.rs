//! The first step of a task: audits the sending, and builds the message. Also completes the tasks
//! that need no message.

use std::collections::BTreeSet;

use conclave_proto::{link, record};
use conclave_store::RecordId;

use super::hear::{OwnCopy, check_link};
use super::pins::find_binding_rules;
use super::save::Audience;
use super::tasks::continue_pass;
use crate::engine::request::{Request, RequestKind};
use crate::engine::response::{OutgoingTask, TaskTicket};
use crate::model::replication::{KeyCopy, LinkPeer, borders_of};
use crate::operations::prelude::*;

#[derive(Debug)]
struct StartTask {
    record: RecordId,
    peer: Option<LinkPeer>,
}

impl Request {
    /// Builds the first step of the task in `record`. `peer` is the other end of the connection
    /// that will carry the message, or `None` for a removed link.
    ///
    /// The reply is [`Response::SendTask`], or [`Response::Done`] after a step without a message.
    /// The task may then remain, for a further step.
    pub fn start_task(record: RecordId, peer: Option<LinkPeer>) -> Self {
        Self::internal(RequestKind::Linked(Box::new(StartTask { record, peer })))
    }
}

impl Operation for StartTask {
    fn action(&self) -> Action {
        Action::SynchronizeMultiRegionKey
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl ReadOperation for StartTask {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let task = txn.reads.task(self.record)?.ok_or(Refusal::Conflict)?;
        let stored_target = task.target.clone().unwrap_or_default();
        txn.add_parameter("Link", stored_target.domain.clone());
        let key = task.key_id.as_slice().try_into().ok().map(KeyId::new);
        let Some((id, target)) = key.zip(KeyCopy::parse(&stored_target)) else {
            txn.add_parameter("Step", "pass".to_owned());
            let written = continue_pass(txn, &stored_target.domain, self.record, task)?;
            txn.add_parameter("Tasks", written.to_string());
            return Ok(Response::Done);
        };
        txn.add_key_resource(id);
        let key = txn.reads.key(id)?.filter(|key| key.copies.is_some());
        let mut own = key.map(|key| OwnCopy::of(txn, &key));
        if !txn.reads.counts(&target)? || own.is_none() && task.destroyed_copy.is_none() {
            txn.add_parameter("Step", "settle".to_owned());
            if let Some(own) = &mut own {
                own.store(txn, Audience::default())?;
            }
            txn.delete(self.record);
            return Ok(Response::Done);
        }
        txn.add_parameter("Step", "send".to_owned());
        let ticket = TaskTicket { record: self.record, nonce: task.nonce, key: id, target };
        self.send(txn, task, ticket, own)
    }
}

impl StartTask {
    fn send(
        &self,
        txn: &mut TxnBuilder<'_>,
        task: record::SyncTask,
        ticket: TaskTicket,
        own: Option<OwnCopy>,
    ) -> Result<Response, Abort> {
        let target = &ticket.target;
        let peer = self.peer.as_ref().filter(|peer| peer.name == target.domain);
        let link = check_link(txn, peer.ok_or(Refusal::Conflict)?)?;
        let mut request = link::SyncKeyRequest {
            key_id: task.key_id,
            to_copy: target.id.0,
            ..Default::default()
        };
        if let Some(destroyed) = task.destroyed_copy {
            txn.add_parameter("Destroyed", "true".to_owned());
            request.from_copy = destroyed;
        } else if let Some(mut own) = own {
            // A new rule may pin the key by now. The changed key has a new task.
            if own.store(txn, Audience::default())?.contains(&target.domain) {
                return Ok(Response::Done);
            }
            request.from_copy = own.stored.copies().copy_id.0;
            request.key = Some(own.offer_to(txn, target, &link, &BTreeSet::new())?);
            if let Some(replica) = task.create.filter(|_| own.stored.copies().header.lists(target))
            {
                let rules = borders_of(&find_binding_rules(txn, &own.stored)?);
                request.create = Some(link::Creation { replica: Some(replica), rules });
            }
        }
        Ok(Response::SendTask(Box::new(OutgoingTask { request, ticket })))
    }
}
