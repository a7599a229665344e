//! Folds over a log in which the accounts have equal role names and equal aliases.

use std::sync::LazyLock;

use conclave_analysis::access::{Model, Replay};
use conclave_analysis::evidence::{Evidence, LogEvidence};
use conclave_analysis::inventory::Inventory;
use conclave_analysis::unused::find_unused;
use conclave_audit::residency::{DomainHistory, Moment, Verdict};
use conclave_proto::v1;
use conclave_test_domain::TestDomain;
use serde_json::{Value, json};

use super::{FIRST, PAY, SHOP, allow, domain_with_teams, encryption};
use crate::common::*;

const ALIAS: &str = "alias/app";

fn evidence_of<'a>(model: &'a Model, log: &'a LogEvidence) -> Evidence<'a> {
    static INVENTORY: LazyLock<Inventory> = LazyLock::new(Inventory::default);
    static STATUS: LazyLock<v1::StatusResponse> = LazyLock::new(Default::default);
    let (inventory, status) = (&*INVENTORY, &*STATUS);
    Evidence { model, inventory, status, log, verified: None, residency: Verdict::Ok }
}

#[test]
fn the_residency_report_finds_each_key_by_its_own_alias() {
    let domain = domain_with_teams();
    let keys = [PAY, FIRST, SHOP].map(|team| team.create_key(&domain, ALIAS));
    let mut history = DomainHistory::default();
    for (index, entry) in (0..).zip(domain.entries()) {
        history.push(Moment { index, time_ms: entry.time_ms }, &entry);
    }
    let by_arn =
        keys.iter().map(|key| (key.arn.replace(&format!("key/{}", key.key_id), ALIAS), key));
    for (name, key) in by_arn.chain([(ALIAS.to_owned(), &keys[1])]) {
        let facts = history.report_key(&name).unwrap().key.unwrap();
        assert_eq!(facts.key_id, key.key_id, "{name}");
        assert_eq!(facts.aliases, [ALIAS]);
        assert!(facts.former_keys.is_empty(), "{facts:?}");
    }
}

#[test]
fn the_first_accounts_report_has_no_role_and_no_key_of_another_account() {
    let domain = domain_with_teams();
    FIRST.create_role(&domain, "reader", "*");
    PAY.create_role(&domain, "reader", &SHOP.all_keys());
    let [own, foreign] = [FIRST, PAY].map(|team| team.create_key(&domain, ALIAS));
    must(&domain, &PAY.admin(), encryption(ALIAS, None));
    let model = FIRST.model(&domain);
    let mut log = LogEvidence::new(0);
    (0..).zip(domain.entries()).for_each(|(index, entry)| log.add_for(&model, index, &entry));
    let evidence = evidence_of(&model, &log);
    let tables = evidence.chapters().into_iter().flat_map(|chapter| chapter.tables);
    let text: String = tables.flat_map(|table| table.rows.concat()).collect();
    assert!(text.contains(&own.key_id) && text.contains("role/reader"), "{text}");
    assert!(!text.contains(&foreign.key_id) && !text.contains("kms:local:222222222222"), "{text}");
    assert!(evidence.not_read().concat().contains("2 further accounts"));
    assert!(evidence.gaps().is_empty());
}

#[test]
fn a_further_accounts_report_does_not_count_a_restored_key_as_an_import() {
    let domain = domain_with_teams();
    let key = PAY.create_key(&domain, ALIAS);
    let model = PAY.model(&domain);
    let mut log = LogEvidence::new(0);
    let mut entry = domain.entries().pop().unwrap();
    (entry.action, entry.resources) = ("RestoreKey".to_owned(), vec![key.arn]);
    log.add_for(&model, 0, &entry);
    let evidence = evidence_of(&model, &log);
    let custody = evidence.chapters().into_iter().find(|it| it.title.starts_with("Custody"));
    assert_eq!(custody.unwrap().summary, "ways outside: 1");
}

fn replay(domain: &TestDomain, current: &Model, planned: Model) -> Value {
    let mut replay = Replay::new(current.clone(), planned);
    for (index, mut entry) in (0..).zip(domain.entries()) {
        // The listing of a key's account has no roles of other accounts.
        if !current.principals.contains_key(&entry.principal) {
            entry.roles.clear();
        }
        if entry.action == "Encrypt" && replay.includes(&entry) {
            assert_eq!(replay.take_new_keys(&entry), Vec::<String>::new());
            replay.decide(index, entry);
        }
    }
    replay.finish().to_json()
}

#[test]
fn a_replay_finds_the_end_of_a_sharing_on_either_side() {
    let domain = domain_with_teams();
    SHOP.create_role(&domain, "borrower", &PAY.all_keys());
    SHOP.create_principal(&domain, "app", &["borrower"]);
    let own = allow(&PAY.iam("root"));
    let statements = json!([own, allow(&SHOP.iam("role/borrower"))]);
    let key = PAY.finish_key(&domain, PAY.create_key(&domain, ALIAS), statements);
    let arn = key.metadata.arn.clone();
    must(&domain, "shop.app", encryption(&arn, None));
    // Neither replay may count the request of a third account.
    FIRST.create_role(&domain, "borrower", "*");
    FIRST.create_key(&domain, ALIAS);
    must(&domain, "admin", encryption(ALIAS, None));

    let mut owner = PAY.model(&domain);
    owner.keys.insert(arn.clone(), key);
    let put = |statements| owner.with_key_policy(&arn, &policy(statements)).unwrap();
    let widened = replay(&domain, &owner, put(json!([own, allow(&SHOP.iam("root"))])));
    assert!(widened["replayed"] == 1 && widened["broken"] == 0, "{widened}");
    let ended = replay(&domain, &owner, put(json!([own])));
    assert!(ended["broken"] == 1 && ended["flips"][0]["principal"] == "shop.app", "{ended}");

    let user = SHOP.model(&domain);
    let wildcard = policy(json!([{ "Effect": "Allow", "Action": "kms:*", "Resource": "*" }]));
    let ended = replay(&domain, &user, user.with_role_policy("borrower", "p", &wildcard).unwrap());
    assert!(ended["broken"] == 1 && ended["replayed"] == 1, "{ended}");
    assert!(ended["warnings"].to_string().contains("crossed accounts"), "{ended}");
}

#[test]
fn the_use_of_a_role_counts_only_in_its_own_account() {
    let domain = domain_with_teams();
    for team in [FIRST, PAY] {
        team.create_role(&domain, "reader", "*");
        team.create_principal(&domain, "app", &["reader"]);
        team.create_key(&domain, ALIAS);
    }
    must(&domain, "pay.app", encryption(ALIAS, None));
    // An OIDC subject has the same name in every account.
    let mut entry = domain.last_entry().unwrap();
    entry.principal = "app".to_owned();
    let usage = fold([&entry]);
    let is_unused = |mut model: Model| {
        let holder = v1::PrincipalInfo {
            name: "app".into(),
            roles: vec!["reader".into()],
            ..Default::default()
        };
        model.principals = [("app".to_owned(), holder)].into();
        !find_unused(&model, &Inventory::default(), &usage, 1).is_empty()
    };
    assert!(is_unused(FIRST.model(&domain)) && !is_unused(PAY.model(&domain)));
}
