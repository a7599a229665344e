//! A suspended account stands still, and loses nothing. `credentials` has each kind of credential.

use conclave_input::time::DAY_MS;
use conclave_kms::Action;
use conclave_seal::kms::KmsContext;
use serde_json::json;

use super::*;
use crate::certificates::{renewal, revoke};
use crate::common::certificates::client;
use crate::common::{ACCOUNT, created, encrypt, pairs};
use crate::every_request::every_request;
use crate::stored_keys::fixtures as stored_keys;

/// `team.app` and `shop.app` have a role that allows everything on the keys of `team`.
fn with_suspensions() -> Service {
    let mut service = with_teams();
    let keys = format!("arn:aws:kms:eu:{TEAM}:key/*");
    let policy =
        json!({ "Statement": { "Effect": "Allow", "Action": "*", "Resource": ["*", keys] } });
    for account in ["team", "shop"] {
        let operator = format!("{account}.olga");
        let policies = pairs(&[("all", &policy.to_string())]);
        service.must(
            &operator,
            v1::CreateRoleRequest { name: "app".into(), policies, ..Default::default() },
        );
        service.must(&operator, new_principal(&format!("{account}.app"), &["app"]));
    }
    service
}

fn new_key(service: &mut Service) -> String {
    created(service.call("team.ada", v1::CreateKeyRequest::default())).arn
}

fn shared_key(service: &mut Service) -> String {
    let key_id = new_key(service);
    let statement = json!({ "Effect": "Allow", "Principal": { "AWS": [TEAM, SHOP] }, "Action": "kms:*", "Resource": "*" });
    let policy = json!({ "Version": "2012-10-17", "Statement": statement }).to_string();
    service.must(
        "team.ada",
        v1::PutKeyPolicyRequest { key_id: key_id.clone(), policy, ..Default::default() },
    );
    key_id
}

fn list_all(service: &mut Service, mut request: v1::ListAccountsRequest) -> Vec<v1::AccountInfo> {
    let mut all = Vec::new();
    loop {
        let page: v1::ListAccountsResponse = service.call("olga", request.clone()).response();
        all.extend(page.accounts);
        let Some(marker) = page.next_marker else { return all };
        request.marker = marker;
    }
}

#[test]
fn a_suspension_needs_its_feature_level() {
    let mut service = Service::before(Feature::Suspensions);
    add_staffed_account(&mut service, "team", TEAM);
    assert!(service.call("olga", suspend("team")).entry.reason.contains("needs feature level 17"));
    service.raise_to(Feature::Suspensions.level());
    service.must("olga", suspend("team"));
}

#[test]
fn a_suspended_account_can_only_renew_and_revoke() {
    let mut service = with_suspensions();
    service.enable_new_ca();
    let key = new_key(&mut service);
    service.must("olga", suspend("team"));
    let certificate = client("team.app");
    let mut admitted = Vec::new();
    for request in every_request(&key, &key, b"no ciphertext") {
        let caller = service.holder(&certificate);
        let plan = service.decide(&caller, &request);
        match plan.reply {
            Err(Refusal::Account(AccountRefusal::Suspended { .. })) => {
                assert!(plan.refuses_credential)
            }
            _ => admitted.push(request.action()),
        }
    }
    assert_eq!(
        admitted,
        [
            Action::ListPrincipals,
            Action::GetCallerIdentity,
            Action::DeleteAccessKey,
            Action::ListRoles,
            Action::RemoveTrust,
            Action::ListCertificates,
            Action::RevokeCertificate,
            Action::RenewCertificate
        ]
    );
    service.call_with(&certificate, renewal()).reply.unwrap();
    service.call_with(&client("team.olga"), revoke(&certificate)).reply.unwrap();

    service.must("olga", resume("team"));
    service.must("team.uma", encrypt(&key, b"x"));
    assert_eq!(outcome(service.call_with(&certificate, encrypt(&key, b"x"))), DENIED);
}

#[test]
fn no_use_of_a_key_commits_after_the_suspension_in_any_account() {
    for (user, expected) in [("team.uma", DENIED), ("shop.app", "KMSInvalidStateException")] {
        let mut service = with_suspensions();
        let key = shared_key(&mut service);
        let caller = service.caller(user);
        let early = service.decide(&caller, &encrypt(&key, b"x").try_into().unwrap());
        early.reply.unwrap();
        service.must("olga", suspend("team"));
        assert!(matches!(
            service.store.commit(early.body, service.now_ms),
            Outcome::Conflict { .. }
        ));
        assert_eq!(outcome(service.call(user, encrypt(&key, b"x"))), expected);
        // Without a right to the key, nobody learns of the suspension.
        assert!(!service.call("shop.uma", encrypt(&key, b"x")).entry.reason.contains("suspended"));
        service.must("olga", resume("team"));
        service.must(user, encrypt(&key, b"x"));
    }
}

