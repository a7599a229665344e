//! Lets the response to a committed change wait until the change has crossed the link. A script
//! can then use a new replica, or import the same material there, with its next call.

use crate::engine::context::RequestContext;
use crate::engine::request::Request;
use crate::model::key_ref::KeyName;
use crate::model::replication::KeyCopy;
use crate::operations::metadata::{describe_copies, show_as_creating};
use crate::operations::prelude::*;

/// The progress of a committed change towards the other domains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FollowUp {
    /// Send the response.
    Done,
    /// Look again soon. The response is valid already, and may be sent after a timeout.
    Waiting,
    /// Send this refusal instead of the response.
    Refused(Refusal),
}

impl Request {
    /// Whether the server must call [`Self::follow_up`] after a success.
    pub fn needs_follow_up(&self) -> bool {
        self.operation().awaited_change().is_some()
    }

    /// Completes `response` from the records. The view must include the request's transaction.
    ///
    /// # Errors
    /// [`DecideError`] if the records cannot be read.
    pub fn follow_up(
        &self,
        ctx: &mut RequestContext<'_>,
        response: &mut Response,
    ) -> Result<FollowUp, DecideError> {
        let mut txn = TxnBuilder::new(ctx);
        let Some((KeyRef { name: KeyName::Id(id), .. }, only)) = self.operation().awaited_change()
        else {
            return Ok(FollowUp::Done);
        };
        let Some(key) = txn.reads.key(*id)? else { return Ok(FollowUp::Done) };
        let Some(copies) = &key.copies else { return Ok(FollowUp::Done) };
        let (mut is_open, mut can_arrive) = (false, false);
        for copy in copies.other_copies().filter(|it| only.is_none_or(|name| name == it.domain)) {
            if txn.reads.unguarded_exists(txn.reads.task_record_id(&copy.domain, Some(key.id))) {
                is_open = true;
                can_arrive |= txn.reads.link(&copy.domain)?.is_some_and(|link| link.is_usable());
            }
        }
        if let (Response::ReplicateKey(response), Some(name)) = (response, only) {
            let Some(copy) = copies.header.copy_in(name) else {
                let refusal = LinkRefusal::LateRefusal { name: name.to_owned() };
                return Ok(FollowUp::Refused(refusal.into()));
            };
            // The removal of the link ends the task without an answer.
            let is_created = !is_open && txn.reads.counts(copy)?;
            let given = response.replica_key_metadata.take().unwrap_or_default();
            let metadata = describe_replica(txn.domain, &key, copy, is_created, given);
            response.replica_key_metadata = Some(metadata);
        }
        Ok(if can_arrive { FollowUp::Waiting } else { FollowUp::Done })
    }
}

fn describe_replica(
    own: &DomainInfo,
    key: &KeyRecord,
    copy: &KeyCopy,
    is_created: bool,
    given: v1::KeyMetadata,
) -> v1::KeyMetadata {
    let domain = DomainInfo { name: copy.domain.clone(), account: own.account.clone() };
    let state = if key.external { KeyState::PendingImport } else { KeyState::Enabled };
    let material = key.backing_keys.last().map(|version| &version.id);
    let mut metadata = v1::KeyMetadata {
        description: given.description,
        creation_date_ms: given.creation_date_ms,
        tags: given.tags,
        versions: key.versions(),
        ..key.properties().metadata(&domain, key.id, state, material)
    };
    metadata.multi_region_configuration = describe_copies(own, key).map(|primary| {
        v1::MultiRegionConfiguration { multi_region_key_type: "REPLICA".to_owned(), ..primary }
    });
    if !is_created {
        show_as_creating(&mut metadata);
    }
    metadata
}
