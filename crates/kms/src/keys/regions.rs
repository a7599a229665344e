use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::fields::{Description, RegionName, Tags, check_policy_len};
use crate::key_ref::KeyRef;
use crate::operation::{Operation, ReadOperation};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct ReplicateKey {
    key: KeyRef,
    region: RegionName,
    description: Description,
    tags: Tags,
}

impl TryFrom<v1::ReplicateKeyRequest> for ReplicateKey {
    type Error = Refusal;

    fn try_from(request: v1::ReplicateKeyRequest) -> Result<Self, Refusal> {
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

#[derive(Debug)]
pub(crate) struct UpdatePrimaryRegion {
    key: KeyRef,
    region: RegionName,
}

impl TryFrom<v1::UpdatePrimaryRegionRequest> for UpdatePrimaryRegion {
    type Error = Refusal;

    fn try_from(request: v1::UpdatePrimaryRegionRequest) -> Result<Self, Refusal> {
        let key = KeyRef::parse_id(&request.key_id)?;
        Ok(Self { key, region: RegionName::parse("primaryRegion", request.primary_region)? })
    }
}

impl Operation for UpdatePrimaryRegion {
    fn action(&self) -> Action {
        Action::UpdatePrimaryRegion
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("PrimaryRegion", self.region.as_str());
    }
}

impl ReadOperation for UpdatePrimaryRegion {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        Err(refuse_multi_region(txn, &self.key, "A primary key in another domain"))
    }
}

fn refuse_multi_region(txn: &mut TxnBuilder<'_>, key: &KeyRef, feature: &str) -> Abort {
    match txn.find_key(key) {
        Err(abort) => abort,
        Ok(key) if !key.multi_region => {
            Refusal::NotPrimary { arn: txn.domain.key_arn(key.id) }.into()
        }
        Ok(_) => Refusal::Unsupported { feature: feature.to_owned() }.into(),
    }
}
