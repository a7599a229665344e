//! UpdatePrimaryRegion: always refused, since a cluster has a single domain (the equivalent of an
//! AWS region).

use super::replicate_key::refuse_multi_region;
use crate::operations::prelude::*;
use crate::params::RegionName;

#[derive(Debug)]
pub(crate) struct UpdatePrimaryRegion {
    key: KeyRef,
    region: RegionName,
}

impl UpdatePrimaryRegion {
    pub(crate) fn parse(request: v1::UpdatePrimaryRegionRequest) -> Result<Self, Refusal> {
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
        refuse_multi_region(txn, &self.key, "A primary key in another domain")
    }
}
