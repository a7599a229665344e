//! The report for an auditor, over the entries of the real engine and over scripted entries.

use conclave_analysis::access::{self, Model};
use conclave_analysis::evidence::{Concern, Evidence, Finding, KeySelection, LogEvidence, render};
use conclave_analysis::inventory::{Inventory, InventoryKey};
use conclave_audit::residency::Verdict;
use conclave_audit::{Checkpoint, Head, Origin, Report, VerifierKey};
use conclave_crypto::{Key, SigningKey};
use conclave_proto::audit::{Entry, Outcome};
use conclave_proto::v1;
use conclave_test_domain::TestDomain;
use serde_json::json;

use crate::common::*;

/// The inputs of a report on the period from [`START_MS`] on.
pub(crate) struct Inputs<'a> {
    model: &'a Model,
    inventory: Inventory,
    status: v1::StatusResponse,
    log: LogEvidence,
    verified: Report,
}

impl<'a> Inputs<'a> {
    pub(crate) fn new(model: &'a Model, entries: &[Entry]) -> Self {
        let mut log = LogEvidence::new(START_MS);
        (0..).zip(entries).for_each(|(index, entry)| log.add(index, entry));
        let origin = Origin::new("test", "local").unwrap();
        let key = SigningKey::from_seed(&Key::from_slice(&[7; 32]).unwrap());
        let end = Head::genesis(&[0; 16]);
        let verified = Report {
            summarized: 0,
            signed_by: VerifierKey::new(origin.as_str(), key.verifying_key()).unwrap(),
            checkpoint: Checkpoint::of(origin, &end, model.now_ms),
            first: 0,
            end,
            first_ms: None,
            last_ms: None,
            expectations_met: 0,
        };
        let status = v1::StatusResponse::default();
        Self { model, inventory: Inventory::default(), status, log, verified }
    }

    pub(crate) fn evidence(&self) -> Evidence<'_> {
        let Self { model, inventory, status, log, verified } = self;
        Evidence { model, inventory, status, log, verified: Some(verified), residency: Verdict::Ok }
    }

    /// The rows of a table, with ` | ` between the cells.
    fn rows(&self, title: &str) -> Vec<String> {
        let tables = self.evidence().chapters().into_iter().flat_map(|chapter| chapter.tables);
        let rows = tables.filter(|table| table.title == title).flat_map(|table| table.rows);
        rows.map(|row| row.join(" | ")).collect()
    }

    /// The findings with their numbers of cases. No script here has a backup.
    fn concerns(&self) -> Vec<(Concern, u64)> {
        let findings = self.evidence().findings(&self.evidence().chapters()).into_iter();
        findings.filter(|it| it.kind != Concern::NoBackup).map(|it| (it.kind, it.count)).collect()
    }
}

#[track_caller]
fn assert_row(rows: &[String], texts: &[&str]) {
    let has_all = |row: &String| texts.iter().all(|text| row.contains(text));
    assert!(rows.iter().any(has_all), "no row has {texts:?}: {rows:#?}");
}

fn enrolment(name: &str, parameters: &[(&str, &str)]) -> Entry {
    let parameters = [&[("TokenCreator", "olga")], parameters].concat();
    let entry = event(1, "EnrolClient", &[&format!("principal/{name}")], &parameters);
    Entry { principal: name.to_owned(), ..entry }
}

#[test]
fn the_report_begins_with_the_principals_that_one_person_has_enrolled() {
    let model = read_model(&TestDomain::default());
    let entries = [
        enrolment("alone", &[("Roles", "key-user")]),
        enrolment("alone", &[]),
        enrolment("approved", &[("Roles", "auditor"), ("TokenApprovers", "ben")]),
        denied(enrolment("denied", &[("Roles", "operator")])),
    ];
    let inputs = Inputs::new(&model, &entries);
    assert_eq!(inputs.concerns(), [(Concern::OnePersonEnrolment, 1)]);
    let rows = inputs.rows("Every change of rights");
    assert_eq!(rows.len(), 3);
    assert_row(&rows, &["principal/alone", "EnrolClient", "Roles=key-user", "TokenCreator=olga"]);
    assert_row(&rows, &["principal/approved", "TokenApprovers=ben"]);

    let evidence = inputs.evidence();
    let attention = Finding::to_table(&evidence.findings(&[]));
    let page = render("local", &attention, &evidence.scope(), &evidence.chapters());
    let first_table = page.split("</table>").next().unwrap();
    assert!(first_table.contains("principal/alone with the roles key-user by olga"), "{page}");
}

