//! The rows of the certificates in the inventory, whether or not they are in use.

use std::collections::BTreeMap;

use conclave_proto::Feature;
use conclave_proto::v1::PrincipalInfo;

use super::facts::Facts;
use super::holdings::{HeldCertificate, Holdings, KEPT_MS};
use super::remedy::checked;
use super::row::{Actor, NextStep, Row, RowKind, Span};
use crate::model::access::{BuiltInRole, TokenKind};

/// The flags of a token from the last person of a team.
const AS_SUCCESSOR: &str = "--replace --successor";

pub(super) fn list_clients(facts: &Facts, holdings: &Holdings<'_>) -> Vec<Row> {
    let mut rows = Vec::new();
    if facts.records.inventory.is_none() {
        return rows;
    }
    let mut people: BTreeMap<&str, Vec<&PrincipalInfo>> = BTreeMap::new();
    for principal in &facts.records.principals {
        if may_approve(principal, facts.requires_marks())
            && holdings.may_sign_in(principal, facts.now_ms)
        {
            people.entry(facts.account_of(&principal.name)).or_default().push(principal);
        }
    }
    for principal in &facts.records.principals {
        let account = facts.account_of(&principal.name);
        let people = people.get(account).map(Vec::as_slice).unwrap_or_default();
        let held = holdings.of_principals.get(principal.name.as_str());
        let held = held.map(Vec::as_slice).unwrap_or_default();
        rows.extend(KnownClient { facts, principal, account, people, held }.list_rows());
    }
    for (name, held) in &holdings.without_principal {
        let account = facts.account_of(name);
        if facts.records.has_all_accounts || account == facts.status.caller_account {
            let listed = list_without_principal(facts, name, held);
            rows.extend(listed.into_iter().map(|row| Row { account: account.to_owned(), ..row }));
        }
    }
    rows
}

/// Whether `principal` can be the second person of its account.
pub(super) fn may_approve(principal: &PrincipalInfo, requires_marks: bool) -> bool {
    if requires_marks { principal.marked } else { BuiltInRole::has_administrator(&principal.roles) }
}

pub(super) fn is_operator(principal: &PrincipalInfo) -> bool {
    BuiltInRole::Operator.is_in(&principal.roles)
}

/// The certificates that have a row while their client `works` in some way: an expired one is taken
/// for abandoned after a while. Otherwise only the last one has a row, for good.
fn select<'a, 'b>(
    held: &'a [HeldCertificate<'b>],
    works: bool,
    now_ms: u64,
) -> Vec<&'a HeldCertificate<'b>> {
    if !works {
        return Vec::from_iter(held.first());
    }
    let is_recent = |it: &&HeldCertificate<'_>| now_ms <= it.info.not_after_ms + KEPT_MS;
    held.iter().filter(|it| !it.is_revoked()).filter(is_recent).collect()
}

fn revocation(certificate: &HeldCertificate<'_>) -> String {
    let serial = &certificate.info.serial;
    let serial =
        if serial.bytes().all(|it| it.is_ascii_hexdigit()) { serial.as_str() } else { "SERIAL" };
    format!(
        "`conclave certificate revoke {serial} --principal {}`",
        checked(&certificate.info.name)
    )
}

fn list_without_principal(facts: &Facts, name: &str, held: &[HeldCertificate<'_>]) -> Vec<Row> {
    let works = held.iter().any(|it| it.works(facts.now_ms));
    let mut rows = Vec::new();
    for certificate in select(held, works, facts.now_ms).into_iter().filter(|it| !it.is_revoked()) {
        let span = certificate.span();
        let mut step = facts.issue_client(name);
        if step.actor == Actor::ShareHolders {
            step = facts.after_next_ca(span.end_ms, step);
        }
        step.text +=
            &format!(". If nothing needs the certificate, run {}", revocation(certificate));
        let title = format!("the certificate of {name} (not a principal)");
        let row = Row::new(RowKind::ClientWithoutPrincipal, name, title, span, step);
        rows.push(Row { serial: certificate.info.serial.clone(), ..row });
    }
    rows
}

/// A principal, with all that decides on its rows.
struct KnownClient<'a> {
    facts: &'a Facts,
    principal: &'a PrincipalInfo,
    account: &'a str,
    /// Those of its account who can sign in and approve.
    people: &'a [&'a PrincipalInfo],
    held: &'a [HeldCertificate<'a>],
}

