//! GetKeyTombstone: returns when a key was destroyed, and how far its [erasure](crate::erasure) has come.
//!
//! A *tombstone* is the record that replaces a destroyed key. It also names the newest *domain key* that
//! may have encrypted a copy. Retiring that domain key erases nothing, because each old file has its own
//! wrapped copy of it.

use conclave_proto::record::{ObstacleKind, Tombstone};

use crate::model::erasure::{Obstacle, describe_kind, kind_name};
use crate::model::key_ref::KeyName;
use crate::model::key_store::ObjectInUse;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GetKeyTombstone {
    key: KeyRef,
}

impl GetKeyTombstone {
    pub(crate) fn parse(request: v1::GetKeyTombstoneRequest) -> Result<Self, Refusal> {
        Ok(Self { key: KeyRef::parse_id(&request.key_id)? })
    }
}

impl Operation for GetKeyTombstone {
    fn action(&self) -> Action {
        Action::GetKeyTombstone
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
    }
}

impl ReadOperation for GetKeyTombstone {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        txn.check_domain(&self.key)?;
        let arn = self.key.arn(txn.domain);
        let found = match self.key.name {
            KeyName::Id(id) => txn.reads.tombstone(id)?,
            KeyName::Alias(_) | KeyName::Unassigned(_) => None,
        };
        let found = found.filter(|it| it.account == txn.account().to_stored());
        let tombstone = found.ok_or_else(|| Refusal::NotDestroyed { arn: arn.clone() })?;
        let epochs = txn.reads.domain_keys()?;
        let is_in_use = epochs.is_some_and(|epochs| {
            epochs.current <= tombstone.domain_key
                || epochs.older.iter().any(|epoch| *epoch <= tombstone.domain_key)
        });
        let objects = tombstone.objects.iter().filter_map(ObjectInUse::from_stored);
        let mut response = v1::GetKeyTombstoneResponse {
            key_id: arn,
            destroyed_date_ms: tombstone.destroyed_ms,
            domain_key: tombstone.domain_key,
            domain_key_retired: !is_in_use,
            key_store_objects: objects.map(|used| used.describe()).collect(),
            ..v1::GetKeyTombstoneResponse::default()
        };
        match tombstone.erased {
            Some(erased) => {
                response.erased_date_ms = Some(erased.time_ms);
                response.erasure_request_id = erased.request_id;
                response.outside = erased.outside;
            }
            None => add_progress(txn, &tombstone, &mut response)?,
        }
        Ok(Response::GetKeyTombstone(response))
    }
}

fn add_progress(
    txn: &mut TxnBuilder<'_>,
    tombstone: &Tombstone,
    response: &mut v1::GetKeyTombstoneResponse,
) -> Result<(), DecideError> {
    let has_erasure = txn.reads.has(Feature::Erasure)?;
    let state = if has_erasure { txn.reads.erasure()? } else { txn.reads.unguarded_erasure()? };
    let destroyed_ms = tombstone.destroyed_ms;
    let mut obstacles = state.find_obstacles(destroyed_ms, txn.now_ms);
    if has_erasure {
        response.erased_by_date_ms = Some(state.erased_by_ms(tombstone, txn.now_ms));
        response.outside =
            state.find_outside(tombstone).iter().map(|kind| kind.name().to_owned()).collect();
    } else {
        let kind = ObstacleKind::FeatureLevel;
        obstacles = vec![Obstacle { kind, member: String::new(), name: String::new() }];
    }
    let is_first = txn.account().is_first();
    if is_first {
        let voters = state.voters.iter();
        let unswept = voters.filter(|it| !state.sweeps.has_swept(it.raft_id, destroyed_ms));
        response.unswept_members =
            unswept.chain(&state.learners).map(|it| it.name.clone()).collect();
    }
    for obstacle in obstacles {
        let kind = obstacle.kind;
        let detail = if is_first { obstacle.describe() } else { describe_kind(kind).to_owned() };
        let shown = v1::ErasureObstacle { kind: kind_name(kind), detail };
        if !response.obstacles.contains(&shown) {
            response.obstacles.push(shown);
        }
    }
    Ok(())
}