#[test]
fn the_report_names_both_people_who_have_replaced_a_colleague() {
    let model = read_model(&TestDomain::default());
    let replacement = [
        ("Roles", "operator"),
        ("Replaces", "true"),
        ("ReplacedPerson", "cy"),
        ("TokenApprovers", "ben"),
    ];
    let as_successor = [&replacement[..], &[("Successor", "true")]].concat();
    for (parameters, expected) in [
        (&replacement[..], vec![(Concern::ReplacedPerson, 1)]),
        (&as_successor[..], vec![(Concern::Successor, 1), (Concern::ReplacedPerson, 1)]),
    ] {
        let inputs = Inputs::new(&model, &[enrolment("cy", parameters)]);
        assert_eq!(inputs.concerns(), expected);
        let findings = inputs.evidence().findings(&[]);
        let finding = findings.iter().find(|it| it.kind == Concern::ReplacedPerson).unwrap();
        let words = "principal/cy with the roles operator by olga and ben at";
        assert!(finding.examples[0].contains(words), "{finding:?}");
    }
}

#[test]
fn a_certificate_from_the_share_holders_needs_attention_only_for_a_principal() {
    let model = read_model(&TestDomain::default());
    let issue = |owner: &str, pairs: &[(&str, &str)]| event(1, "IssueCertificate", &[owner], pairs);
    let of_principal = [("Roles", "auditor"), ("Marked", "true"), ("Serial", "4a")];
    let entries = [
        event(1, "PrepareCertificate", &["principal/alice"], &of_principal[..2]),
        issue("principal/alice", &of_principal),
        issue("principal/alice", &[("Roles", "auditor"), ("RepeatedSerial", "4a")]),
        denied(issue("principal/ben", &of_principal)),
        issue("principal/scraper", &[("NoRights", "true"), ("Serial", "4b")]),
        issue("node/n4", &[("Hosts", "n4.test"), ("Serial", "4c")]),
    ];
    let inputs = Inputs::new(&model, &entries);
    assert_eq!(inputs.concerns(), [(Concern::ApprovedCertificate, 1)]);
    let rows = inputs.rows("Every change of rights");
    assert_eq!(rows.len(), 4);
    assert_row(&rows, &["principal/alice", "IssueCertificate", "Roles=auditor", "Marked=true"]);
    assert_row(&rows, &["principal/scraper", "NoRights=true"]);
}

#[test]
fn a_ca_for_one_person_needs_attention_if_it_was_in_force_during_the_period() {
    let model = read_model(&TestDomain::default());
    let enable = |day, value| event(day, "EnableIssuingCa", &[], &[("TwoPersonEnrolment", value)]);
    let of_older_version = event(-9, "EnableIssuingCa", &[], &[]);
    for (entries, is_finding) in [
        (vec![enable(1, "true")], false),
        (vec![enable(1, "false")], true),
        (vec![of_older_version.clone()], true),
        (vec![of_older_version.clone(), enable(1, "true")], true),
        (vec![of_older_version.clone(), enable(-1, "true")], false),
        (vec![of_older_version, event(-1, "RetireIssuingCa", &[], &[])], false),
    ] {
        let expected = Vec::from_iter(is_finding.then_some((Concern::OnePersonCa, 1)));
        assert_eq!(Inputs::new(&model, &entries).concerns(), expected, "{entries:?}");
    }
}

#[test]
fn following_an_issuer_needs_attention_but_its_rotations_do_not() {
    let model = read_model(&TestDomain::default());
    let url = [("KeysUrl", "https://issuer.test/keys")];
    let entries = [
        event(1, "PutIssuer", &["issuer/fixed"], &[]),
        event(1, "PutIssuer", &["issuer/followed"], &url),
        event(2, "UpdateIssuerKeys", &["issuer/followed"], &url),
    ];
    assert_eq!(Inputs::new(&model, &entries).concerns(), [(Concern::FollowedIssuer, 1)]);
}

