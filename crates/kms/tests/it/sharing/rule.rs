//! Both sides must name each other, and no wildcard crosses.

use conclave_audit::parameters::{CALLER_ACCOUNT, parameter};
use conclave_kms::{Action, Scope};

use super::*;
use crate::common::{create_alias, tags};

#[test]
fn a_key_is_usable_only_if_both_sides_name_each_other() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let named = keys_of(PAY);
    for (principal, resource, expected) in [
        (SHOP, &*named, "ok"),
        (&iam(SHOP, "user/shop.app"), &key.arn, "ok"),
        (&iam(SHOP, "role/app"), "arn:aws:kms:*:222222222222:*", "ok"),
        ("*", &named, DENIED),
        (&iam(PAY, "role/app"), &named, DENIED),
        (&iam(ACCOUNT, "user/shop.app"), &named, DENIED),
        (SHOP, "*", DENIED),
        (SHOP, "arn:aws:kms:eu:*:key/*", DENIED),
        (SHOP, "arn:aws:kms:eu:${aws:ResourceAccount}:key/*", DENIED),
    ] {
        key.put_policy(&mut service, &[allow(principal)]);
        let_app_use(&mut service, "shop.olga", &[resource]);
        assert_eq!(key.encrypt(&mut service, "shop.app"), expected, "{principal} {resource}");
    }
}

#[test]
fn a_shared_key_keeps_its_own_arn_in_responses_and_entries() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let ciphertext = key.ciphertext(&mut service);
    key.put_policy(&mut service, &[allow(ACCOUNT), allow(SHOP)]);
    let alias = format!("arn:aws:kms:eu:{PAY}:alias/app");
    for (operator, user, account) in [("olga", "app", None), ("shop.olga", "shop.app", Some(SHOP))]
    {
        let_app_use(&mut service, operator, &["*", &keys_of(PAY)]);
        let encrypted: v1::EncryptResponse = fetch(&mut service, user, encrypt(&alias, b"x"));
        assert_eq!(encrypted.key_id, key.arn);
        let CallResult { reply, entry } = service.call(user, decrypt(&ciphertext));
        assert_eq!(v1::DecryptResponse::try_from(reply.unwrap()).unwrap().key_id, key.arn);
        assert_eq!(entry.resources, [&*key.arn]);
        assert_eq!(entry.checks[0].resource, key.arn);
        assert_eq!(parameter(&entry, CALLER_ACCOUNT), account);
        for bare in [&*key.id, "alias/app"] {
            assert_eq!(outcome(service.call(user, encrypt(bare, b"x"))), NOT_FOUND);
        }
    }
}

#[test]
fn a_foreign_caller_sees_no_aliases_or_tags() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let tag = v1::TagResourceRequest { key_id: key.id.clone(), tags: tags(&[("a", "b")]) };
    service.must("pay.ada", tag);
    key.put_policy(&mut service, &[allow(SHOP)]);
    let_app_use(&mut service, "shop.olga", &[&key.arn]);
    let request = v1::DescribeKeyRequest { key_id: key.arn.clone(), ..Default::default() };
    let [own, foreign] = ["pay.ada", "shop.app"].map(|caller| {
        let found: v1::DescribeKeyResponse = fetch(&mut service, caller, request.clone());
        found.key_metadata.unwrap()
    });
    assert_eq!([own.aliases.len(), own.tags.len()], [1, 1]);
    assert_eq!(foreign, v1::KeyMetadata { aliases: Vec::new(), tags: Vec::new(), ..own });
}

#[test]
fn the_shared_actions_are_those_of_aws() {
    let shared = Action::ALL.iter().filter(|action| action.scope() == Scope::Shared);
    let names: Vec<_> = shared.map(|action| action.name()).collect();
    assert_eq!(
        names.join(" "),
        "DescribeKey GetPublicKey GetKeyRotationStatus CreateGrant ListGrants RetireGrant \
         RevokeGrant Encrypt Decrypt ReEncrypt GenerateDataKey GenerateDataKeyWithoutPlaintext \
         GenerateDataKeyPair GenerateDataKeyPairWithoutPlaintext Sign Verify GenerateMac VerifyMac \
         DeriveSharedSecret Encapsulate Decapsulate"
    );
    assert_eq!(Scope::of_policy_action("kms:ReEncryptTo"), Some(Scope::Shared));
}

