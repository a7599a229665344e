//! Which certificates of a client have a row, who sees it, and the way back after its end.

use conclave_kms::calendar::{OwnCertificate, may_sign_in};

use super::*;

const NOTHING: [&str; 0] = [];

/// A site whose two operators have certificates that the domain has never seen.
fn site_with(principal: v1::PrincipalInfo, certificates: Vec<v1::CertificateInfo>) -> Facts {
    let mut facts = site();
    facts.records.principals = vec![person("olga"), person("otto"), principal];
    *inventory(&mut facts) = certificates;
    facts
}

#[test]
fn a_renewal_clears_the_row_unless_somebody_goes_on_using_the_old_certificate() {
    let first = certificate("ada", 0, 100);
    let mut facts = site_with(person("ada"), vec![first.clone()]);
    assert_eq!(due(&mut facts, 90), ["person ada"]);
    inventory(&mut facts).push(renewal(&first, 90, 400));
    assert_eq!(due(&mut facts, 90), NOTHING);

    inventory(&mut facts)[0].last_use_ms = day(91);
    let row = only_due_row(&mut facts, 91);
    assert!(row.remedy.contains(&format!("revoke {} --principal ada", first.serial)), "{row:?}");
}

#[test]
fn a_short_renewal_is_not_hidden_by_the_longer_certificate_that_it_has_replaced() {
    let first = certificate("ada", 0, 365);
    let mut facts = site_with(person("ada"), vec![renewal(&first, 1, 31), first]);
    assert_eq!(only_due_row(&mut facts, 25).end_ms, day(31));
}

#[test]
fn a_certificate_by_hand_clears_the_row_at_its_first_use() {
    let mut facts = site_with(person("ada"), vec![certificate("ada", 0, 100)]);
    assert_eq!(due(&mut facts, 110), ["person ada"]);
    inventory(&mut facts).push(certificate("ada", 110, 400));
    assert_eq!(due(&mut facts, 110), NOTHING);
}

#[test]
fn the_renewals_of_one_machine_do_not_hide_another() {
    let (idle, busy) = (machine("app", 0, 100), machine("app", 1, 101));
    let renewed = renewal(&busy, 50, 400);
    let with_two_machines =
        || site_with(service("app"), vec![idle.clone(), busy.clone(), renewed.clone()]);
    let mut facts = with_two_machines();
    assert_eq!(only_due_row(&mut facts, 90).serial, idle.serial);
    let row = only_due_row(&mut facts, 101);
    assert!(row.remedy.contains("token app --machines 1") && !row.remedy.contains("--replace"));
    assert_eq!(due(&mut facts, 131), NOTHING, "the service works without it");

    revoke(&mut inventory(&mut facts)[0], 101);
    assert_eq!(due(&mut facts, 101), NOTHING);
    let mut facts = with_two_machines();
    inventory(&mut facts).push(machine("app", 101, 400));
    assert_eq!(due(&mut facts, 101), NOTHING);
}

#[test]
fn a_revocation_clears_an_expired_name_only_if_it_has_no_principal() {
    let mut facts =
        site_with(service("app"), vec![certificate("app", 0, 9), certificate("link", 0, 10)]);
    assert_eq!(due(&mut facts, 900), ["client app", "client-without-principal link"]);
    inventory(&mut facts).iter_mut().for_each(|it| revoke(it, 900));
    assert_eq!(due(&mut facts, 900), ["client app"]);
    facts.records.principals.pop();
    inventory(&mut facts)[0].is_principal_removed = true;
    assert_eq!(due(&mut facts, 900), NOTHING);
}

#[test]
fn a_revoked_person_has_a_row_and_a_service_that_was_stopped_has_none() {
    for (principal, expected) in [(person("ada"), &["person ada"][..]), (service("ada"), &[])] {
        let mut facts = site_with(principal, vec![certificate("ada", 0, 100)]);
        revoke(&mut inventory(&mut facts)[0], 5);
        assert_eq!(due(&mut facts, 6), expected);
    }
}

#[test]
fn a_service_that_lives_on_an_access_key_is_not_told_to_replace_it() {
    let access_keys = vec![v1::AccessKeyInfo::default()];
    let principal = v1::PrincipalInfo { access_keys, ..service("xks") };
    let mut facts = site_with(principal, vec![certificate("xks", 0, 100)]);
    assert!(!only_due_row(&mut facts, 101).remedy.contains("--replace"));
    assert_eq!(due(&mut facts, 131), NOTHING);
}

#[test]
fn a_certificate_without_rights_never_counts_for_the_principal_of_its_name() {
    let expired = v1::CertificateInfo { state: "expired".into(), ..certificate("ada", 0, 100) };
    let without_rights =
        v1::CertificateInfo { has_no_rights: true, ..certificate("ada", 50, 4_000) };
    let mut facts = site_with(person("ada"), vec![expired, without_rights]);
    assert_eq!(due(&mut facts, 101), ["person ada"]);
    assert!(!may_sign_in(&person("ada"), inventory(&mut facts)));
}

