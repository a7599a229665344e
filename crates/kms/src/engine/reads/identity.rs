//! Reads of issuers and trusts. An older node stops at a guard on these records, so a caller checks
//! the feature level first, or has found an issuer.

use std::sync::Arc;

use conclave_proto::record;
use conclave_store::{ChildSet, Kind, RecordId};

use super::{DOMAIN, Reads, misplaced};
use crate::engine::cache::CachedRecord;
use crate::engine::plan::DecideError;
use crate::model::access::BuiltInRole;
use crate::model::identity::issuer::Issuer;

/// The limit on issuers, removed issuers included. Each token is compared with all issuers.
pub(crate) const ISSUERS_MAX: usize = 128;
const ISSUERS: ChildSet = ChildSet::new(DOMAIN, Kind::Issuer);

impl Reads<'_> {
    /// Also returns a removed issuer.
    pub(crate) fn issuer(&mut self, name: &str) -> Result<Option<Arc<Issuer>>, DecideError> {
        let record = self.issuer_record_id(name);
        self.guard(record);
        self.unguarded_issuer(record)
    }

    pub(crate) fn unguarded_issuer(
        &self,
        record: RecordId,
    ) -> Result<Option<Arc<Issuer>>, DecideError> {
        match self.unguarded(record)? {
            None => Ok(None),
            Some((_, CachedRecord::Issuer(issuer))) => Ok(Some(issuer)),
            Some(_) => Err(misplaced(record)),
        }
    }

    /// The registered issuers, sorted by name.
    pub(crate) fn unguarded_issuers(&self) -> Result<Vec<Arc<Issuer>>, DecideError> {
        let mut issuers = Vec::new();
        for record in self.view.children(&ISSUERS, None, ISSUERS_MAX) {
            issuers.extend(self.unguarded_issuer(record)?.filter(|it| it.is_registered()));
        }
        issuers.sort_by(|a, b| a.terms.name.cmp(&b.terms.name));
        Ok(issuers)
    }

    pub(crate) fn has_room_for_issuer(&mut self) -> bool {
        self.children(ISSUERS, ISSUERS_MAX).len() < ISSUERS_MAX
    }

    /// Includes the trusts of removed issuers.
    pub(crate) fn trusts(&mut self, role: &str) -> Result<Arc<record::RoleTrusts>, DecideError> {
        let record = self.trusts_record_id(role);
        self.guard(record);
        self.unguarded_trusts(record)
    }

    /// A copy without the trusts of removed issuers.
    pub(crate) fn live_trusts(&mut self, role: &str) -> Result<record::RoleTrusts, DecideError> {
        for trust in &self.trusts(role)?.trusts {
            self.guard(self.issuer_record_id(&trust.issuer));
        }
        self.unguarded_live_trusts(role)
    }

    pub(crate) fn unguarded_live_trusts(
        &self,
        role: &str,
    ) -> Result<record::RoleTrusts, DecideError> {
        let stored = self.unguarded_trusts(self.trusts_record_id(role))?;
        let mut trusts = Vec::new();
        for trust in &stored.trusts {
            let issuer = self.unguarded_issuer(self.issuer_record_id(&trust.issuer))?;
            if issuer.is_some_and(|issuer| issuer.backs(trust)) {
                trusts.push(trust.clone());
            }
        }
        Ok(record::RoleTrusts {
            trusts,
            changed_ms: stored.changed_ms,
            account: self.account.to_stored(),
        })
    }

    /// Whether a role of the reader's further account has a live trust of the issuer `name`.
    pub(crate) fn unguarded_has_trust_of(&self, name: &str) -> Result<bool, DecideError> {
        let Some(issuer) = self.unguarded_issuer(self.issuer_record_id(name))? else {
            return Ok(false);
        };
        let mut names = BuiltInRole::ALL.map(|role| role.name().to_owned()).to_vec();
        let roles = ChildSet::new(self.account.parent(), Kind::Role);
        for record in self.view.children(&roles, None, usize::MAX) {
            names.extend(self.unguarded_message::<record::Role>(record)?.map(|role| role.name));
        }
        for role in &names {
            let stored = self.unguarded_trusts(self.trusts_record_id(role))?;
            if stored.trusts.iter().any(|trust| issuer.backs(trust)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(crate) fn issuer_record_id(&self, name: &str) -> RecordId {
        self.keyring.name_id(Kind::Issuer, self.first_account, name)
    }

    pub(crate) fn trusts_record_id(&self, role: &str) -> RecordId {
        self.name_id_in(self.account, Kind::RoleTrusts, role)
    }

    fn unguarded_trusts(&self, record: RecordId) -> Result<Arc<record::RoleTrusts>, DecideError> {
        match self.unguarded(record)? {
            None => Ok(Arc::default()),
            Some((_, CachedRecord::RoleTrusts(trusts))) => Ok(trusts),
            Some(_) => Err(misplaced(record)),
        }
    }
}
