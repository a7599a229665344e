//! Stored keys under roles, key policies, approvals, sessions, accounts and feature levels.

use conclave_kms::access::Settings;
use conclave_proto::Feature;
use serde_json::{Value, json};

use super::*;
use crate::account_admin::{TEAM, add_staffed_account};
use crate::authorization::identity::trust;
use crate::common::approvals::{Signer, approval_id};
use crate::common::{ACCOUNT, created, decrypt};
use crate::every_request::every_request;
use crate::replication::world::schedule_deletion;

fn allow(actions: &[&str]) -> Value {
    json!({ "Effect": "Allow", "Action": actions, "Resource": "*" })
}

/// The default statement of `account`, and one more.
fn key_policy(key: &str, account: &str, further: &Value) -> v1::PutKeyPolicyRequest {
    let own = json!({ "Effect": "Allow", "Principal": { "AWS": account }, "Action": "kms:*", "Resource": "*" });
    let policy = json!({ "Version": "2012-10-17", "Statement": [own, further] }).to_string();
    v1::PutKeyPolicyRequest { key_id: key.to_owned(), policy, ..Default::default() }
}

fn deny(actions: &[&str], condition: &Value) -> Value {
    json!({ "Effect": "Deny", "Principal": "*", "Action": actions, "Resource": "*", "Condition": condition })
}

/// The initials of the operations that succeed for `principal`. Changes nothing.
fn allowed(service: &mut Service, principal: &str, parent: &str, id: &str) -> String {
    let requests: [(char, Result<Request, Refusal>); 5] = [
        ('C', create(parent, "").try_into()),
        ('G', get(parent, id).try_into()),
        ('L', list(parent).try_into()),
        ('U', move_to(parent, id, StoredKeyState::Active).try_into()),
        ('D', destroy(parent, id).try_into()),
    ];
    let mut initials = String::new();
    for (initial, request) in requests {
        let caller = service.caller(principal);
        initials.extend(service.decide(&caller, &request.unwrap()).reply.ok().map(|_| initial));
    }
    initials
}

#[test]
fn no_role_from_before_the_level_gains_the_bytes_without_decrypt() {
    let mut service = Service::new();
    let all_but_decrypt = json!({ "Effect": "Allow", "NotAction": "kms:Decrypt", "Resource": "*" });
    let roles = [
        ("reader", allow(&["kms:Describe*", "kms:Get*", "kms:List*"]), "L"),
        ("manager", allow(&["kms:Create*", "kms:Get*", "kms:Update*", "kms:Delete*"]), "U"),
        ("almost", all_but_decrypt, "CLUD"),
        ("everything", allow(&["kms:*"]), "CGLUD"),
    ];
    for (name, statement, _) in &roles {
        service.add_role_holder("olga", name, statement);
    }
    let mut service = service.with_keeper();
    let parent = service.key("");
    let id = service.store_key(create(&parent, ""));
    let built_in = [("olga", ""), ("ada", "L"), ("ivy", ""), ("uma", ""), ("aud", "L")];
    let stored = roles.map(|(name, _, expected)| (name, expected));
    for (principal, expected) in built_in.into_iter().chain(stored) {
        assert_eq!(allowed(&mut service, principal, &parent, &id), expected, "{principal}");
    }
}

#[test]
fn a_deny_of_encrypt_or_decrypt_stays_in_force() {
    let (mut service, parent) = with_parent();
    let id = service.store_key(create(&parent, ""));
    let outside = json!({ "NotIpAddress": { "aws:SourceIp": "10.0.0.0/8" } });
    for (action, expected) in
        [("kms:Decrypt", "CLUD"), ("kms:Encrypt", "GLUD"), ("kms:Sign", "CGLUD")]
    {
        service.must("ada", key_policy(&parent, ACCOUNT, &deny(&[action], &outside)));
        assert_eq!(allowed(&mut service, KEEPER, &parent, &id), expected, "{action}");
    }
}

