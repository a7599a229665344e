//! The certificates that each client still depends on.
//!
//! The inventory also has those that a client has *given up*: it has got a successor, and has not used
//! the old certificate since. Each machine of a service has a family of its own, so the renewals of one
//! machine do not hide the end of another.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use conclave_input::time::DAY_MS;
use conclave_pki::lineage::Lineage;
use conclave_proto::CertificateState;
use conclave_proto::v1::{CertificateInfo, PrincipalInfo};

use super::facts::Facts;
use super::row::Span;
use crate::model::certificate_family::BACKDATED_MS;

/// How long the inventory keeps a certificate after its end, unless it is the last of its client.
pub(crate) const KEPT_MS: u64 = 30 * DAY_MS;
/// A client may still use a certificate this long after its successor, and nodes record a use late.
const CHANGEOVER_MS: u64 = 10 * 60_000;

/// Whether an entry of the inventory is a certificate with known dates, of a client that still exists.
pub fn is_client_certificate(info: &CertificateInfo) -> bool {
    info.kind == "client"
        && info.token.is_none()
        && info.not_after_ms != 0
        && !info.is_principal_removed
        && !info.is_in(CertificateState::PrincipalRemoved)
}

/// The expiry of a certificate, or its revocation if that came first.
pub fn last_valid_ms(info: &CertificateInfo) -> u64 {
    match info.revoked_ms {
        0 => info.not_after_ms,
        revoked_ms => revoked_ms.min(info.not_after_ms),
    }
}

/// Whether `principal` has a valid certificate, or may have one that the domain has never seen. An
/// empty `inventory` is one that could not be read.
pub fn may_sign_in(principal: &PrincipalInfo, inventory: &[CertificateInfo]) -> bool {
    let is_own = |it: &&CertificateInfo| {
        it.name == principal.name && it.kind == "client" && !it.has_no_rights
    };
    let mut known = inventory.iter().filter(is_own).peekable();
    match known.peek() {
        None => principal.enrolment.is_none() || inventory.is_empty(),
        Some(_) => known.any(|it| it.is_in(CertificateState::Valid)),
    }
}

/// A certificate in the inventory.
pub(super) struct HeldCertificate<'a> {
    pub(super) info: &'a CertificateInfo,
    lineage: Lineage,
}

impl HeldCertificate<'_> {
    pub(super) fn span(&self) -> Span {
        let backdated_ms = if self.info.issued_by_domain { BACKDATED_MS } else { 0 };
        Span { start_ms: self.info.not_before_ms + backdated_ms, end_ms: last_valid_ms(self.info) }
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.info.is_in(CertificateState::Revoked)
    }

    pub(super) fn works(&self, now_ms: u64) -> bool {
        !self.is_revoked() && now_ms <= self.info.not_after_ms
    }

    /// An enrolment is no renewal, although the token counts as a generation.
    pub(super) fn is_renewed(&self) -> bool {
        self.lineage.generation() > u32::from(self.info.descends_from_token)
    }

    fn is_idle_since(&self, next: &Self) -> bool {
        self.info.last_use_ms <= next.info.first_use_ms.max(next.span().start_ms) + CHANGEOVER_MS
    }

    /// For a certificate of the same family. A retried renewal leaves a sibling that nobody has.
    fn yields_to_relative(&self, next: &Self) -> bool {
        let order =
            |it: &Self| (it.lineage.generation(), it.info.not_before_ms, it.info.first_use_ms);
        order(next) > order(self) && self.is_idle_since(next)
    }

    /// For the first certificate of another family. A token adds a machine beside those that work.
    fn yields_to_first(&self, next: &Self) -> bool {
        let is_later = match next.info.descends_from_token {
            true => next.span().start_ms > self.info.not_after_ms,
            false if next.info.issued_by_domain => {
                next.info.not_before_ms > self.info.not_before_ms
            }
            // Another CA may backdate, so the first use has to show which is the newer one.
            false => {
                next.info.not_after_ms > self.info.not_after_ms
                    && next.info.first_use_ms >= self.info.last_use_ms.max(self.span().start_ms)
            }
        };
        is_later && self.is_idle_since(next)
    }
}

/// The certificates that a client has not given up, the latest end first. Never empty.
pub(super) type Holding<'a> = Vec<HeldCertificate<'a>>;

/// The certificates of all clients in the inventory.
#[derive(Default)]
pub(super) struct Holdings<'a> {
    pub(super) of_principals: BTreeMap<&'a str, Holding<'a>>,
    /// Also has the certificates that never get the rights of their name.
    pub(super) without_principal: BTreeMap<&'a str, Holding<'a>>,
}

impl<'a> Holdings<'a> {
    pub(super) fn new(facts: &'a Facts) -> Self {
        let records = &facts.records;
        let people =
            records.accounts.iter().flat_map(|it| &it.people).flat_map(|it| &it.principals);
        let principals: BTreeSet<&str> =
            records.principals.iter().chain(people).map(|it| it.name.as_str()).collect();
        let mut holdings = Self::default();
        for info in records.inventory.iter().flatten().filter(|it| is_client_certificate(it)) {
            let table = match principals.contains(info.name.as_str()) && !info.has_no_rights {
                true => &mut holdings.of_principals,
                // A node before 0.6 does not tell that the principal of an expired one was removed.
                false if info.descends_from_token => continue,
                false => &mut holdings.without_principal,
            };
            let lineage = Lineage::new(&format!("client/{}", info.name), &info.serial);
            table.entry(info.name.as_str()).or_default().push(HeldCertificate { info, lineage });
        }
        holdings.of_principals.values_mut().for_each(remove_given_up);
        holdings.without_principal.values_mut().for_each(remove_given_up);
        holdings
    }

    /// The certificate with which `principal` can sign in longest. `None` if it may have one that the
    /// domain has never seen.
    pub(super) fn find_last_span(&self, principal: &PrincipalInfo) -> Option<Span> {
        match self.of_principals.get(principal.name.as_str()) {
            Some(held) => held.first().map(HeldCertificate::span),
            // Version 0.5 has deleted the entry of a certificate that had long expired.
            None => principal.enrolment.as_ref().map(|_| Span::default()),
        }
    }

    pub(super) fn may_sign_in(&self, principal: &PrincipalInfo, now_ms: u64) -> bool {
        match self.of_principals.get(principal.name.as_str()) {
            Some(held) => held.iter().any(|it| it.works(now_ms)),
            None => principal.enrolment.is_none(),
        }
    }
}

fn remove_given_up(held: &mut Holding<'_>) {
    let mut families: BTreeMap<[u8; 16], Vec<&HeldCertificate<'_>>> = BTreeMap::new();
    for certificate in held.iter() {
        families.entry(certificate.lineage.family_id()).or_default().push(certificate);
    }
    let firsts = Vec::from_iter(held.iter().filter(|it| !it.is_renewed() && !it.is_revoked()));
    let mut is_needed = Vec::new();
    for it in held.iter() {
        let family = it.lineage.family_id();
        let mut strangers = firsts.iter().filter(|next| next.lineage.family_id() != family);
        is_needed.push(
            !families[&family].iter().any(|next| it.yields_to_relative(next))
                && !strangers.any(|next| it.yields_to_first(next)),
        );
    }
    // Certificates of different CAs can each seem to follow the other.
    if is_needed.contains(&true) {
        let mut is_needed = is_needed.into_iter();
        held.retain(|_| is_needed.next() == Some(true));
    }
    held.sort_by_key(|it| Reverse(last_valid_ms(it.info)));
}
