//! The rows that tell the first account when a further account runs out of people.
//!
//! An account with two people helps itself, and one without people cannot even run `doctor`.

use std::cmp::Reverse;

use conclave_proto::v1::{AccountInfo, PrincipalInfo};

use super::clients::{is_operator, may_approve};
use super::facts::Facts;
use super::holdings::Holdings;
use super::remedy::checked;
use super::row::{Actor, NextStep, Row, RowKind, Span};
use crate::model::access::TokenKind;

/// A person, and the certificate with which they can sign in longest.
struct TeamMember<'a> {
    principal: &'a PrincipalInfo,
    /// `None` for a certificate that the domain has never seen, which may last longest of all.
    span: Option<Span>,
}

impl TeamMember<'_> {
    fn end_ms(&self) -> u64 {
        self.span.map_or(u64::MAX, |span| span.end_ms)
    }
}

pub(super) fn list_teams(facts: &Facts, holdings: &Holdings<'_>) -> Vec<Row> {
    let accounts = facts.records.accounts.iter().filter(|_| facts.records.inventory.is_some());
    accounts.filter_map(|account| describe_team(facts, holdings, account)).collect()
}

fn describe_team(facts: &Facts, holdings: &Holdings<'_>, account: &AccountInfo) -> Option<Row> {
    let principals = &account.people.as_ref()?.principals;
    // An account without any mark can sign in, and its own `doctor` asks for the marks.
    let by_marks = facts.requires_marks() && principals.iter().any(|it| it.marked);
    let mut people: Vec<_> = principals
        .iter()
        .filter(|it| may_approve(it, by_marks))
        .map(|principal| TeamMember { principal, span: holdings.find_last_span(principal) })
        .collect();
    people.sort_by_key(|it| Reverse(it.end_ms()));
    let name = &account.name;
    if people.iter().all(|it| it.end_ms() < facts.now_ms) {
        let span = people.first().and_then(|it| it.span).unwrap_or_default();
        let title = format!("the time in which a person of the account {name} can sign in");
        let step = bring_back(facts, name, &people);
        return Some(Row::new(RowKind::AccountLockedOut, name, title, span, step));
    }
    let operator = people.iter().find(|it| is_operator(it.principal));
    let span = match (people.get(1), operator) {
        (Some(second), Some(operator)) if operator.end_ms() < second.end_ms() => operator.span?,
        (Some(second), Some(_)) => second.span?,
        _ => Span::default(),
    };
    let has_operator = operator.is_some_and(|it| facts.now_ms <= it.end_ms());
    let step = if facts.now_ms <= span.end_ms && facts.active_ca().is_some() {
        let text = "ask the account's people to run `conclave certificate renew`; their own \
            `conclave doctor` names who is due";
        facts.after_next_ca(span.end_ms, NextStep::new(Actor::Owner, text))
    } else if has_operator && by_marks && facts.allows(TokenKind::Successors) {
        let absent = people.iter().find(|it| it.end_ms() < facts.now_ms);
        let who = match absent.filter(|_| facts.allows(TokenKind::Replacements)) {
            Some(absent) => format!("{} --replace", checked(&absent.principal.name)),
            None => format!("{}.new-name --role operator", checked(name)),
        };
        let text = format!(
            "ask the account's last operator to run `conclave certificate token {who} --successor \
             --person FINGERPRINT`, and approve the request as a marked operator. The colleague gets \
             the fingerprint from `conclave certificate enrol --new-key --dir DIR`"
        );
        NextStep::new(Actor::TwoPeople, text)
    } else {
        people.retain(|it| it.end_ms() <= span.end_ms.max(facts.now_ms));
        bring_back(facts, name, &people)
    };
    let title = format!("the time in which the account {name} has an operator and a second person");
    Some(Row::new(RowKind::AccountPeople, name, title, span, step))
}

/// A certificate for one of the `absent`, preferably an operator. The first account can list the name
/// of everybody who has had one.
fn bring_back(facts: &Facts, account: &str, absent: &[TeamMember<'_>]) -> NextStep {
    let account = checked(account);
    if let Some(person) = absent.iter().find(|it| is_operator(it.principal)).or(absent.first()) {
        return facts.issue_client(&person.principal.name);
    }
    let name = format!("{account}.new-name");
    let issuance = facts.issue_client(&name);
    let mark = match facts.requires_marks() {
        true => format!(
            ", and let the share holders mark it with `conclave certificate ca enable --person {name}`"
        ),
        false => String::new(),
    };
    let text = format!(
        "run `conclave account add-operator {account} --operator {name}`{mark}. Then {}. If nobody \
         needs the account, run `conclave account remove {account}`",
        issuance.text
    );
    NextStep::new(issuance.actor, text)
}