#[test]
fn no_policy_lets_another_account_manage_a_key() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    key.put_policy(&mut service, &[allow(ACCOUNT), allow(SHOP)]);
    for (operator, user, refusal) in [("olga", "app", NOT_FOUND), ("shop.olga", "shop.app", DENIED)]
    {
        let_app_use(&mut service, operator, &["*", &keys_of(PAY)]);
        assert_eq!(key.encrypt(&mut service, user), "ok");
        let key_id = || key.arn.clone();
        let outcomes = [
            service.call(user, v1::DisableKeyRequest { key_id: key_id() }),
            service.call(user, v1::PutKeyPolicyRequest { key_id: key_id(), ..key.policy(&[]) }),
            service.call(user, v1::GetKeyPolicyRequest { key_id: key_id(), ..Default::default() }),
            service.call(user, create_alias("alias/mine", &key.arn)),
        ];
        assert_eq!(outcomes.map(outcome), [refusal; 4], "{user}");
    }
}

#[test]
fn a_deny_for_everybody_binds_a_foreign_caller_and_one_for_the_own_account_does_not() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let ciphertext = key.ciphertext(&mut service);
    let_app_use(&mut service, "shop.olga", &[&key.arn]);
    for (denied, expected) in [(PAY, "ok"), (SHOP, DENIED), ("*", DENIED)] {
        let deny = json!({ "Effect": "Deny", "Principal": { "AWS": denied }, "Action": "kms:Decrypt", "Resource": "*" });
        key.put_policy(&mut service, &[allow(SHOP), deny]);
        let result = service.call("shop.app", decrypt(&ciphertext));
        assert_eq!(result.entry.resources, [&*key.arn]);
        assert!(!result.entry.checks[0].explanation.contains("role:"));
        assert_eq!(outcome(result), expected, "{denied}");
    }
}

#[test]
fn conditions_see_both_accounts() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let_app_use(&mut service, "shop.olga", &[&key.arn]);
    let caller = iam(SHOP, "user/shop.app");
    for (name, value, other) in [
        ("kms:CallerAccount", SHOP, PAY),
        ("aws:PrincipalAccount", SHOP, PAY),
        ("aws:ResourceAccount", PAY, SHOP),
        ("aws:PrincipalArn", &caller, &iam(PAY, "user/shop.app")),
    ] {
        for (value, expected) in [(value, "ok"), (other, DENIED)] {
            let mut statement = allow(SHOP);
            statement["Condition"] = json!({ "StringEquals": { name: value } });
            key.put_policy(&mut service, &[statement]);
            assert_eq!(key.encrypt(&mut service, "shop.app"), expected, "{name} {value}");
        }
    }
}

#[test]
fn re_encrypt_judges_each_key_in_its_own_account() {
    let mut service = teams();
    let source = TeamKey::create(&mut service, "pay.ada");
    let destination = TeamKey::create(&mut service, "ada");
    let request = v1::ReEncryptRequest {
        ciphertext_blob: source.ciphertext(&mut service),
        destination_key_id: destination.arn.clone(),
        ..Default::default()
    };
    let_app_use(&mut service, "shop.olga", &[&source.arn, &destination.arn]);
    for (sharing, keeping) in [(&source, &destination), (&destination, &source)] {
        sharing.put_policy(&mut service, &[allow(SHOP)]);
        keeping.put_policy(&mut service, &[]);
        assert_eq!(outcome(service.call("shop.app", request.clone())), DENIED);
    }
    source.put_policy(&mut service, &[allow(SHOP)]);
    let moved: v1::ReEncryptResponse = fetch(&mut service, "shop.app", request);
    assert_eq!([moved.source_key_id, moved.key_id], [source.arn, destination.arn]);
    assert_eq!(outcome(service.call("uma", decrypt(&moved.ciphertext_blob))), "ok");
}

#[test]
fn either_side_ends_a_use_that_is_already_decided() {
    for by_owner in [true, false] {
        let mut service = teams();
        let key = TeamKey::create(&mut service, "pay.ada");
        key.put_policy(&mut service, &[allow(SHOP)]);
        let_app_use(&mut service, "shop.olga", &[&key.arn]);
        let caller = service.caller("shop.app");
        let plan = service.decide(&caller, &encrypt(&key.arn, b"x").try_into().unwrap());
        assert!(plan.reply.is_ok());
        match by_owner {
            true => key.put_policy(&mut service, &[]),
            false => let_app_use(&mut service, "shop.olga", &["*"]),
        }
        let committed = service.store.commit(plan.body, service.now_ms);
        assert!(!matches!(committed, conclave_store::Outcome::Committed(_)));
        assert_eq!(key.encrypt(&mut service, "shop.app"), DENIED);
    }
}

