//! The calendar in `doctor`: each end is one problem, and an upgrade adds no failure.

use conclave_analysis::health::calendar::{CHECK, Calendar};
use conclave_analysis::health::{Baseline, Observation, Report, Severity, run_checks_with};
use conclave_input::time::DAY_MS;
use conclave_kms::calendar::Records;
use conclave_proto::v1::{self, EndDateKind, FindingKind};
use serde_json::json;

const NOW_MS: u64 = 1_800_000_000_000;

/// Of something that is 2,000 days old.
fn ends_in(kind: EndDateKind, days: u64) -> v1::EndDate {
    let (start_ms, end_ms) = (NOW_MS - 2_000 * DAY_MS, NOW_MS + days * DAY_MS);
    v1::EndDate { kind: kind.into(), start_ms, end_ms, ..Default::default() }
}

fn observe(end_dates: Vec<v1::EndDate>, findings: &[(FindingKind, &str)]) -> Observation {
    let to_finding = |(kind, subject): &(FindingKind, &str)| v1::Finding {
        kind: (*kind).into(),
        subject: (*subject).to_owned(),
        ..Default::default()
    };
    let node = v1::NodeStatus {
        id: "n1".to_owned(),
        role: "voter".to_owned(),
        state: "open".to_owned(),
        has_quorum: true,
        clock_ms: NOW_MS,
        findings: findings.iter().map(to_finding).collect(),
        end_dates,
        ..Default::default()
    };
    let status = v1::StatusResponse { initialized: true, nodes: vec![node], ..Default::default() };
    Observation { status, is_unproven: false, time_ms: NOW_MS..=NOW_MS, client_expiry: None }
}

/// With an issuing CA that ends in 10 days, and a certificate of `name` that is in use and ends in 5.
fn records(name: &str) -> Records {
    let ca = v1::GetIssuingCaResponse {
        state: "active".to_owned(),
        not_after_ms: NOW_MS + 10 * DAY_MS,
        ..Default::default()
    };
    let certificate = v1::CertificateInfo {
        kind: "client".to_owned(),
        name: name.to_owned(),
        serial: "01".to_owned(),
        state: "valid".to_owned(),
        not_after_ms: NOW_MS + 5 * DAY_MS,
        last_use_ms: NOW_MS,
        ..Default::default()
    };
    Records { ca: Some(ca), inventory: Some(vec![certificate]), ..Records::default() }
}

/// The checks that have rows.
fn report(seen: &Observation, calendar: &Calendar) -> Report {
    let mut checks = run_checks_with(seen, calendar);
    checks.retain(|(name, _)| ["certificates", "shares"].contains(name));
    Report { checks, ..Report::default() }
}

fn problems(seen: &Observation, records: Records) -> Vec<String> {
    let calendar = seen.to_calendar(records);
    let all = report(seen, &calendar).problems().into_iter().chain(calendar.problems_of(CHECK));
    all.map(|it| format!("{} {}", it.code, it.subject).trim().to_owned()).collect()
}

#[test]
fn a_row_takes_the_place_of_a_finding_under_the_same_code() {
    let findings = [
        (FindingKind::IssuingCaEnding, "ca"),
        (FindingKind::XksCertificate, ""),
        (FindingKind::CertificatesExpiring, ""),
    ];
    let seen = observe(vec![ends_in(EndDateKind::Xks, 20)], &findings);
    let expected = ["issuing-ca-ending", "xks-certificate n1", "certificates-expiring app"];
    assert_eq!(problems(&seen, records("app")), expected);
    let without_rights =
        ["xks-certificate n1", "issuing-ca-ending n1 ca", "certificates-expiring n1"];
    assert_eq!(problems(&seen, Records::default()), without_rights);
}

#[test]
fn the_first_account_still_hears_of_a_teams_certificates_but_not_of_their_names() {
    let mut seen = observe(Vec::new(), &[(FindingKind::CertificatesExpiring, "")]);
    seen.status.further_accounts = 1;
    let pay =
        v1::AccountInfo { id: "222222222222".into(), name: "pay".into(), ..Default::default() };
    let records = Records { accounts: vec![pay], ca: None, ..records("pay.api") };
    assert_eq!(problems(&seen, records), ["certificates-expiring accounts"]);
}

#[test]
fn a_proof_has_one_code_before_its_end_and_another_after_it() {
    for (age_days, expected) in [
        (59, &[][..]),
        (60, &["share-proof-expiry operator share 1"]),
        (91, &["share-not-proved operator share 1"]),
    ] {
        let proved_ms = NOW_MS - age_days * DAY_MS;
        let proof = v1::OperatorShareStatus {
            share: 1,
            proved_ms,
            is_proved: age_days <= 90,
            valid_until_ms: proved_ms + 90 * DAY_MS,
        };
        let mut seen = observe(Vec::new(), &[]);
        seen.status.restart_readiness =
            Some(v1::RestartReadiness { operator_shares: vec![proof], ..Default::default() });
        assert_eq!(problems(&seen, Records::default()), expected);
    }
}

#[test]
fn a_row_that_the_older_version_could_not_report_does_not_fail_an_upgrade() {
    let records = || Records { ca: Some(Default::default()), ..Records::default() };
    let failures = |before: &Observation, certificate_days| {
        let baseline = Baseline::new(&before.status, &[], &before.to_calendar(records()));
        let dates = [
            (EndDateKind::Certificate, certificate_days),
            (EndDateKind::Configured, 70),
            (EndDateKind::RootCa, 300),
        ];
        let after = observe(dates.map(|(kind, days)| ends_in(kind, days)).to_vec(), &[]);
        let calendar = after.to_calendar(records());
        let mut report = report(&after, &calendar);
        report.compare_problems(&baseline.list_known_problems(&calendar));
        let failures = report.problems().into_iter().filter(|it| it.severity == Severity::Failure);
        Vec::from_iter(failures.map(|it| it.code))
    };
    let older = observe(Vec::new(), &[]);
    assert_eq!(failures(&older, 60), [""; 0]);
    assert_eq!(failures(&older, 10), ["certificate-expiry"]);
    let newer = observe(vec![ends_in(EndDateKind::Certificate, 900)], &[]);
    assert_eq!(
        failures(&newer, 60),
        ["certificate-expiry", "configured-certificate-expiry", "ca-expiry"]
    );
}

#[test]
fn the_json_has_rows_that_are_not_due_and_the_text_names_the_next_end() {
    let dates = vec![ends_in(EndDateKind::Certificate, 200), ends_in(EndDateKind::RootCa, 900)];
    let calendar = observe(dates, &[]).to_calendar(Records::default());
    assert_eq!(
        calendar.describe_next().unwrap(),
        "the certificate of n1 ends at 2027-08-03T08:00:00Z"
    );
    let root = json!(calendar.to_json())["rows"][1].take();
    assert_eq!((&root["kind"], &root["needs"]), (&json!("root-ca"), &json!("ceremony")));
    assert_eq!((&root["is_due"], &root["due_ms"]), (&json!(false), &json!(NOW_MS + 535 * DAY_MS)));
}