#[test]
fn the_encryption_context_limits_a_role_to_stored_keys() {
    let (mut service, parent) = with_parent();
    let [id, other] = ["a", "b"].map(|name| service.store_key(create(&parent, name)));
    let key = format!("kms:EncryptionContext:{}", conclave_kms::stored_keys::CONTEXT_NAME);
    let with_condition = |condition: Value| {
        let mut second = allow(&["kms:Encrypt", "kms:Decrypt"]);
        second["Condition"] = condition;
        json!([allow(&["kms:CreateStoredKey", "kms:GetStoredKey"]), second])
    };
    service.add_role_holder(
        "olga",
        "any",
        &with_condition(json!({ "Null": { key.as_str(): "false" } })),
    );
    service.add_role_holder(
        "olga",
        "one",
        &with_condition(json!({ "StringEquals": { key.as_str(): id } })),
    );
    assert_eq!(allowed(&mut service, "any", &parent, &id), "CG");
    assert_eq!(allowed(&mut service, "one", &parent, &id.to_uppercase()), "G");
    assert_eq!(allowed(&mut service, "one", &parent, &other), "");
    let ciphertext = service.encrypt(&parent, b"x");
    assert_eq!(service.call("any", decrypt(&ciphertext)).verdict(), DENIED);
}

#[test]
fn an_approval_covers_one_creation_or_one_read() {
    let mut service = Service::with_default_settings().with_keeper();
    let parent = service.key("");
    let other = service.store_key(create(&parent, ""));
    service.add_principal("amy", &[]);
    let mut settings = Settings::default().info().clone();
    settings.approvers = vec!["amy".to_owned()];
    settings.approval_threshold = 1;
    service.must("olga", v1::PutAccessSettingsRequest { settings: Some(settings) });
    let unapproved = json!({ "NumericLessThan": { "conclave:Approvals": 1 } });
    let statement = deny(&["kms:Encrypt", "kms:Decrypt"], &unapproved);
    service.must("ada", key_policy(&parent, ACCOUNT, &statement));
    let amy = Signer::new("amy");

    let open = approval_id(service.call(KEEPER, create(&parent, "disk")));
    service.sign_approval(&amy, &open);
    assert_eq!(attempt(&mut service, create(&parent, "tape")), DENIED);
    let id = service.store_key(create(&parent, "disk"));

    let open = approval_id(service.call(KEEPER, get(&parent, &id)));
    service.sign_approval(&amy, &open);
    assert_eq!(attempt(&mut service, get(&parent, &other)), DENIED);
    assert_eq!(attempt(&mut service, get(&parent, &id)), "ok");
    assert_eq!(attempt(&mut service, get(&parent, &id)), DENIED);
}

#[test]
fn a_read_is_a_use_of_the_parent_which_is_protected_even_without_one() {
    let mut service = Service::with_default_settings().with_keeper();
    let parent = service.key("");
    let id = service.store_key(create(&parent, "disk"));
    service.now_ms += 400 * DAY_MS;
    service.must(KEEPER, locate(&parent, "disk"));
    let ada = service.caller("ada");
    let deletion = schedule_deletion(&parent).try_into().unwrap();
    service.decide(&ada, &deletion).reply.unwrap_err();

    service.value_of(&parent, &id);
    assert_eq!(service.call_as(&ada, &deletion).verdict(), DENIED);
    let usage: v1::GetKeyLastUsageResponse =
        service.call("ada", v1::GetKeyLastUsageRequest { key_id: parent }).response();
    assert_eq!(usage.key_last_usage.unwrap().operation, "GetStoredKey");
}

#[test]
fn a_session_uses_stored_keys_like_a_principal() {
    let (mut service, parent) = with_parent();
    service.put_issuer("k8s", &[1]);
    service.add_trust(KEEPER, trust("pod:*"));
    let session = service.log_in(KEEPER, "pod:a");
    let mut send = |request: Result<Request, Refusal>| {
        let caller = service.session_caller(&session).unwrap();
        service.call_as(&caller, &request.unwrap())
    };
    let stored: v1::CreateStoredKeyResponse = send(create(&parent, "").try_into()).response();
    let id = stored.stored_key_id;
    assert_eq!(send(get(&parent, &id).try_into()).verdict(), "ok");
    assert_eq!(send(destroy(&parent, &id).try_into()).verdict(), "ok");
}

