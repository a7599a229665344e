//! ReplicateKey: always refused, since a cluster has a single domain (the equivalent of an AWS
//! region).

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
        Err(refuse_multi_region(txn, &self.key, "A replica in another domain"))
    }
}

pub(super) fn refuse_multi_region(txn: &mut TxnBuilder<'_>, key: &KeyRef, feature: &str) -> Abort {
    match txn.find_key(key) {
        Err(abort) => abort,
        Ok(key) if !key.multi_region => {
            Refusal::NotPrimary { arn: txn.domain.key_arn(key.id) }.into()
        }
        Ok(_) => Refusal::unsupported(feature).into(),
    }
}
