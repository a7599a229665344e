//! Each kind of row comes on time, stays after its end, and goes with its remedy.

use conclave_kms::calendar::{OwnCertificate, to_end_date};
use conclave_pki::Lifetime;
use conclave_proto::v1::EndDateKind;

use super::*;

fn lifetime(first_day: u64, last_day: u64) -> Lifetime {
    let [start, end] = [first_day, last_day].map(|it| (day(it) / 1000).cast_signed());
    Lifetime { start, end }
}

fn node(id: &str, dates: &[(EndDateKind, Lifetime)]) -> v1::NodeStatus {
    let end_dates = dates.iter().map(|(kind, lifetime)| to_end_date(*kind, *lifetime)).collect();
    v1::NodeStatus { id: id.to_owned(), end_dates, ..Default::default() }
}

fn own(dates: &[(EndDateKind, Lifetime)]) -> Option<OwnCertificate> {
    let end_dates = node("", dates).end_dates;
    Some(OwnCertificate {
        name: "ada".into(),
        serial: "01".into(),
        issuer: String::new(),
        end_dates,
    })
}

/// Facts in which one thing of this kind lasts from day 0 to `last_day`.
fn site_with(kind: RowKind, last_day: u64) -> Facts {
    let mut facts = site();
    let life = lifetime(0, last_day);
    let of_node = match kind {
        RowKind::NodeRenewal => EndDateKind::Certificate,
        RowKind::NodeCertificate => {
            terms(&mut facts).node_lifetime_seconds = 0;
            EndDateKind::Certificate
        }
        RowKind::ConfiguredCertificate => {
            terms(&mut facts).node_lifetime_seconds = 0;
            EndDateKind::Configured
        }
        RowKind::XksListener => EndDateKind::Xks,
        RowKind::Link => EndDateKind::Link,
        RowKind::IntermediateCa => EndDateKind::IntermediateCa,
        RowKind::RootCa => EndDateKind::RootCa,
        _ => EndDateKind::Unspecified,
    };
    facts.status.nodes.push(node("n1", &[(of_node, life)]));
    match kind {
        RowKind::NodeRenewal
        | RowKind::NodeCertificate
        | RowKind::ConfiguredCertificate
        | RowKind::XksListener
        | RowKind::Link
        | RowKind::IntermediateCa
        | RowKind::RootCa => {}
        RowKind::IssuingCa => terms(&mut facts).not_after_ms = day(last_day),
        RowKind::KmsSeal => {
            facts.status.nodes[0].kms_seal = Some(v1::KmsSealStatus {
                certificate_not_before: life.start,
                certificate_not_after: life.end,
                certificate_renew_after: life.expiry().renew_after,
                ..Default::default()
            });
        }
        RowKind::CaFile => {
            let certificate = (EndDateKind::Certificate, lifetime(0, 4_900));
            facts.own = own(&[certificate, (EndDateKind::RootCa, life)]);
        }
        RowKind::AgentListener => facts.listener = Some(life),
        RowKind::ClientWithoutPrincipal => {
            inventory(&mut facts).push(certificate("scraper", 0, last_day))
        }
        RowKind::Person | RowKind::Client => {
            let principal = if kind == RowKind::Person { person("ada") } else { service("ada") };
            facts.records.principals.push(principal);
            inventory(&mut facts).push(certificate("ada", 0, last_day));
        }
        RowKind::ClientRenewal => {
            facts.records.principals.push(service("app"));
            inventory(&mut facts).push(renewal(&certificate("app", 0, 1), 0, last_day));
        }
        RowKind::AccessKey => {
            let key = v1::AccessKeyInfo {
                access_key_id: "CK1".into(),
                created_ms: day(0),
                expires_ms: day(last_day),
            };
            facts
                .records
                .principals
                .push(v1::PrincipalInfo { access_keys: vec![key], ..service("app") });
        }
        RowKind::KeyMaterial => facts.records.keys.push(v1::KeyMetadata {
            key_id: "12345678-1234-4234-9234-123456789012".to_owned(),
            creation_date_ms: day(0),
            valid_to_ms: Some(day(last_day)),
            ..Default::default()
        }),
        RowKind::ShareProof => {
            let proof = v1::OperatorShareStatus {
                share: 1,
                proved_ms: day(0),
                is_proved: true,
                valid_until_ms: day(last_day),
            };
            let readiness =
                v1::RestartReadiness { operator_shares: vec![proof], ..Default::default() };
            facts.status.restart_readiness = Some(readiness);
        }
        RowKind::IssuerCa => {
            let following = v1::FollowingInfo {
                ca_not_before_ms: day(0),
                ca_not_after_ms: day(last_day),
                ..Default::default()
            };
            facts.records.issuers.push(v1::IssuerInfo {
                name: "k8s".into(),
                following: Some(following),
                ..Default::default()
            });
        }
        RowKind::AccountPeople | RowKind::AccountLockedOut => {
            add_team(&mut facts, vec![person("pay.ada"), person("pay.ben")]);
            let of_ben = if kind == RowKind::AccountPeople { 4_900 } else { last_day };
            inventory(&mut facts)
                .extend([certificate("pay.ada", 0, last_day), certificate("pay.ben", 0, of_ben)]);
        }
    }
    facts
}

