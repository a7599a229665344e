//! An account from its creation to its removal.

use conclave_input::time::DAY_MS;
use conclave_kms::ACCOUNTS_MAX;
use conclave_kms::params::ACCOUNT_NAME_BYTES_MAX;
use conclave_proto::record;
use conclave_store::{Kind, RecordId, View, Write};
use prost::Message;
use serde_json::json;

use super::*;
use crate::common::approvals::{Signer, approval_id};
use crate::common::{ACCOUNT, NOW_MS, created};
use crate::every_request::every_request;
use crate::replication::world::schedule_deletion;

fn set_quota(name: &str, keys_max: u32) -> v1::UpdateAccountRequest {
    v1::UpdateAccountRequest { name: name.into(), keys_max }
}

fn list_accounts(service: &mut Service) -> Vec<v1::AccountInfo> {
    let mut request =
        v1::ListAccountsRequest { limit: Some(1), marker: String::new(), ..Default::default() };
    let mut accounts = Vec::new();
    loop {
        let page: v1::ListAccountsResponse = service.call("aud", request.clone()).response();
        assert_eq!(page.truncated, page.next_marker.is_some());
        accounts.extend(page.accounts);
        let Some(marker) = page.next_marker else { return accounts };
        request.marker = marker;
    }
}

#[test]
fn an_account_begins_with_its_operators_and_a_retry_gets_the_same_id() {
    let mut service = new_service();
    let caller = service.caller("olga");
    let request = v1::CreateAccountRequest { keys_max: None, ..new_account("team", "") };
    let request = request.try_into().unwrap();
    let first = service.call_as(&caller, &request);
    let entry = first.entry.clone();
    let account = first.response::<v1::CreateAccountResponse>().account.unwrap();
    let retry: v1::CreateAccountResponse = service.call_as(&caller, &request).response();
    assert_eq!(retry.account.as_ref(), Some(&account));

    let id = account.id.clone();
    let expected = v1::AccountInfo {
        id: id.clone(),
        name: "team".into(),
        keys_max: 1_000,
        keys: 0,
        principals: 2,
        created_ms: NOW_MS,
        ..Default::default()
    };
    assert!(id.len() == 12 && !id.starts_with('0'), "{id}");
    assert_eq!(account, expected);
    assert_eq!(list_accounts(&mut service), [expected]);
    assert_eq!(entry.resources, ["account/team", "principal/team.ben", "principal/team.olga"]);
    assert_eq!(parameter(&entry, "Account"), Some(id.as_str()));

    let identity: v1::GetCallerIdentityResponse =
        service.call("team.ben", v1::GetCallerIdentityRequest {}).response();
    assert_eq!(identity.arn, format!("arn:aws:iam::{id}:user/team.ben"));
    assert_eq!((identity.account_name.as_str(), identity.further_accounts), ("team", 0));
    assert_eq!(identity.principal.unwrap().roles, ["operator"]);
    let identity: v1::GetCallerIdentityResponse =
        service.call("uma", v1::GetCallerIdentityRequest {}).response();
    assert_eq!((identity.account_name.as_str(), identity.further_accounts), ("", 1));
}

#[test]
fn malformed_names_ids_and_operators_are_refused() {
    let refusal = |request: v1::CreateAccountRequest| match Request::try_from(request) {
        Err(Refusal::Account(refusal)) => refusal,
        other => panic!("{other:?}"),
    };
    for name in ["", "a.b", "Team", "1a", "-a", "a_b", "ä", TEAM, &"a".repeat(33)] {
        assert!(matches!(refusal(new_account(name, "")), AccountRefusal::Name { .. }), "{name}");
    }
    for id in ["1", "22222222222a", "2222222222222", "+22222222222"] {
        assert!(matches!(refusal(new_account("a", id)), AccountRefusal::Id { .. }), "{id}");
    }
    let with = |operators| v1::CreateAccountRequest { operators, ..new_account("a", "") };
    let nine = (0..9).map(|number| format!("a.{number}")).collect();
    for operators in [vec![], strings(&["a.x"]), strings(&["a.x", "a.x"]), nine] {
        assert_eq!(refusal(with(operators)), AccountRefusal::Operators { min: 2, max: 8 });
    }
    for other in ["olga", "a", "ab.x", "b.a.x"] {
        let expected = AccountRefusal::LacksPrefix { account: "a".into(), name: other.into() };
        assert_eq!(refusal(with(strings(&["a.x", other]))), expected);
        assert!(Request::try_from(add_operator("a", other)).is_err(), "{other}");
    }
}

#[test]
fn below_the_level_there_is_no_account_and_no_txn_names_one() {
    let mut service = Service::before(Feature::Accounts);
    let refused = service.call("olga", new_account("team", TEAM));
    assert_eq!(outcome(refused), "UnsupportedOperationException");
    assert_eq!(list_accounts(&mut service), []);

    let key = service.key("");
    let mut requests = every_request(&key, &key, b"x");
    requests.push(new_principal("team.x", &[]).try_into().unwrap());
    for request in &requests {
        let caller = service.caller("olga");
        let body = service.decide(&caller, request).body;
        let mut records = body.guards.keys().chain(body.writes.iter().map(|write| &write.record));
        let is_new =
            |record: &RecordId| matches!(record.kind(), Kind::Account | Kind::AccountIndex);
        assert!(!records.any(is_new), "{request:?}");
    }
}