#[test]
fn the_waiting_periods_of_keys_and_stored_keys_pause() {
    let mut service = with_suspensions();
    let start_ms = service.now_ms;
    let key_id = new_key(&mut service);
    service.must(
        "team.ada",
        v1::ScheduleKeyDeletionRequest { key_id: key_id.clone(), pending_window_in_days: Some(7) },
    );
    let parent = new_key(&mut service);
    let stored: v1::CreateStoredKeyResponse =
        service.call("team.app", stored_keys::create(&parent, "a")).response();
    service.must("team.app", stored_keys::destroy(&parent, &stored.stored_key_id));

    service.now_ms += 2 * DAY_MS;
    service.must("olga", suspend("team"));
    service.now_ms += 100 * DAY_MS;
    service.must("olga", suspend("team"));
    assert!(service.run_due_actions(u64::MAX).is_empty());
    service.must("olga", resume("team"));

    let described: v1::DescribeKeyResponse = service
        .call("team.aud", v1::DescribeKeyRequest { key_id, ..Default::default() })
        .response();
    assert_eq!(described.key_metadata.unwrap().deletion_date_ms, Some(start_ms + 107 * DAY_MS));
    let request =
        v1::ListStoredKeysRequest { include_destroyed: true, ..stored_keys::list(&parent) };
    let listed: v1::ListStoredKeysResponse = service.call("team.aud", request).response();
    assert_eq!(listed.stored_keys[0].deletion_date_ms, start_ms + 130 * DAY_MS);
    for (day, action) in [(107, "DestroyKey"), (130, "DeleteStoredKey")] {
        service.now_ms = start_ms + day * DAY_MS;
        assert!(service.run_due_actions(service.now_ms - 1).is_empty());
        let done: Vec<_> =
            service.run_due_actions(service.now_ms).iter().map(CallResult::line).collect();
        assert_eq!(done, [format!("ok | {action} Success schedule")]);
    }
}

#[test]
fn an_account_without_keys_can_be_removed_after_a_week_of_suspension() {
    let mut service = with_suspensions();
    new_key(&mut service);
    service.must("olga", suspend("team"));
    service.must("olga", suspend("shop"));
    service.now_ms += 7 * DAY_MS - 1;
    assert_eq!(outcome(service.call("olga", remove_account("shop"))), "KMSInvalidStateException");
    service.now_ms += 1;
    assert_eq!(outcome(service.call("olga", remove_account("team"))), "KMSInvalidStateException");
    service.must("olga", remove_account("shop"));
    assert_eq!(outcome(service.call("olga", resume("shop"))), NOT_FOUND);
    assert_refused(
        service.call_with(&client("shop.olga"), renewal()),
        AccountRefusal::Removed { name: "shop".into() },
    );
}

#[test]
fn the_first_account_learns_which_keys_are_shared_or_seal_a_node() {
    let mut service = with_suspensions();
    let by_policy = shared_key(&mut service);
    let [by_grant, seal, private] = [(); 3].map(|()| new_key(&mut service));
    for (key, account) in [(&by_grant, ACCOUNT), (&private, TEAM)] {
        let grant = v1::CreateGrantRequest {
            key_id: key.clone(),
            grantee_principal: format!("arn:aws:iam::{account}:role/key-user"),
            operations: strings(&["Encrypt"]),
            ..Default::default()
        };
        service.must("team.ada", grant);
    }
    service.must("team.uma", encrypt(&private, b"x"));
    let encryption_context = KmsContext::of_test("n1").pairs().clone();
    service.must("team.uma", v1::EncryptRequest { encryption_context, ..encrypt(&seal, b"x") });
    let used: v1::GetKeyLastUsageResponse =
        service.call("team.aud", v1::GetKeyLastUsageRequest { key_id: seal.clone() }).response();
    assert_eq!(used.key_last_usage.unwrap().operation, "Encrypt");

    let pages = list_all(
        &mut service,
        v1::ListAccountsRequest { dependencies_of: "team".into(), ..Default::default() },
    );
    let mut found: Vec<_> = pages
        .iter()
        .flat_map(|page| &page.dependencies)
        .map(|it| (it.shared_with.as_str(), it.is_seal, &it.key_arn))
        .collect();
    found.sort();
    assert_eq!(found, [("", true, &seal), (ACCOUNT, false, &by_grant), (SHOP, false, &by_policy)]);
}

#[test]
fn the_first_account_learns_which_accounts_trust_an_issuer() {
    let mut service = with_suspensions();
    service.put_issuer("k8s", &[1]);
    let request = signed_trust(&mut service, SHOP, info_of(BuiltInRole::KeyUser), "pod:a");
    service.must("shop.olga", request);
    for (issuer, expected) in [("k8s", "shop"), ("other", "")] {
        let request = v1::ListAccountsRequest {
            trusting_issuer: issuer.into(),
            limit: Some(1),
            ..Default::default()
        };
        assert_eq!(
            list_all(&mut service, request).into_iter().map(|it| it.name).collect::<String>(),
            expected
        );
    }
}

#[test]
fn golden_suspensions() {
    use conclave_proto::record::{Account, Suspension};
    let suspensions =
        vec![Suspension { began_ms: 1, ended_ms: 2 }, Suspension { began_ms: 3, ended_ms: 0 }];
    let encoded = prost::Message::encode_to_vec(&Account { suspensions, ..Default::default() });
    assert_eq!(hex::encode(encoded), "32040801100232020803");
}