/// The days of notice for a lifetime of 2,000 days, whom the remedy needs, and a part of it.
fn expected(kind: RowKind) -> (u64, Actor, &'static str) {
    match kind {
        RowKind::NodeRenewal => (500, Actor::Nobody, "--save-change n1.json"),
        RowKind::ClientRenewal => (500, Actor::Nobody, "`conclave certificate renew` as app"),
        RowKind::AccessKey => (500, Actor::Owner, "conclave access-key create"),
        RowKind::Person | RowKind::Client => {
            (30, Actor::Owner, "`conclave certificate renew` as ada")
        }
        RowKind::CaFile => (30, Actor::Owner, "new CA file"),
        RowKind::AgentListener => (30, Actor::Owner, "replace its files"),
        RowKind::XksListener => (30, Actor::Owner, "[xks]"),
        RowKind::KmsSeal => (30, Actor::Owner, "[seal.kms]"),
        RowKind::KeyMaterial => (30, Actor::Owner, "conclave key import 12345678-"),
        RowKind::ShareProof => (30, Actor::Owner, "conclave operator prove"),
        RowKind::AccountPeople | RowKind::AccountLockedOut => {
            (30, Actor::Owner, "conclave certificate renew")
        }
        RowKind::NodeCertificate | RowKind::ConfiguredCertificate => {
            (90, Actor::OfflineCa, "conclave pki issue node n1")
        }
        RowKind::Link => (90, Actor::ShareHolders, "links/"),
        RowKind::ClientWithoutPrincipal => (90, Actor::ShareHolders, "--save-change scraper.json"),
        RowKind::IssuerCa => (90, Actor::ShareHolders, "conclave issuer set-keys k8s"),
        RowKind::IssuingCa | RowKind::IntermediateCa => {
            (365, Actor::Ceremony, "conclave certificate ca request")
        }
        RowKind::RootCa => (365, Actor::Ceremony, "conclave pki init"),
    }
}

#[test]
fn each_kind_is_due_from_its_notice_until_something_lasts_longer() {
    for kind in RowKind::ALL.iter().copied() {
        let (notice_days, actor, command) = expected(kind);
        let mut facts = site_with(kind, 2_000);
        assert_eq!(due(&mut facts, 2_000 - notice_days - 1), [""; 0], "{kind:?}");
        let row = only_due_row(&mut facts, 2_000 - notice_days);
        assert_eq!((row.end_ms, row.actor), (day(2_000), actor), "{row:?}");
        assert!(row.remedy.contains(command), "{row:?}");

        let late = only_due_row(&mut facts, 2_500);
        assert!(late.kind == kind && late.has_ended(day(2_500)), "{late:?}");
        assert_eq!(due(&mut site_with(kind, 4_000), 2_500), [""; 0], "{kind:?}");
    }
}

#[test]
fn a_notice_is_at_most_a_quarter_of_the_lifetime_and_a_third_for_a_proof() {
    for kind in RowKind::ALL {
        let notice_ms = if *kind == RowKind::ShareProof { 20_000 } else { 15_000 };
        assert_eq!(kind.notice_ms(60_000), notice_ms, "{kind:?}");
    }
}

#[test]
fn the_guide_has_each_kind_with_its_notice() {
    let guide = include_str!("../../../../../docs/guides/monitoring.md");
    for kind in RowKind::ALL {
        let notice = match kind.notice_ms(10_000 * DAY_MS) / DAY_MS {
            2_500 => "| the last quarter |".to_owned(),
            days => format!("| {days} days |"),
        };
        let name = format!("`{}`", kind.name());
        assert!(
            guide.lines().any(|it| it.contains(&name) && it.contains(&notice)),
            "{name} {notice}"
        );
    }
}

#[test]
fn a_configured_certificate_is_a_row_only_if_its_repair_needs_the_offline_ca() {
    let with = |change: fn(&mut Facts)| {
        let mut facts = site();
        facts.status.nodes.push(node("n1", &[(EndDateKind::Configured, lifetime(0, 60))]));
        change(&mut facts);
        due(&mut facts, 61)
    };
    assert_eq!(with(|_| {}), [""; 0]);
    let obstacles: [fn(&mut Facts); 3] = [
        |facts| facts.status.feature_level = Feature::ApprovedCertificates.level() - 1,
        |facts| terms(facts).node_lifetime_seconds = 0,
        |facts| terms(facts).state = "retired".to_owned(),
    ];
    for obstacle in obstacles {
        assert_eq!(with(obstacle), ["configured-certificate n1"]);
    }
}

#[test]
fn a_ca_has_one_row_however_many_files_have_it() {
    let mut facts = site();
    terms(&mut facts).not_after_ms = day(1_900);
    let dates = [
        (EndDateKind::Certificate, lifetime(1_800, 1_890)),
        (EndDateKind::RootCa, lifetime(0, 2_000)),
        (EndDateKind::IssuingCa, lifetime(0, 1_900)),
    ];
    // A node of version 0.5 tells only the first end in its chain.
    let older = v1::NodeStatus { ca_not_after: lifetime(0, 1_900).end, ..node("n3", &[]) };
    facts.status.nodes = vec![node("n1", &dates), node("n2", &dates), older];
    facts.own = own(&dates);
    assert_eq!(due(&mut facts, 1_801), ["issuing-ca", "root-ca n1, n2, n3"]);
    facts.records = Records::default();
    assert_eq!(due(&mut facts, 1_801), ["issuing-ca", "root-ca n1, n2, n3"]);

    // A team can do nothing about them, and hears of its own files in time.
    facts.status.nodes.clear();
    facts.status.caller_account = PAY.to_owned();
    assert_eq!(due(&mut facts, 1_801), [""; 0]);
    assert_eq!(due(&mut facts, 1_870), ["client ada", "ca-file ada"]);
}

#[test]
fn no_text_of_an_impostor_reaches_a_command() {
    let mut facts = site_with(RowKind::NodeCertificate, 100);
    facts.status.nodes[0].id = "n1; rm -r data".to_owned();
    facts.status.nodes[0].region = "$(rm)".to_owned();
    let remedy = only_due_row(&mut facts, 99).remedy;
    assert!(remedy.contains("issue node NAME") && !remedy.contains("rm"), "{remedy}");
}