#[test]
fn no_account_gets_the_prefix_of_a_present_or_removed_principal() {
    let mut service = new_service();
    service.set_principal("old.x", "auditor");
    service.add_principal("new.x.y", &[]);
    service.add_principal("gone.x", &[]);
    service.must("olga", delete_principal("gone.x"));
    for (name, principal) in [("old", "old.x"), ("new", "new.x.y"), ("gone", "gone.x")] {
        let expected =
            AccountRefusal::PrefixInUse { name: name.into(), principal: principal.into() };
        assert_refused(service.call("olga", new_account(name, "")), expected);
    }
    // A name without a dot has no prefix, and neither has the middle of a name.
    for name in ["uma", "ol", "x"] {
        service.must("olga", new_account(name, ""));
    }
    let reserved = AccountRefusal::PrefixReserved { account: "uma".into() };
    assert_refused(service.call("olga", new_principal("uma.x", &[])), reserved);
    service
        .must("uma", v1::GenerateRandomRequest { number_of_bytes: Some(1), ..Default::default() });
}

#[test]
fn of_two_concurrent_requests_for_a_name_an_id_a_prefix_or_a_quota_one_conflicts() {
    let mut service = new_service();
    let create = || call_of("olga", new_account("team", TEAM));
    assert_exclusive(&mut service, [create(), call_of("olga", new_principal("team.x", &[]))]);
    assert_exclusive(&mut service, [create(), call_of("olga", new_account("team", SHOP))]);
    assert_exclusive(&mut service, [create(), call_of("olga", new_account("shop", TEAM))]);

    add_empty_account(&mut service, "team", TEAM);
    add_empty_account(&mut service, "shop", SHOP);
    let raises = ["team", "shop"].map(|name| call_of("olga", set_quota(name, 600_000)));
    assert_exclusive(&mut service, raises);
    let repair = call_of("olga", add_operator("team", "team.new"));
    assert_exclusive(&mut service, [repair, call_of("olga", remove_account("team"))]);
}

#[test]
fn a_name_from_before_the_upgrade_cannot_slip_past_a_new_account() {
    let mut service = Service::before(Feature::Accounts);
    let caller = service.caller("olga");
    let late = service.decide(&caller, &new_principal("team.x", &[]).try_into().unwrap());
    service.raise_to(Feature::Accounts.level());
    service.must("olga", new_account("team", TEAM));
    assert!(matches!(service.store.commit(late.body, service.now_ms), Outcome::Conflict { .. }));
}

#[test]
fn quotas_fit_into_the_domains_beside_the_keys_of_the_first_account() {
    let mut service = new_service();
    service.keys_max = 101;
    service.key("");
    add_staffed_account(&mut service, "team", TEAM);
    let large = v1::CreateAccountRequest { keys_max: Some(51), ..new_account("shop", SHOP) };
    assert_refused(service.call("olga", large), AccountRefusal::QuotaTooLarge { left: 50 });
    service.must("olga", new_account("shop", SHOP));
    for keys_max in [51, u32::MAX] {
        let raise = service.call("olga", set_quota("team", keys_max));
        assert_refused(raise, AccountRefusal::QuotaTooLarge { left: 50 });
    }

    service.must("team.ada", v1::CreateKeyRequest::default());
    let expected = AccountRefusal::QuotaTooSmall { name: "team".into(), keys: 1 };
    assert_refused(service.call("olga", set_quota("team", 0)), expected);
    let create_key = call_of("team.ada", v1::CreateKeyRequest::default());
    assert_exclusive(&mut service, [create_key, call_of("olga", set_quota("team", 1))]);

    // A lower quota is possible even after the domain's quota has shrunk.
    service.keys_max = 10;
    let lowered = service.call("olga", set_quota("team", 1));
    assert_eq!(parameter(&lowered.entry, "PreviousKeysMax"), Some("50"));
    let refused = service.call("team.ada", v1::CreateKeyRequest::default());
    assert_eq!(refused.reply.unwrap_err(), Refusal::AccountKeyLimit { max: 1 });
    let listed: Vec<_> =
        list_accounts(&mut service).iter().map(|it| [it.keys, it.keys_max]).collect();
    assert_eq!(listed, [[1, 1], [0, 50]]);
}

#[test]
fn a_repair_creates_a_new_operator_and_promotes_nobody() {
    let mut service = with_teams();
    service.must("team.olga", delete_principal("team.ben"));
    for name in ["team.uma", "team.ben", "team.olga"] {
        let expected = AccountRefusal::OperatorNotNew { name: name.into() };
        assert_refused(service.call("olga", add_operator("team", name)), expected);
    }
    let unknown = AccountRefusal::Unknown { name: "none".into() };
    assert_refused(service.call("olga", add_operator("none", "none.x")), unknown);

    let repair = service.call("olga", add_operator("team", "team.new"));
    assert_eq!(parameter(&repair.entry, "Account"), Some(TEAM));
    service.must("team.new", delete_principal("team.olga"));
    assert_eq!(outcome(service.call("team.new", add_operator("team", "team.more"))), DENIED);
}