#[test]
fn a_policy_names_only_existing_accounts_and_learns_none_of_their_names() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let unknown = service.call("pay.ada", key.policy(&[allow(NOWHERE)]));
    assert_eq!(outcome(unknown), "MalformedPolicyDocumentException");
    let named =
        [iam(SHOP, "user/shop.nobody"), iam(PAY, "user/shop.app"), iam(PAY, "user/pay.app")];
    let stored: v1::PutKeyPolicyResponse =
        fetch(&mut service, "pay.ada", key.policy(&named.map(|arn| allow(&arn))));
    assert_eq!(stored.unknown_names, ["shop.app"]);
}

#[test]
fn a_shared_transit_version_obeys_the_latest_version_in_its_own_account() {
    let mut service = teams();
    let mut create = |administrator, alias: &str| {
        let request = v1::CreateKeyRequest {
            alias: alias.into(),
            key_spec: "HMAC_256".into(),
            key_usage: "GENERATE_VERIFY_MAC".into(),
            policy: document(vec![allow(PAY), allow(SHOP)]),
            ..Default::default()
        };
        created(service.call(administrator, request)).arn
    };
    let old = create("pay.ada", "alias/secret/-v1");
    let latest = create("pay.ada", "alias/secret");
    create("shop.ada", "alias/secret");
    let_app_use(&mut service, "shop.olga", &["*", &keys_of(PAY)]);
    let request = v1::GenerateMacRequest {
        key_id: old,
        message: vec![1],
        mac_algorithm: "HMAC_SHA_256".into(),
        ..Default::default()
    };
    service.must("shop.app", request.clone());
    service.must("pay.ada", v1::DisableKeyRequest { key_id: latest });
    let refusal = service.call("shop.app", request).reply.unwrap_err();
    assert_eq!(refusal.name(), "DisabledException");
    assert!(!refusal.message().contains("secret"), "{refusal}");
}

#[test]
fn the_policies_in_the_guide_share_only_encryption() {
    let guide = include_str!("../../../../../docs/guides/accounts.md");
    let guide = guide.replace("402817755310", PAY).replace("111111111111", SHOP);
    let guide = guide.replace("kms:local:", "kms:eu:");
    let blocks = guide.split("```json").skip(1).filter_map(|rest| rest.split("```").next());
    let [key_policy, role_policy] = blocks.collect::<Vec<_>>()[..] else { panic!("two policies") };

    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let ciphertext = key.ciphertext(&mut service);
    service
        .must("pay.ada", v1::PutKeyPolicyRequest { policy: key_policy.into(), ..key.policy(&[]) });
    let attach = [("p".to_owned(), role_policy.to_owned())].into();
    let update = v1::UpdateRoleRequest { name: "app".into(), attach, ..Default::default() };
    service.must("shop.olga", update);
    assert_eq!(key.encrypt(&mut service, "shop.app"), "ok");
    assert_eq!(key.encrypt(&mut service, "shop.uma"), DENIED);
    let (key_id, number_of_bytes) = (key.arn.clone(), Some(32));
    service.must(
        "shop.app",
        v1::GenerateDataKeyRequest { key_id, number_of_bytes, ..Default::default() },
    );

    let_app_use(&mut service, "shop.olga", &[&key.arn]);
    assert_eq!(outcome(service.call("shop.app", decrypt(&ciphertext))), DENIED);
    assert_eq!(outcome(service.call("pay.uma", decrypt(&ciphertext))), "ok");
}

#[test]
fn the_denial_of_a_shared_key_names_the_side_that_refuses() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let unmet = json!({ "StringEquals": { "aws:username": "shop.other" } });
    let role = json!({ "Effect": "Allow", "Action": "kms:*", "Resource": key.arn });
    for (side, advice, beginning) in [
        (PAY, "because the key policy does not allow", "The key policy does not allow"),
        (
            SHOP,
            "no identity policy allows the action in the key's account",
            "No identity policy allows",
        ),
    ] {
        let (mut of_key, mut of_role) = (allow(SHOP), role.clone());
        let refusing = if side == PAY { &mut of_key } else { &mut of_role };
        refusing["Condition"] = unmet.clone();
        key.put_policy(&mut service, &[of_key]);
        let attach = [("p".to_owned(), document(vec![of_role]))].into();
        let update = v1::UpdateRoleRequest { name: "app".into(), attach, ..Default::default() };
        service.must("shop.olga", update);

        let CallResult { reply, entry } = service.call("shop.app", encrypt(&key.arn, b"x"));
        let message = reply.unwrap_err().message();
        assert!(message.contains(advice), "{message}");
        let text = &entry.checks[0].explanation;
        assert!(text.starts_with(&format!("Account {side}:\n{beginning}")), "{text}");
        assert!(!text.contains("\nAccount "), "{text}");
    }
}
