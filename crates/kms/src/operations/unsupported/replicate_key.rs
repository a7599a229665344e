//! ReplicateKey: always refused, since a cluster has a single domain (the equivalent of an AWS
//! region).

use crate::model::key_state::check_usable;
use crate::operations::prelude::*;
use crate::params::{Description, RegionName, Tags, check_policy_len};

#[derive(Debug)]
pub(crate) struct ReplicateKey {
    key: KeyRef,
    region: RegionName,
    description: Description,
    tags: Tags,
}

impl ReplicateKey {
    pub(crate) fn parse(request: v1::ReplicateKeyRequest) -> Result<Self, Refusal> {
        // Without a replica, the contents of the policy do not matter.
        check_policy_len(&request.policy)?;
        Ok(Self {
            key: KeyRef::parse_id(&request.key_id)?,
            region: RegionName::parse("replicaRegion", request.replica_region)?,
            description: Description::parse(request.description)?,
            tags: Tags::parse_proto(request.tags)?,
        })
    }
}

impl Operation for ReplicateKey {
    fn action(&self) -> Action {
        Action::ReplicateKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("ReplicaRegion", self.region.as_str());
        audit.put_non_empty("Description", self.description.as_str());
        audit.put_all("Tag.", self.tags.pairs());
    }
}

impl ReadOperation for ReplicateKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        refuse_multi_region(txn, &self.key, "A replica in another domain")
    }
}

pub(super) fn refuse_multi_region(
    txn: &mut TxnBuilder<'_>,
    key: &KeyRef,
    feature: &str,
) -> Result<Response, Abort> {
    let key = txn.find_key(key)?;
    let arn = txn.domain.key_arn(key.id);
    // AWS KMS replicates a key before its material is imported.
    if key.state != KeyState::PendingImport {
        check_usable(key.state, &arn)?;
    }
    if !key.multi_region {
        return Err(Refusal::NotPrimary { arn }.into());
    }
    Err(Refusal::unsupported(feature).into())
}