#[test]
fn rare_events_of_the_period_need_attention() {
    let model = read_model(&TestDomain::default());
    let key = key_arn("k");
    let partial = event(1, "RemoveNode", &["n2"], &[("step", "end"), ("effect", "partial")]);
    for (entry, expected) in [
        (event(1, "SetPrincipalRoles", &["principal/bob"], &[]), None),
        (event(1, "SetPrincipalRoles", &["principal/alice"], &[]), Some(Concern::OwnRoles)),
        (event(1, "RequestRole", &["role/operator"], &[]), Some(Concern::TemporaryRole)),
        (event(-1, "RequestRole", &["role/operator"], &[]), None),
        (event(1, "RevokeCertificate", &["principal/bob"], &[]), Some(Concern::Revocation)),
        (event(1, "ImportTransitKey", &[&key], &[]), Some(Concern::MaterialOutside)),
        (event(1, "ScheduleKeyDeletion", &[&key], &[]), Some(Concern::KeyDeletion)),
        (event(1, "RemoveNode", &["n2"], &[("compromised", "true")]), Some(Concern::StolenNode)),
        (event(1, "RunDrill", &[], &[("step", "start")]), Some(Concern::FailedDrill)),
        (event(1, "OfNewerVersion", &[], &[]), Some(Concern::UnknownAction)),
        (Entry { outcome: Outcome::Refused.into(), ..partial }, Some(Concern::UnfinishedProcedure)),
    ] {
        let found = Inputs::new(&model, std::slice::from_ref(&entry)).concerns();
        assert_eq!(found, Vec::from_iter(expected.map(|kind| (kind, 1))), "{entry:?}");
    }
    let recovery = Inputs::new(&model, &[event(1, "RecoverDomain", &[], &[("step", "commit")])]);
    assert_eq!(recovery.concerns(), [(Concern::Incomplete, 1), (Concern::Recovery, 1)]);
}

#[test]
fn each_way_of_material_to_the_outside_has_a_row_even_from_before_the_period() {
    let model = read_model(&TestDomain::default());
    let key = key_arn("k");
    let synchronize =
        |name| event(-1, "SynchronizeMultiRegionKey", &[&key], &[("Link", "us"), (name, "1")]);
    let ways = [
        (event(-99, "ImportKeyMaterial", &[&key], &[]), "k | imported, so"),
        (event(-1, "ImportTransitKey", &[&key], &[]), "k | imported from Vault"),
        (event(-1, "MigrateKey", &[&key], &[]), "k | migrated"),
        (
            event(-1, "ReplicateKey", &[&key], &[("ReplicaRegion", "us")]),
            "k | replicated to the domain us",
        ),
        (synchronize("MaterialSent"), "k | sent to the domain us"),
        (synchronize("MaterialStored"), "k | received from the domain us"),
        (event(-1, "CreateBackup", &[], &[("step", "begin")]), "all keys | read for"),
        (
            event(-1, "CreateBackup", &[], &[("step", "verified"), ("location", "s3://b")]),
            "backup in s3://b",
        ),
        (event(-1, "RunDrill", &[], &[("kind", "restore"), ("drill", "d1")]), "restore drill d1"),
        (
            event(-1, "RecoverDomain", &[], &[("step", "commit"), ("members", "n3=paris")]),
            "on n3 in paris |",
        ),
        (event(-1, "RecoverDomain", &[], &[("step", "commit"), ("members", "n1=")]), "on n1 |"),
        (event(-1, "RecoverDomain", &[], &[("step", "commit")]), "by a recovery |"),
        (event(-1, "RemoveNode", &["n2"], &[("compromised", "true")]), "stolen node n2"),
    ];
    let mut entries = Vec::from_iter(ways.iter().map(|(entry, _)| entry.clone()));
    entries.extend([
        synchronize("MaterialWithheld"),
        event(1, "RunDrill", &[], &[("kind", "leader")]),
        denied(event(1, "ImportKeyMaterial", &[&key_arn("denied")], &[])),
    ]);
    let mut inputs = Inputs::new(&model, &entries);
    for arn in [key.clone(), key_arn("archived")] {
        inputs.inventory.keys.push(InventoryKey {
            arn,
            copies: vec!["ie".into()],
            ..Default::default()
        });
    }
    let rows = inputs.rows("Material outside the cluster");
    ways.iter().for_each(|(_, text)| assert_row(&rows, &[text]));
    assert_row(&rows, &["archived | has a copy in the domain ie"]);
    assert_eq!(rows.len(), ways.len() + 1, "{rows:#?}");
}