#[test]
fn only_an_empty_account_is_removed_and_its_name_id_and_prefix_stay_taken() {
    let mut service = with_teams();
    let key = created(service.call("team.ada", v1::CreateKeyRequest::default())).key_id;
    service.must("team.ada", schedule_deletion(&key));
    let not_empty =
        |keys, principals| AccountRefusal::NotEmpty { name: "team".into(), keys, principals };
    assert_refused(service.call("olga", remove_account("team")), not_empty(1, 6));
    for person in ["ben", "ada", "ivy", "uma", "aud"] {
        service.must("team.olga", delete_principal(&format!("team.{person}")));
    }
    assert_eq!(outcome(service.call("team.olga", delete_principal("team.olga"))), DENIED);
    service.run_due_actions(service.now_ms + 31 * DAY_MS);
    assert_refused(service.call("olga", remove_account("team")), not_empty(0, 1));
    assert_eq!(outcome(service.call("shop.olga", delete_principal("shop.olga"))), DENIED);
    service.must("team.olga", delete_principal("team.olga"));
    service.must("olga", remove_account("team"));

    let names: Vec<_> = list_accounts(&mut service).into_iter().map(|it| it.name).collect();
    assert_eq!(names, ["shop"]);
    let name = || "team".to_owned();
    assert_refused(
        service.call("olga", new_account("team", "")),
        AccountRefusal::NameTaken { name: name() },
    );
    for id in [TEAM, SHOP, ACCOUNT] {
        assert_refused(
            service.call("olga", new_account("other", id)),
            AccountRefusal::IdTaken { id: id.into() },
        );
    }
    let reserved = AccountRefusal::PrefixReserved { account: name() };
    assert_refused(service.call("olga", new_principal("team.x", &[])), reserved);
    let unknown = || AccountRefusal::Unknown { name: name() };
    assert_refused(service.call("olga", add_operator("team", "team.x")), unknown());
    assert_refused(service.call("olga", set_quota("team", 1)), unknown());
    assert_refused(service.call("olga", remove_account("team")), unknown());
    // The quota is free again.
    service.keys_max = 100;
    service.must("olga", set_quota("shop", 100));
}

#[test]
fn the_largest_number_of_accounts_with_the_longest_names_fits_into_the_index() {
    let mut service = new_service();
    service.keys_max = 10_000_000;
    let long_name =
        |number: usize| format!("a{number:0width$}", width = ACCOUNT_NAME_BYTES_MAX - 1);
    let entry = |number| record::AccountIndexEntry {
        id: format!("5{number:011}"),
        name: long_name(number),
        keys_max: 10_000,
        removed: true,
    };
    let index = record::AccountIndex { entries: (1..ACCOUNTS_MAX).map(entry).collect() };
    let id = RecordId::singleton(Kind::AccountIndex);
    let blob = service.keyring.encrypt_record(&id, &index.encode_to_vec(), &mut service.entropy);
    service.store.write(vec![Write::put(id, blob)]);

    service.must("olga", new_account(&long_name(0), TEAM));
    assert_eq!(service.store.list(Kind::Account, None, 2).len(), 1);
    let full = AccountRefusal::AccountLimit { max: ACCOUNTS_MAX };
    assert_refused(service.call("olga", new_account("shop", SHOP)), full);
}

#[test]
fn a_policy_can_demand_approvals_for_accounts_and_nobody_is_asked_in_vain() {
    let mut service = with_teams();
    let condition = json!({ "NumericLessThan": { "conclave:Approvals": 1 } });
    let statement = json!({ "Effect": "Deny", "Action": "conclave:*Account*", "Resource": "*", "Condition": condition });
    let policies = [("p".to_owned(), json!({ "Statement": statement }).to_string())].into();
    service.must(
        "olga",
        v1::CreateRoleRequest { name: "checked".into(), policies, ..Default::default() },
    );
    service.add_principal("otto", &["operator", "checked"]);
    service.must("olga", set_approvers(&["aud"]));

    let in_vain = service.call("otto", new_account("team", "")).reply.unwrap_err().message();
    assert!(in_vain.contains("Nobody is asked"), "{in_vain}");
    let id = approval_id(service.call("otto", add_operator("team", "team.new")));
    let open = service.show_approval("aud", &id).unwrap();
    let statement = audit::ApprovalStatement::decode(open.statement.as_slice()).unwrap();
    assert!(statement.parameters.iter().any(|pair| pair.value == "team.new"), "{statement:?}");
    service.sign_approval(&Signer::new("aud"), &id);
    assert_eq!(outcome(service.call("otto", add_operator("team", "team.other"))), DENIED);
    service.must("otto", add_operator("team", "team.new"));
}