#[test]
fn every_account_has_stored_keys_and_shares_none_even_with_a_shared_parent() {
    let (mut service, _) = with_parent();
    add_staffed_account(&mut service, "team", TEAM);
    let accounts = [("", ACCOUNT, TEAM), ("team.", TEAM, ACCOUNT)];
    for (prefix, _, other) in accounts {
        let mut statement = allow(&["kms:*"]);
        statement["Resource"] = json!(["*", format!("arn:aws:kms:eu:{other}:key/*")]);
        service.add_role_holder(&format!("{prefix}olga"), &format!("{prefix}all"), &statement);
    }
    for (prefix, own, other) in accounts {
        let owner = format!("{prefix}all");
        let partner = if prefix.is_empty() { "team.all" } else { "all" };
        let parent = created(service.call(&owner, v1::CreateKeyRequest::default())).arn;
        let sharing = json!({ "Effect": "Allow", "Principal": { "AWS": other }, "Action": "kms:*", "Resource": "*" });
        service.must(&owner, key_policy(&parent, own, &sharing));
        let stored: v1::CreateStoredKeyResponse =
            service.call(&owner, create(&parent, "disk")).response();
        assert_eq!(allowed(&mut service, &owner, &parent, &stored.stored_key_id), "CGLUD");

        service.must(partner, crate::common::encrypt(&parent, b"x"));
        assert_eq!(allowed(&mut service, partner, &parent, &stored.stored_key_id), "");
        let own_key = created(service.call(partner, v1::CreateKeyRequest::default())).arn;
        assert_eq!(
            service.call(partner, get(&own_key, &stored.stored_key_id)).verdict(),
            NOT_FOUND
        );
    }
}

/// An older node stops at a txn with a new kind, and cannot parse a policy with a new action.
#[test]
fn below_the_level_no_txn_and_no_policy_names_stored_keys() {
    let mut service = Service::before(Feature::StoredKeys);
    service.add_role_holder("olga", KEEPER, &allow(&["kms:*"]));
    let [parent, doomed] = ["", ""].map(|alias| service.key(alias));
    service.must("ada", schedule_deletion(&doomed));
    service.now_ms += 7 * DAY_MS;
    let caller = service.caller(KEEPER);
    let (store, due, now_ms) = (service.store.clone(), service.due()[0], service.now_ms);
    let mut requests = every_request(&parent, &parent, b"x");
    requests.extend(Request::scheduled(&mut service.ctx(&store, &caller), due, now_ms).unwrap());
    for request in requests {
        let plan = service.decide(&caller, &request);
        let records = plan.body.guards.keys().chain(plan.body.writes.iter().map(|it| &it.record));
        let sets = plan.body.unchanged_sets.keys().chain(plan.body.quotas.keys());
        let mut kinds = records.map(|record| record.kind()).chain(sets.map(|set| set.kind));
        assert!(kinds.all(|kind| kind < Kind::StoredKey), "{request:?}");
        if request.action().name().contains("StoredKey") {
            assert!(plan.reply.unwrap_err().message().contains("upgrade finalize"), "{request:?}");
        }
    }

    let always = json!({ "Bool": { "aws:SecureTransport": "true" } });
    let naming = |action: &str| key_policy(&parent, ACCOUNT, &deny(&[action], &always));
    assert_eq!(service.call("ada", naming("kms:Get*")).verdict(), "ok");
    let refused = service.call("ada", naming("kms:*StoredKey"));
    assert_eq!(refused.verdict(), "MalformedPolicyDocumentException");
    service.raise_to(Feature::StoredKeys.level());
    assert_eq!(service.call("ada", naming("kms:*StoredKey")).verdict(), "ok");
}
