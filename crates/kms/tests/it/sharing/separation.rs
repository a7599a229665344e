//! Each account has its own keys, aliases and quota, and only the first administers the domain.

use conclave_kms::{AdminAction, AdminStep, Scope};

use super::*;
use crate::common::{caller, create_alias};

#[test]
fn equal_aliases_name_different_keys_and_listings_stay_within_the_account() {
    let mut service = teams();
    let keys = ["ada", "pay.ada", "shop.ada"].map(|owner| TeamKey::create(&mut service, owner));
    for key in &keys {
        for alias in ["alias/b", "alias/c"] {
            service.must(key.administrator, create_alias(alias, &key.id));
        }
    }
    for (key, account) in keys.iter().zip([ACCOUNT, PAY, SHOP]) {
        assert_eq!(key.arn, format!("arn:aws:kms:eu:{account}:key/{}", key.id));
        let list = v1::ListKeysRequest { limit: Some(1), ..Default::default() };
        let listed: v1::ListKeysResponse = fetch(&mut service, key.administrator, list);
        assert_eq!([&listed.keys[0].key_arn], [&key.arn]);
        assert!(!listed.truncated);
        assert_eq!(service.compare_page_with_single_calls(key.administrator), [key.arn.as_str()]);

        let mut request = v1::ListAliasesRequest { limit: Some(1), ..Default::default() };
        for remaining in [2, 1, 0] {
            let page: v1::ListAliasesResponse =
                fetch(&mut service, key.administrator, request.clone());
            let [alias] = &page.aliases[..] else { panic!("{page:?}") };
            assert!(alias.target_key_id == key.id && alias.alias_arn.contains(account));
            assert_eq!(page.truncated, remaining > 0);
            request.marker = page.next_marker.unwrap_or_default();
        }
        // A made-up marker leads into no other account.
        request.marker = "ffffff00-0000-0000-0000-000000000000".into();
        let page: v1::ListAliasesResponse = fetch(&mut service, key.administrator, request);
        assert!(page.aliases.iter().all(|alias| alias.target_key_id == key.id));
    }
}

#[test]
fn the_quotas_of_further_accounts_come_out_of_the_domains() {
    let mut service = teams();
    service.keys_max = 2 * TEAM_KEYS_MAX + 1;
    for (administrator, max) in
        [("pay.ada", TEAM_KEYS_MAX), ("ada", 1), ("shop.ada", TEAM_KEYS_MAX)]
    {
        for _ in 0..max {
            service.must(administrator, v1::CreateKeyRequest::default());
        }
        let refused = service.call(administrator, v1::CreateKeyRequest::default());
        assert_eq!(refused.reply.unwrap_err(), Refusal::AccountKeyLimit { max });
    }
}

#[test]
fn the_scheduler_and_the_tombstone_keep_the_account() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    service.must("pay.ada", key.grant("pay.uma", &["Encrypt"]));
    service.must("pay.ada", v1::RotateKeyOnDemandRequest { key_id: key.id.clone() });
    let deletion =
        v1::ScheduleKeyDeletionRequest { key_id: key.id.clone(), pending_window_in_days: Some(7) };
    service.must("pay.ada", deletion);
    let steps = service.run_due_actions(u64::MAX);
    let resources: Vec<_> = steps.iter().flat_map(|step| &step.entry.resources).collect();
    assert_eq!(resources, [&key.arn; 2]);
    let request = v1::GetKeyTombstoneRequest { key_id: key.id.clone() };
    let tombstone: v1::GetKeyTombstoneResponse = fetch(&mut service, "pay.ada", request);
    assert_eq!(tombstone.key_id, key.arn);
    TeamKey::create(&mut service, "pay.ada");
}

#[test]
fn a_further_account_has_no_multi_region_or_managed_keys() {
    let mut service = teams();
    let request = v1::CreateKeyRequest { multi_region: true, ..Default::default() };
    assert_eq!(outcome(service.call("pay.ada", request)), "UnsupportedOperationException");

    let register =
        v1::RegisterServiceRequest { name: "s3".into(), principal: "role/key-user".into() };
    service.must("olga", register);
    assert_eq!(outcome(service.call("pay.uma", encrypt("alias/aws/s3", b"x"))), NOT_FOUND);
    let first_use = service.call("uma", encrypt("alias/aws/s3", b"x"));
    assert!(matches!(first_use.reply, Ok(Response::ManagedKeyCreated(_))));
    assert_eq!(outcome(service.call("pay.uma", encrypt("alias/aws/s3", b"x"))), NOT_FOUND);
}

#[test]
fn the_operators_of_a_further_account_run_no_procedure() {
    let mut service = teams();
    let step = || AdminStep {
        action: AdminAction::DrainNode,
        resources: Vec::new(),
        parameters: Vec::new(),
        guards: Default::default(),
        writes: Vec::new(),
    };
    for request in [Request::from(step()), Request::approved(step())] {
        let team = service.caller("pay.olga");
        let refusal = service.call_as(&team, &request).reply.unwrap_err();
        assert!(refusal.name() == DENIED && refusal.message().ends_with(Scope::DOMAIN_ONLY));
        let first = service.caller("olga");
        assert_eq!(outcome(service.call_as(&first, &request)), "ok");
    }
}

#[test]
fn under_a_hold_the_operators_of_a_further_account_repair_its_rights_but_reach_no_key() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let roles = vec!["operator".to_owned(), "key-user".to_owned()];
    service.must("pay.olga", v1::SetPrincipalRolesRequest { name: "pay.uma".into(), roles });
    service.must("pay.uma", encrypt(&key.id, b"x"));
    service.store.write(vec![Write::put(RecordId::singleton(Kind::ClientHold), vec![8, 1])]);

    let held = service.call("pay.uma", encrypt(&key.id, b"x"));
    assert_eq!(held.reply.unwrap_err(), Refusal::ClientsHeld);
    let held = service.call("pay.ada", v1::GetCallerIdentityRequest {});
    assert_eq!(held.reply.unwrap_err(), Refusal::ClientsHeld);
    service.must("pay.olga", v1::DeletePrincipalRequest { name: "pay.ada".into() });
    let step = AdminStep {
        action: AdminAction::DrainNode,
        resources: Vec::new(),
        parameters: Vec::new(),
        guards: Default::default(),
        writes: Vec::new(),
    };
    let team = service.caller("pay.olga");
    assert_eq!(outcome(service.call_as(&team, &Request::from(step))), DENIED);
}

#[test]
fn a_retry_is_recognized_within_its_account_only() {
    let mut service = teams();
    let request: Request = v1::CreateKeyRequest::default().try_into().unwrap();
    let attempt = caller("pay.ada", "same");
    let [first, retry] = [(); 2].map(|()| created(service.call_as(&attempt, &request)));
    assert_eq!(first, retry);
    assert_eq!(retry.aws_account_id, PAY);

    let key = service.decide(&attempt, &request).body.idempotency_key;
    assert_eq!(key, Some(service.keyring.idempotency_key(&format!("{PAY}/pay.ada"), "same")));
    let key = service.decide(&caller("ada", "same"), &request).body.idempotency_key;
    assert_eq!(key, Some(service.keyring.idempotency_key("ada", "same")));
}

#[test]
fn a_residency_rule_can_name_the_key_of_any_account() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let keys = vec![key.arn.clone(), key.arn.replace(PAY, SHOP), "alias/app".to_owned()];
    let found: v1::GetResidencyRulesResponse =
        fetch(&mut service, "olga", v1::GetResidencyRulesRequest { keys });
    assert_eq!(found.key_ids, [(key.arn, key.id)].into());
}