impl KnownClient<'_> {
    fn list_rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for certificate in select(self.held, !self.is_locked_out(), self.facts.now_ms) {
            // Whoever revokes a working service has meant to stop it.
            let is_stopped = certificate.is_revoked()
                && certificate.info.revoked_ms <= certificate.info.not_after_ms;
            if self.is_person() || !is_stopped {
                rows.push(self.describe(certificate));
            }
        }
        // Version 0.5 has deleted the entry of a certificate that had long expired.
        if self.held.is_empty() && self.principal.enrolment.is_some() && self.is_locked_out() {
            rows.push(self.to_row(self.kind(false), Span::default(), self.advise_locked_out()));
        }
        rows
    }

    fn describe(&self, certificate: &HeldCertificate<'_>) -> Row {
        let (info, span) = (certificate.info, certificate.span());
        let kind = self.kind(certificate.is_renewed());
        let works = certificate.works(self.facts.now_ms);
        let has_others = self.count_working() > usize::from(works);
        let mut step = match works {
            true => self.facts.renew_client(
                &info.name,
                &info.issuer,
                info.issued_by_domain,
                span.end_ms,
            ),
            false if self.is_locked_out() => self.advise_locked_out(),
            false => self.find_way_back(),
        };
        if kind == RowKind::ClientRenewal && step.actor == Actor::Owner {
            step.actor = Actor::Nobody;
            step.text += ". If an agent or a timer should have done so, read its log";
        }
        if has_others {
            step.text += &format!(". If nobody needs this one, run {}", revocation(certificate));
        }
        let mut row = self.to_row(kind, span, step);
        row.serial.clone_from(&info.serial);
        if has_others {
            row.title = format!("the certificate {} of {}", info.serial, info.name);
        }
        if certificate.is_revoked() {
            row.title = format!("the revoked certificate of {}", info.name);
        }
        row
    }

    fn to_row(&self, kind: RowKind, span: Span, step: NextStep) -> Row {
        let name = &self.principal.name;
        let row = Row::new(kind, name, format!("the certificate of {name}"), span, step);
        Row { account: self.account.to_owned(), ..row }
    }

    fn kind(&self, is_renewed: bool) -> RowKind {
        match self.is_person() {
            true => RowKind::Person,
            false if is_renewed => RowKind::ClientRenewal,
            false => RowKind::Client,
        }
    }

    fn is_approver(&self) -> bool {
        self.facts.records.approvers.contains(&self.principal.name)
    }

    fn is_person(&self) -> bool {
        let PrincipalInfo { marked, roles, .. } = self.principal;
        *marked || BuiltInRole::has_administrator(roles) || self.is_approver()
    }

    fn count_working(&self) -> usize {
        self.held.iter().filter(|it| it.works(self.facts.now_ms)).count()
    }

    /// A service may have needed its certificate only to create an access key.
    fn is_locked_out(&self) -> bool {
        let mut keys = self.principal.access_keys.iter();
        let has_key = keys.any(|it| it.expires_ms == 0 || self.facts.now_ms < it.expires_ms);
        self.count_working() == 0 && (self.is_person() || !has_key)
    }

    fn advise_locked_out(&self) -> NextStep {
        let mut step = self.find_way_back();
        let name = checked(&self.principal.name);
        step.text += &format!(". If nobody needs the name, run `conclave principal remove {name}`");
        step
    }

    /// The way to a new certificate that needs the fewest people.
    fn find_way_back(&self) -> NextStep {
        let Some(flags) = self.find_token_flags() else {
            return self.facts.issue_client(&self.principal.name);
        };
        let name = checked(&self.principal.name);
        let (fingerprint, new_key) = match self.principal.marked {
            true => (
                " --person FINGERPRINT",
                format!(
                    "let {name} get a fingerprint from `conclave certificate enrol --new-key --dir DIR`. Then "
                ),
            ),
            false => ("", String::new()),
        };
        let approver = match flags {
            AS_SUCCESSOR => "a marked operator of the first account",
            _ => "a second person",
        };
        let text = format!(
            "{new_key}run `conclave certificate token {name} {flags}{fingerprint}` as an operator, have \
             {approver} approve, and repeat it. The owner runs `conclave certificate enrol --in \
             {name}.token --dir DIR`"
        );
        NextStep::new(Actor::TwoPeople, text)
    }

    /// `None` if no token is allowed for the principal, or if its account lacks the people for one.
    fn find_token_flags(&self) -> Option<&'static str> {
        let facts = self.facts;
        let others = Vec::from_iter(self.people.iter().filter(|it| it.name != self.principal.name));
        if facts.active_ca().is_none()
            || self.is_approver()
            || !others.iter().any(|it| is_operator(it))
        {
            return None;
        }
        let is_locked_out = self.is_locked_out();
        let has_two = others.len() >= 2;
        if self.principal.marked {
            let may_succeed =
                !self.account.is_empty() && is_locked_out && facts.allows(TokenKind::Successors);
            let flags = if has_two { "--replace" } else { AS_SUCCESSOR };
            (facts.allows(TokenKind::Replacements) && (has_two || may_succeed)).then_some(flags)
        } else if !has_two || is_operator(self.principal) {
            None
        } else if is_locked_out {
            facts.has(Feature::ReplacementTokens).then_some("--replace")
        } else {
            // A replacement would stop the other machines and the access keys.
            facts.allows(TokenKind::Machines).then_some("--machines 1")
        }
    }
}
