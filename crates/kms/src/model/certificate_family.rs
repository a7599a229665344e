//! A *family*: a certificate with all certificates that were renewed from it.
//!
//! One record holds a whole family, and every request guards the family of its certificate. So a
//! revocation is a single write, and a concurrent renewal either conflicts or is revoked too.
//! A certificate that was neither renewed nor revoked has no record.

use conclave_pki::Identity;
use conclave_pki::lineage::Lineage;
use conclave_proto::record::{self, FamilyMember};
use conclave_store::{Kind, RecordId};

/// The backdating of certificates, which is no part of their life.
pub(crate) const BACKDATED_MS: u64 = 5 * 60_000;
/// From this size on, a renewal forgets expired members.
const MEMBERS_KEPT: usize = 32;
/// The members that one renewal forgets. Each takes a write.
const FORGOTTEN_MAX: usize = 16;
/// The size at which a family refuses renewals.
pub(crate) const MEMBERS_MAX: usize = 256;
/// Revocations of forgotten members may add this many members, within the size limit of a record.
const LATE_REVOCATIONS_MAX: usize = 64;

/// What the records say about a certificate with a valid chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateStatus {
    /// The certificate proves its name.
    Good,
    /// An enrolment token, which proves nothing but the right to enrol.
    Token,
    /// The certificate or an ancestor is revoked.
    Revoked,
    /// The key of an issuing CA has signed the certificate, but the domain has not issued it.
    Unrecorded,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct CertificateFamily(pub(crate) record::CertificateFamily);

impl CertificateFamily {
    pub(crate) fn record_id(lineage: &Lineage) -> RecordId {
        RecordId::new(Kind::CertificateFamily, lineage.family_id())
    }

    pub(crate) fn members(&self) -> &[FamilyMember] {
        &self.0.members
    }

    /// Searches from the end, because the certificates in use are the newest.
    pub(crate) fn member(&self, serial: &str) -> Option<&FamilyMember> {
        self.members().iter().rfind(|member| member.serial == serial)
    }

    pub(crate) fn status(&self, certificate: &Identity) -> CertificateStatus {
        if self.is_revoked(certificate.lineage(), certificate.serial()) {
            return CertificateStatus::Revoked;
        }
        if !certificate.is_from_issuing_ca() {
            return CertificateStatus::Good;
        }
        let member = self.member(certificate.serial());
        match member.filter(|member| member.tbs_sha256 == certificate.tbs_sha256()) {
            None => CertificateStatus::Unrecorded,
            Some(member) if member.is_token => CertificateStatus::Token,
            Some(_) => CertificateStatus::Good,
        }
    }

    /// Whether the replacement of the name's credentials at `replaced_ms` has revoked a certificate
    /// of this family. The domain may never have seen a certificate of another CA, so only the start
    /// of its validity can show that it is newer.
    pub(crate) fn is_replaced(&self, serial: &str, not_before_ms: u64, replaced_ms: u64) -> bool {
        if replaced_ms == 0 {
            return false;
        }
        match self.member(serial).filter(|member| !member.tbs_sha256.is_empty()) {
            Some(_) => self.0.replaced_ms != replaced_ms,
            None => not_before_ms <= replaced_ms,
        }
    }

    /// Whether the family began with an enrolment token. Any other family says that share holders have
    /// approved it, or keeps the certificate that it began with, which another CA has signed.
    pub(crate) fn began_with_token(&self) -> bool {
        if self.0.is_approved {
            return false;
        }
        let is_origin = |it: &FamilyMember| it.tbs_sha256.is_empty() && it.revoked_ms == 0;
        let is_live = |it: &FamilyMember| it.revoked_ms == 0;
        self.members().iter().any(|it| it.is_token)
            || self.members().iter().any(is_live) && !self.members().iter().any(is_origin)
    }

    /// A forgotten certificate counts as revoked if it may descend from a revoked member. So does a
    /// client's first certificate, if a restore has lost its renewal and the successor is revoked.
    pub(crate) fn is_revoked(&self, lineage: &Lineage, serial: &str) -> bool {
        if let Some(member) = self.member(serial) {
            return member.revoked_ms != 0;
        }
        let is_first_of_client = lineage.is_of_client() && lineage.generation() == 0;
        self.members().iter().filter(|member| member.revoked_ms != 0).any(|member| {
            let revoked = lineage.of_relative(&member.serial);
            let is_lost_successor = member.tbs_sha256.is_empty() && revoked.generation() == 1;
            revoked.may_precede(lineage) || is_first_of_client && is_lost_successor
        })
    }

    /// Whether an attacker with the files of `leaked` can hold `serial` through the *previous pair*,
    /// which a renewal leaves beside the new certificate. That is the predecessor of `leaked`, and
    /// all that was renewed from the predecessor after `leaked`.
    ///
    /// `keeps_previous` is the flag in the entry of a client. A node keeps each predecessor that the
    /// issuing CA has made.
    pub(crate) fn leaks_with(
        &self,
        serial: &str,
        leaked: &str,
        lineage: &Lineage,
        keeps_previous: bool,
    ) -> bool {
        let other = lineage.of_relative(serial);
        let generation_min = if lineage.is_of_client() { 1 } else { 2 };
        if other.family_id() != lineage.family_id() || lineage.generation() < generation_min {
            return false;
        }
        let is_recent = other.generation() + 1 >= lineage.generation();
        let is_issuance = |it: &FamilyMember| it.serial == leaked && !it.tbs_sha256.is_empty();
        // Without the record of the renewal, any certificate of its time may be the predecessor.
        let Some(position) = self.members().iter().position(is_issuance) else { return is_recent };
        if lineage.is_of_client() && !keeps_previous {
            return false;
        }
        let parent = &self.members()[position].parent;
        let mut later = self.members()[position + 1..].iter().filter(|it| it.parent == *parent);
        serial == parent && is_recent
            || later
                .any(|it| self.descends_from(serial, &it.serial, &lineage.of_relative(&it.serial)))
    }

