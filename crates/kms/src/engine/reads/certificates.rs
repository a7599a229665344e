//! Reads of the records about certificates. An older node stops at a guard on these records, so a
//! caller checks the feature level first, or has found such a record.

#![expect(clippy::disallowed_methods, reason = "decodes the record with the issuing CA's key")]

use std::sync::Arc;

use conclave_pki::lineage::Lineage;
use conclave_pki::{Identity, IdentityKind};
use conclave_proto::Feature;
use conclave_proto::record;
use conclave_seal::Roster;
use conclave_store::{Kind, RecordId};
use prost::Message;

use super::{Reads, misplaced};
use crate::engine::cache::CachedRecord;
use crate::engine::plan::DecideError;
use crate::model::certificate_family::{CertificateFamily, CertificateStatus, unix_ms};

pub(crate) const ISSUING_CA: RecordId = RecordId::singleton(Kind::IssuingCa);

impl Reads<'_> {
    /// `None` stands for a family without members.
    pub(crate) fn family(
        &mut self,
        lineage: &Lineage,
    ) -> Result<Option<Arc<CertificateFamily>>, DecideError> {
        let record = CertificateFamily::record_id(lineage);
        as_family(record, self.read_cached(record)?)
    }

    pub(crate) fn unguarded_family(
        &self,
        record: RecordId,
    ) -> Result<Option<Arc<CertificateFamily>>, DecideError> {
        as_family(record, self.unguarded(record)?.map(|(_, decoded)| decoded))
    }

    /// A guard would make all requests of a certificate conflict with each update of its last use.
    /// Whoever changes another part of an entry also writes the family, which requests do guard.
    pub(crate) fn unguarded_certificate_entry(
        &self,
        record: RecordId,
    ) -> Result<Option<Arc<record::CertificateEntry>>, DecideError> {
        match self.unguarded(record)? {
            None => Ok(None),
            Some((_, CachedRecord::CertificateEntry(entry))) => Ok(Some(entry)),
            Some(_) => Err(misplaced(record)),
        }
    }

    /// Never adds the entry to the cache, since a scan would evict all other records.
    pub(crate) fn unguarded_listed_entry(
        &self,
        record: RecordId,
    ) -> Result<record::CertificateEntry, DecideError> {
        self.unguarded_message(record)?.ok_or(DecideError::Vanished { record })
    }

    /// When a token has last replaced the credentials of this name; 0 if never.
    pub(crate) fn replaced_ms(&mut self, name: &str) -> Result<u64, DecideError> {
        Ok(self.any_principal(name)?.map_or(0, |principal| principal.replaced_ms))
    }

    /// The status of a certificate of `family`. A certificate that a token has replaced is revoked.
    pub(crate) fn certificate_status(
        &mut self,
        certificate: &Identity,
        family: &CertificateFamily,
    ) -> Result<CertificateStatus, DecideError> {
        let status = family.status(certificate);
        let is_replaced = status == CertificateStatus::Good
            && certificate.kind() == IdentityKind::Client
            && family.is_replaced(
                certificate.serial(),
                unix_ms(certificate.not_before()),
                self.replaced_ms(certificate.name())?,
            );
        Ok(if is_replaced { CertificateStatus::Revoked } else { status })
    }

    pub(crate) fn issuing_ca(&mut self) -> Result<record::IssuingCa, DecideError> {
        if !self.has(Feature::Certificates)? {
            return Ok(record::IssuingCa::default());
        }
        self.guard(ISSUING_CA);
        let stored =
            self.unguarded_decoded(ISSUING_CA, |it| record::IssuingCa::decode(it.expose()))?;
        Ok(stored.unwrap_or_default())
    }

    /// Whether the share holders' terms let only marked principals approve.
    pub(crate) fn requires_marks(&mut self) -> Result<bool, DecideError> {
        Ok(self.has(Feature::MarkedPeople)? && self.issuing_ca()?.marks_since_ms != 0)
    }

    /// Whether `name` is a principal with the mark of a person, in any account.
    pub(crate) fn is_marked(&mut self, name: &str) -> Result<bool, DecideError> {
        Ok(self.any_principal(name)?.is_some_and(|principal| principal.marked))
    }

    /// When a node of this name was last added or removed; 0 if never.
    pub(crate) fn member_changed_ms(&mut self, name: &str) -> Result<u64, DecideError> {
        self.guard(Roster::RECORD);
        Ok(Roster::read(self.view)?.map_or(0, |roster| roster.approvals_since_ms(name)))
    }

    /// Whether the node is a member, or was lost and not removed.
    pub(crate) fn unguarded_may_repair(&self, name: &str) -> Result<bool, DecideError> {
        Ok(Roster::read(self.view)?.is_some_and(|roster| {
            roster.voter_named(name).is_some() || roster.lost_names().iter().any(|it| it == name)
        }))
    }

    pub(crate) fn has_member_named(&mut self, name: &str) -> Result<bool, DecideError> {
        let record = RecordId::singleton(Kind::Members);
        self.guard(record);
        let Some(blob) = self.view.blob(&record)? else { return Ok(false) };
        let stored = record::Members::decode(&blob[..]).map_err(|_| misplaced(record))?;
        Ok(stored.members.iter().any(|member| member.name == name))
    }
}

fn as_family(
    record: RecordId,
    decoded: Option<CachedRecord>,
) -> Result<Option<Arc<CertificateFamily>>, DecideError> {
    match decoded {
        None => Ok(None),
        Some(CachedRecord::CertificateFamily(family)) => Ok(Some(family)),
        Some(_) => Err(misplaced(record)),
    }
}
