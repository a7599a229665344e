//! The calendar, from made-up facts. `certificates/calendar.rs` has the facts of a real domain.

mod clients;
mod end_fields;
mod kinds;

use conclave_input::time::DAY_MS;
use conclave_kms::calendar::{Actor, Facts, Records, Row, RowKind, list_ends};
use conclave_pki::lineage::Lineage;
use conclave_proto::{Feature, v1};

use crate::common::NOW_MS;
use crate::replication::world::strings;

const PAY: &str = "222222222222";

fn day(number: u64) -> u64 {
    NOW_MS + number * DAY_MS
}

/// A first account on day 0, with an issuing CA for 5,000 days that allows everything.
fn site() -> Facts {
    let ca = v1::GetIssuingCaResponse {
        state: "active".to_owned(),
        not_after_ms: day(5_000),
        node_lifetime_seconds: 86_400,
        requires_marks: true,
        tokens: strings(&["machines", "replacements", "successors"]),
        ..Default::default()
    };
    Facts {
        now_ms: day(0),
        status: v1::StatusResponse { feature_level: Feature::LEVEL_MAX, ..Default::default() },
        records: Records { ca: Some(ca), inventory: Some(Vec::new()), ..Records::default() },
        ..Facts::default()
    }
}

fn terms(facts: &mut Facts) -> &mut v1::GetIssuingCaResponse {
    facts.records.ca.as_mut().unwrap()
}

fn inventory(facts: &mut Facts) -> &mut Vec<v1::CertificateInfo> {
    facts.records.inventory.as_mut().unwrap()
}

fn service(name: &str) -> v1::PrincipalInfo {
    v1::PrincipalInfo { name: name.to_owned(), roles: strings(&["key-user"]), ..Default::default() }
}

fn person(name: &str) -> v1::PrincipalInfo {
    v1::PrincipalInfo { roles: strings(&["operator"]), marked: true, ..service(name) }
}

/// A certificate of the offline root, which was used only on its first day.
fn certificate(name: &str, first_day: u64, last_day: u64) -> v1::CertificateInfo {
    v1::CertificateInfo {
        kind: "client".to_owned(),
        name: name.to_owned(),
        serial: format!("7{first_day:05}{last_day:06}"),
        state: "valid".to_owned(),
        issuer: "CN=test Conclave CA".to_owned(),
        not_before_ms: day(first_day),
        not_after_ms: day(last_day),
        first_use_ms: day(first_day),
        last_use_ms: day(first_day),
        ..Default::default()
    }
}

/// The successor of `parent`, not yet used.
fn renewal(parent: &v1::CertificateInfo, first_day: u64, last_day: u64) -> v1::CertificateInfo {
    let lineage = Lineage::new(&format!("client/{}", parent.name), &parent.serial);
    v1::CertificateInfo {
        serial: hex::encode(lineage.next_serial([first_day as u8; 6]).unwrap()),
        issued_by_domain: true,
        descends_from_token: parent.descends_from_token,
        not_before_ms: day(first_day) - 5 * 60_000,
        first_use_ms: 0,
        last_use_ms: 0,
        ..certificate(&parent.name, first_day, last_day)
    }
}

/// The first certificate of an enrolled machine.
fn machine(name: &str, first_day: u64, last_day: u64) -> v1::CertificateInfo {
    let token =
        v1::CertificateInfo { descends_from_token: true, ..certificate(name, first_day, last_day) };
    renewal(&token, first_day, last_day)
}

fn revoke(certificate: &mut v1::CertificateInfo, on_day: u64) {
    certificate.state = "revoked".to_owned();
    certificate.revoked_ms = day(on_day);
}

fn add_team(facts: &mut Facts, principals: Vec<v1::PrincipalInfo>) {
    facts.records.accounts.push(v1::AccountInfo {
        id: PAY.to_owned(),
        name: "pay".to_owned(),
        people: Some(v1::AccountPeople { principals }),
        ..Default::default()
    });
}

fn due_rows(facts: &mut Facts, on_day: u64) -> Vec<Row> {
    facts.now_ms = day(on_day);
    list_ends(facts).into_iter().filter(|row| row.is_due(day(on_day))).collect()
}

/// The kind and the subject of each due row.
fn due(facts: &mut Facts, on_day: u64) -> Vec<String> {
    let describe = |row: &Row| format!("{} {}", row.kind.name(), row.subject).trim().to_owned();
    due_rows(facts, on_day).iter().map(describe).collect()
}

#[track_caller]
fn only_due_row(facts: &mut Facts, on_day: u64) -> Row {
    let mut rows = due_rows(facts, on_day);
    assert_eq!(rows.len(), 1, "{rows:#?}");
    rows.remove(0)
}