#[test]
fn the_rights_that_come_with_a_new_key_a_tag_an_alias_or_a_login_are_in_the_report() {
    let domain = TestDomain::default();
    let open = policy(
        json!({ "Sid": "Open", "Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*" }),
    );
    let request =
        v1::CreateKeyRequest { alias: "alias/pay".into(), policy: open, ..Default::default() };
    let old = create_key(&domain, request);
    let new = create_key(&domain, Default::default());
    let tags = vec![v1::Tag { tag_key: "team".into(), tag_value: "red".into() }];
    must(&domain, "admin", v1::TagResourceRequest { key_id: new.arn.clone(), tags });
    must(
        &domain,
        "admin",
        v1::UpdateAliasRequest { alias_name: "alias/pay".into(), target_key_id: new.arn },
    );
    create_role(
        &domain,
        "job",
        policy(json!({ "Effect": "Allow", "Action": "kms:Sign", "Resource": "*" })),
    );
    log_in(&domain, "job", "job:*");
    let model = read_model(&domain);
    let mut entries = domain.entries();
    entries.iter_mut().for_each(|entry| entry.time_ms = START_MS);
    let inputs = Inputs::new(&model, &entries);

    let former = format!("{} (formerly alias/pay)", old.key_id);
    let rights = inputs.rows("Every change of rights");
    assert_row(&rights, &[&new.key_id, "TagResource", "Tag.team=red"]);
    assert_row(&rights, &[&new.key_id, &former, "UpdateAlias"]);
    assert_row(&rights, &["role/job", "CreateRole"]);
    assert!(rights.iter().all(|row| !row.contains("PolicyText")));
    let policies = inputs.rows("");
    assert_row(&policies, &[&former, "\"Sid\": \"Open\""]);
    assert!(policies.iter().all(|row| !row.contains(&new.key_id)), "the default policy is no news");
    let logins = inputs.rows("Logins, second factors and renewals");
    assert_eq!(logins, ["oidc/ci/job:1 | AssumeRoleWithWebIdentity | 1 | 2026-03-02"]);
}

#[test]
fn a_repeat_is_neither_a_second_use_nor_a_second_backup() {
    let model = read_model(&TestDomain::default());
    let mut entries = Vec::new();
    for entry in
        [decryption(1, "app", "k", ""), event(1, "CreateBackup", &[], &[("step", "verified")])]
    {
        let first = Entry { request_id: "a".into(), ..entry };
        entries.extend([first.clone(), Entry { retry_of: "a".into(), ..first }]);
    }
    let chapters = Inputs::new(&model, &entries).evidence().chapters();
    let summary = |title| &chapters.iter().find(|it| it.title == title).unwrap().summary;
    assert_eq!(summary("Use of the keys"), "successful: 1, denied: 0, refused: 0, repeats: 1");
    assert_eq!(summary("Backups"), "verified: 1, failed: 0");
}

#[test]
fn a_flood_of_changes_hides_no_finding_and_makes_the_report_incomplete() {
    let model = read_model(&TestDomain::default());
    let mut entries = vec![enrolment("early", &[("Roles", "key-user")])];
    entries.extend(vec![event(2, "TagResource", &[&key_arn("k")], &[]); 2_000]);
    let expected = [(Concern::Incomplete, 1), (Concern::OnePersonEnrolment, 1)];
    let inputs = Inputs::new(&model, &entries);
    assert_eq!(inputs.concerns(), expected);
    let findings = inputs.evidence().findings(&inputs.evidence().chapters());
    assert_eq!(findings[0].chapter, "Policy changes");
}

