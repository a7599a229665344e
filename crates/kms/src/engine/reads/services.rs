//! Reads of the services that have a managed key.

use conclave_proto::Feature;
use conclave_proto::record;
use conclave_store::{Kind, RecordId};

use super::Reads;
use crate::engine::plan::DecideError;
use crate::model::key_ref::{AliasName, KeyId};

pub(crate) const SERVICES: RecordId = RecordId::singleton(Kind::Services);

impl Reads<'_> {
    /// All services, sorted by name. Below the level, an older node would stop at the guard.
    pub(crate) fn services(&mut self) -> Result<Vec<record::RegisteredService>, DecideError> {
        if !self.has(Feature::ManagedKeys)? {
            return Ok(Vec::new());
        }
        Ok(self.read_uncached::<record::Services>(SERVICES)?.unwrap_or_default().services)
    }

    /// `None` before the first use.
    pub(crate) fn unguarded_managed_key(
        &self,
        service: &str,
    ) -> Result<Option<KeyId>, DecideError> {
        let record = self.alias_record_id(&AliasName::of_service(service));
        self.view.digest(&record).map(|_| Ok(self.unguarded_alias(record)?.key)).transpose()
    }

    pub(crate) fn service(
        &mut self,
        name: &str,
    ) -> Result<Option<record::RegisteredService>, DecideError> {
        Ok(self.services()?.into_iter().find(|service| service.name == name))
    }
}