#[test]
fn an_enrolled_principal_whose_entries_an_older_version_has_deleted_is_locked_out() {
    let enrolled = v1::PrincipalInfo { enrolment: Some(Default::default()), ..service("app") };
    assert!(!may_sign_in(&enrolled, &[certificate("olga", 0, 100)]));
    assert_eq!(due(&mut site_with(enrolled, Vec::new()), 1), ["client app"]);
}

#[test]
fn the_way_back_is_the_easiest_one_that_the_terms_and_the_colleagues_allow() {
    const TOKEN: &str = "token ada --replace`";
    const PERSON: &str = "token ada --replace --person FINGERPRINT";
    const SUCCESSOR: &str = "token ada --replace --successor --person FINGERPRINT` as an operator, \
        have a marked operator of the first account approve";
    const APPROVED: &str = "--save-change ada.json";
    const OFFLINE: &str = "where the offline CA is";
    type Adjustment = fn(&mut Facts);
    let unmarked = v1::PrincipalInfo { marked: false, ..person("ada") };
    let cases: [(v1::PrincipalInfo, Adjustment, &str); 10] = [
        (service("ada"), |_| {}, TOKEN),
        (person("ada"), |_| {}, PERSON),
        (unmarked, |_| {}, APPROVED),
        (person("ada"), |it| it.records.approvers.push("ada".into()), APPROVED),
        (person("ada"), |it| terms(it).tokens.clear(), APPROVED),
        (person("ada"), |it| it.records.principals[0].marked = false, APPROVED),
        (service("ada"), |it| it.records.principals[0].marked = false, APPROVED),
        (
            person("ada"),
            |it| {
                it.records.principals[0].marked = false;
                it.status.caller_account = PAY.to_owned();
            },
            SUCCESSOR,
        ),
        (
            person("ada"),
            |it| it.status.feature_level = Feature::ReplacedPeople.level() - 1,
            OFFLINE,
        ),
        (service("ada"), |it| terms(it).state = "retired".into(), OFFLINE),
    ];
    for (number, (principal, change, expected)) in cases.into_iter().enumerate() {
        let mut facts = site_with(principal, vec![certificate("ada", 0, 100)]);
        change(&mut facts);
        let remedy = only_due_row(&mut facts, 101).remedy;
        assert!(remedy.contains(expected), "case {number}: {remedy}");
        assert_eq!(remedy.contains("offline"), expected == OFFLINE, "case {number}: {remedy}");
    }
}

#[test]
fn a_certificate_that_ends_with_the_issuing_ca_waits_for_the_next_one() {
    let mut facts = site_with(service("app"), vec![machine("app", 0, 100)]);
    facts.status.caller_account = PAY.to_owned();
    terms(&mut facts).not_after_ms = day(100);
    assert_eq!(only_due_row(&mut facts, 90).actor, Actor::Ceremony);
    terms(&mut facts).not_after_ms = day(1_000);
    assert_eq!(only_due_row(&mut facts, 90).actor, Actor::Owner);
}

#[test]
fn the_callers_certificate_has_one_row_with_and_without_the_inventory() {
    let listed = certificate("ada", 0, 100);
    let date = v1::EndDate {
        kind: v1::EndDateKind::Certificate.into(),
        start_ms: day(0),
        end_ms: day(100),
        ..Default::default()
    };
    let mut facts = site_with(person("ada"), vec![listed.clone()]);
    let v1::CertificateInfo { name, serial, issuer, .. } = listed;
    facts.own = Some(OwnCertificate { name, serial, issuer, end_dates: vec![date] });
    assert!(only_due_row(&mut facts, 90).is_own);
    facts.records = Records::default();
    let row = only_due_row(&mut facts, 90);
    assert!(row.is_own && row.remedy.starts_with("run `conclave certificate renew`"), "{row:?}");
}

#[test]
fn the_first_account_sees_when_a_team_runs_out_of_people_but_not_its_clients() {
    let mut facts = site();
    add_team(&mut facts, vec![person("pay.ada"), person("pay.ben"), person("pay.cy")]);
    assert_eq!(due(&mut facts, 1), NOTHING, "nobody has signed in yet");
    let ends = [("pay.ada", 200), ("pay.ben", 400), ("pay.cy", 600), ("pay.api", 10)];
    inventory(&mut facts).extend(ends.map(|(name, last_day)| certificate(name, 0, last_day)));
    assert_eq!(due(&mut facts, 369), NOTHING);
    for (on_day, kind, command) in [
        (370, RowKind::AccountPeople, "conclave certificate renew"),
        (401, RowKind::AccountPeople, "token pay.ben --replace --successor"),
        (601, RowKind::AccountLockedOut, "conclave pki issue client pay.cy"),
    ] {
        let row = only_due_row(&mut facts, on_day);
        assert_eq!((row.kind, row.subject.as_str(), row.account.as_str()), (kind, "pay", ""));
        assert!(row.remedy.contains(command), "{row:?}");
    }

    // A node counts the team's own rows for the team.
    facts.records.has_all_accounts = true;
    facts.records.principals.push(service("pay.api"));
    let row = only_due_row(&mut facts, 11);
    assert_eq!((row.subject.as_str(), row.account.as_str()), ("pay.api", PAY));
}