fn render_page(entries: &[Entry]) -> String {
    let model = read_model(&TestDomain::default());
    let inputs = Inputs::new(&model, entries);
    let evidence = inputs.evidence();
    render("local", &Finding::to_table(&[]), &evidence.scope(), &evidence.chapters())
}

#[test]
fn a_full_table_leaves_out_repeated_changes_first() {
    let tag =
        |key: &str, value: &str| event(2, "TagResource", &[&key_arn(key)], &[("Tag.a", value)]);
    let mut entries = vec![
        tag("other", "other-key"),
        Entry { principal: "bob".to_owned(), ..tag("k", "other-principal") },
        Entry { action: "UntagResource".to_owned(), ..tag("k", "other-action") },
    ];
    entries.extend((0..2_000).map(|round| tag("k", &format!("round-{round}"))));
    let page = render_page(&entries);
    let place = |value: &str| page.find(&format!("Tag.a={value}<"));
    let shown = ["round-1999", "round-3", "other-action", "other-principal", "other-key"];
    assert!(shown.map(|value| place(value).expect(value)).is_sorted());
    assert_eq!(place("round-2"), None);
    assert!(page.contains("shows 2000 of 2003 rows") && page.contains("changes of rights: 2003"));
    assert!(page.contains("Left out: 3 of TagResource by alice on "));
    assert!(!render_page(&entries[..2_000]).contains("Left out: "));
}

#[test]
fn the_notes_count_every_change_that_is_left_out() {
    let tag = |number: u32| event(2, "TagResource", &[&key_arn(&format!("k{number}"))], &[]);
    let page = render_page(&(0..2_015).map(tag).collect::<Vec<_>>());
    assert_eq!(page.matches("Left out: 1 of TagResource").count(), 10);
    assert!(page.contains("Left out: 5 of other changes."));
}

#[test]
fn a_report_on_many_keys_counts_them_all_and_keeps_a_deletion() {
    let model = read_model(&TestDomain::default());
    let arns: Vec<_> = (0..2_500).map(|number| key_arn(&format!("k{number}"))).collect();
    let mut entries = vec![event(2, "ScheduleKeyDeletion", &[&arns[0]], &[])];
    entries.extend(arns.iter().map(|arn| event(2, "CreateKey", &[arn], &[])));
    let mut inputs = Inputs::new(&model, &entries);
    inputs
        .inventory
        .keys
        .extend(arns.into_iter().map(|arn| InventoryKey { arn, ..Default::default() }));
    inputs.inventory.keys[0].aliases.push("alias/old".to_owned());
    inputs.inventory.sort();
    let evidence = inputs.evidence();
    let chapters = evidence.chapters();
    let [kinds, keys, events] = &chapters[1].tables[..] else { panic!("expected three tables") };
    assert_eq!(kinds.rows[0][2], "2500");
    assert_eq!([keys.rows.len(), keys.row_count()], [2_000, 2_500]);
    assert_eq!(events.rows[1_999][1..3], ["alias/old", "ScheduleKeyDeletion"]);
    let page = render("local", &Finding::to_table(&[]), &evidence.scope(), &chapters);
    for text in ["shows 2000 of 2500 rows", "501 of CreateKey by alice", "key inventory --csv"] {
        assert!(page.contains(text), "{text}");
    }
}

#[test]
fn a_selection_keeps_the_first_keys_by_name_and_those_with_grants() {
    let model = read_model(&TestDomain::default());
    let text = conclave_kms::access::default_key_policy(&model.domain);
    let policy = conclave_policy::Policy::parse(&text, conclave_policy::PolicyKind::Key);
    let policy = std::sync::Arc::new(policy.unwrap());
    let mut selection = KeySelection::default();
    for number in (0..2_010).rev() {
        let name = format!("{number:04}");
        let key = access::Key {
            metadata: v1::KeyMetadata { arn: name.clone(), ..Default::default() },
            policy_text: text.clone(),
            policy: policy.clone(),
            grants: Vec::from_iter((number == 2_005).then(v1::GrantListEntry::default)),
            knows_grants: true,
            rotation_days: None,
        };
        selection.add(&name, key);
    }
    let selected = selection.finish();
    assert_eq!(Vec::from_iter(selected.keys().map(String::as_str).skip(1_999)), ["1999", "2005"]);
}