    /// Revokes exactly the members with these `serials`.
    pub(crate) fn revoke_members(&mut self, serials: &[String], now_ms: u64) {
        for member in &mut self.0.members {
            if member.revoked_ms == 0 && serials.contains(&member.serial) {
                member.revoked_ms = now_ms;
            }
        }
    }

    /// Whether `serial` is the certificate `ancestor`, which has `lineage`, or a descendant. If the
    /// family has forgotten either certificate, every later generation counts.
    pub(crate) fn descends_from(&self, serial: &str, ancestor: &str, lineage: &Lineage) -> bool {
        let (Some(member), Some(_)) = (self.member(serial), self.member(ancestor)) else {
            return serial == ancestor || lineage.may_precede(&lineage.of_relative(serial));
        };
        let line = std::iter::successors(Some(member), |member| self.member(&member.parent));
        line.take(self.members().len()).any(|member| member.serial == ancestor)
    }

    /// Revokes `serial` and its descendants, and returns their serials.
    pub(crate) fn revoke(
        &mut self,
        (serial, lineage): (&str, &Lineage),
        not_after_ms: u64,
        now_ms: u64,
    ) -> Vec<String> {
        let serials = self.members().iter().map(|member| member.serial.clone());
        let mut revoked: Vec<_> =
            serials.filter(|member| self.descends_from(member, serial, lineage)).collect();
        if self.member(serial).is_none() {
            revoked.insert(0, serial.to_owned());
            // The first certificate of a family with members is a member or has expired, so a full
            // family leaves out only certificates that no node accepts.
            if self.members().len() < MEMBERS_MAX + LATE_REVOCATIONS_MAX {
                let serial = serial.to_owned();
                self.0.members.push(FamilyMember { serial, not_after_ms, ..Default::default() });
            }
        }
        self.revoke_members(&revoked, now_ms);
        revoked
    }

    /// Records that the issuing CA has made `issued`, from `parent` or as an enrolment token.
    pub(crate) fn add(&mut self, issued: &Identity, parent: Option<&Identity>) {
        if let Some(origin) = parent.filter(|parent| self.member(parent.serial()).is_none()) {
            self.0.members.push(FamilyMember {
                serial: origin.serial().to_owned(),
                not_after_ms: end_ms(origin),
                ..Default::default()
            });
        }
        self.push_issued(issued, parent.map(Identity::serial), parent.is_none());
    }

    /// Records a certificate of the issuing CA that has no parent, and is no token.
    pub(crate) fn add_first(&mut self, issued: &Identity) {
        self.push_issued(issued, None, false);
    }

    /// Records a certificate whose issuance a recovery has lost. It does not name its parent, so it
    /// descends from the newest member of an earlier generation, or else from `origin`.
    pub(crate) fn add_lost(&mut self, issued: &Identity, origin: &Identity) {
        let lineage = issued.lineage();
        let precedes = |it: &&FamilyMember| lineage.of_relative(&it.serial).may_precede(lineage);
        let parent = self.members().iter().rfind(precedes).map(|it| it.serial.clone());
        match parent {
            None if origin.lineage().may_precede(lineage) => self.add(issued, Some(origin)),
            parent => self.push_issued(issued, parent.as_deref(), false),
        }
    }

    /// Records the enrolment of a machine, whose token is in another family. A repetition descends
    /// from the newest member, so that the revocation of any certificate of the machine covers it.
    pub(crate) fn add_machine(&mut self, issued: &Identity, token: &Identity) {
        let parent =
            self.members().last().map_or(token.serial(), |newest| &newest.serial).to_owned();
        self.push_issued(issued, Some(&parent), false);
    }

    fn push_issued(&mut self, issued: &Identity, parent: Option<&str>, is_token: bool) {
        self.0.members.push(FamilyMember {
            serial: issued.serial().to_owned(),
            parent: parent.unwrap_or_default().to_owned(),
            tbs_sha256: issued.tbs_sha256().to_vec(),
            not_after_ms: end_ms(issued),
            revoked_ms: 0,
            is_token,
        });
    }

    /// Removes the oldest expired certificates of the issuing CA from a large family, and returns
    /// their serials. The children of such a certificate move to its parent.
    pub(crate) fn forget_expired(&mut self, now_ms: u64) -> Vec<String> {
        let is_expired = |it: &FamilyMember| !it.tbs_sha256.is_empty() && it.not_after_ms < now_ms;
        let mut forgotten = Vec::new();
        while self.members().len() >= MEMBERS_KEPT && forgotten.len() < FORGOTTEN_MAX {
            let Some(position) = self.members().iter().position(is_expired) else { break };
            let gone = self.0.members.remove(position);
            for child in self.0.members.iter_mut().filter(|it| it.parent == gone.serial) {
                child.parent.clone_from(&gone.parent);
            }
            forgotten.push(gone.serial);
        }
        forgotten
    }
}

/// Unix seconds as milliseconds. A time before 1970 becomes 0.
pub(crate) fn unix_ms(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(1000)
}

/// The end of a certificate's validity, in Unix milliseconds.
pub(crate) fn end_ms(certificate: &Identity) -> u64 {
    unix_ms(certificate.not_after())
}
