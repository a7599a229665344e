//! The last step of a task: merges the answer and deletes the task, or records the failure.

use std::collections::BTreeSet;

use conclave_proto::link::SyncKeyResponse;

use super::hear::{OwnCopy, check_link};
use super::tasks::write_task;
use crate::engine::link_question::remote_refusal;
use crate::engine::request::{Request, RequestKind};
use crate::engine::response::TaskTicket;
use crate::model::refusal::bounds::foreign_text;
use crate::model::replication::{LinkPeer, Offer, merge};
use crate::operations::prelude::*;

#[derive(Debug)]
struct FinishTask {
    ticket: TaskTicket,
    peer: LinkPeer,
    answer: SyncResult,
}

#[derive(Debug)]
enum SyncResult {
    State(Box<Offer>),
    /// The other domain has no such copy, and will not create one. Has the reason of a refusal.
    NoCopy(Option<LinkRefusal>),
    /// The other domain has no such copy, and does not know of its end. A restore may have lost it.
    Lost,
    /// The other domain has heard of a destruction, or has no use for the message.
    Heard,
    Failed(LinkRefusal),
}

impl Request {
    /// Builds the last step of a task, from the answer of `peer` or the reason why there is none.
    /// After a refusal, the task stays, and has the refusal as its error.
    pub fn finish_task(
        ticket: TaskTicket,
        peer: LinkPeer,
        response: Result<SyncKeyResponse, String>,
    ) -> Self {
        let name = ticket.target.domain.clone();
        let answer = match response {
            Err(reason) => {
                SyncResult::Failed(LinkRefusal::Unreachable { name, reason: foreign_text(&reason) })
            }
            Ok(SyncKeyResponse { refusal: Some(refusal), .. }) => match refusal.ends_copy {
                true => SyncResult::NoCopy(Some(remote_refusal(name, &refusal))),
                false => SyncResult::Failed(remote_refusal(name, &refusal)),
            },
            Ok(SyncKeyResponse { lacks_copy: true, has_ended_copy: true, .. }) => {
                SyncResult::NoCopy(None)
            }
            Ok(SyncKeyResponse { lacks_copy: true, .. }) => SyncResult::Lost,
            Ok(SyncKeyResponse { key: None, .. }) => SyncResult::Heard,
            Ok(SyncKeyResponse { key: Some(key), .. }) => {
                Offer::parse(ticket.key, ticket.target.clone(), &key)
                    .map_or_else(SyncResult::Failed, |offer| SyncResult::State(Box::new(offer)))
            }
        };
        Self::internal(RequestKind::Linked(Box::new(FinishTask { ticket, peer, answer })))
    }
}

impl Operation for FinishTask {
    fn action(&self) -> Action {
        Action::SynchronizeMultiRegionKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key_id(self.ticket.key);
        audit.put("Link", &self.ticket.target.domain);
        audit.put("Step", "answer");
        if matches!(self.answer, SyncResult::NoCopy(_) | SyncResult::Lost) {
            audit.put("LacksCopy", "true");
        }
        if let SyncResult::NoCopy(Some(refusal)) = &self.answer {
            audit.put_non_empty("Refusal", &refusal.to_string());
        }
    }
}

impl ReadOperation for FinishTask {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let TaskTicket { record, nonce, target, .. } = &self.ticket;
        let task = txn.reads.task(*record)?;
        match self.take_answer(txn) {
            Ok(told) => {
                if !told.contains(&target.domain) && task.is_some_and(|task| task.nonce == *nonce) {
                    txn.delete(*record);
                }
                Ok(Response::Done)
            }
            Err(Abort::Refused(refusal)) => {
                if let Some(mut task) = task.filter(|task| task.error != refusal.message()) {
                    task.error = refusal.message();
                    write_task(txn, &target.domain, *record, &task);
                    txn.keep_writes_after_refusal();
                }
                Err(refusal.into())
            }
            Err(abort) => Err(abort),
        }
    }
}

impl FinishTask {
    /// Returns the domains that got a new task. Writes nothing before a refusal.
    fn take_answer(&self, txn: &mut TxnBuilder<'_>) -> Result<BTreeSet<String>, Abort> {
        if let SyncResult::Failed(refusal) = &self.answer {
            return Err(refusal.clone().into());
        }
        check_link(txn, &self.peer)?;
        if self.peer.copy(self.ticket.target.id.0)? != self.ticket.target {
            return Err(LinkRefusal::WrongIdentity { name: self.peer.name.clone() }.into());
        }
        let key = txn.reads.key(self.ticket.key)?.filter(|key| key.copies.is_some());
        Ok(match (key.map(|key| OwnCopy::of(txn, &key)), &self.answer) {
            // We have addressed this copy, so the answer needs no proof of being related.
            (Some(mut own), SyncResult::State(offer)) => {
                let merged =
                    merge(&own.state_to_merge(txn)?, &offer.state).map_err(LinkRefusal::from)?;
                own.hear(txn, offer, &merged)?
            }
            (Some(mut own), SyncResult::Lost) => own.miss(txn, &self.ticket.target)?,
            (Some(mut own), SyncResult::NoCopy(_)) => own.forget(txn, &self.ticket.target)?,
            _ => BTreeSet::new(),
        })
    }
}
