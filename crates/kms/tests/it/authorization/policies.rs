//! The two layers, the values of condition keys, and the guards of a decision.

use conclave_kms::Action;
use conclave_kms::access::BuiltInRole;
use conclave_policy::{CONCLAVE_ACTIONS, KMS_ACTIONS};
use conclave_store::Outcome;

use super::*;
use crate::common::{caller, create_alias, created, decrypt, encrypt, pairs, tags, update_alias};
use crate::every_request::every_request;
use crate::import_helpers::{ImportParams, import};

#[test]
fn a_key_policy_that_denies_everything_stops_every_request_on_the_key() {
    let mut service = Service::new();
    let key = service.key("alias/a");
    let ciphertext = service.encrypt(&key, b"x");
    service.add_holder("all", json!({ "Effect": "Allow", "Action": "*", "Resource": "*" }));
    let deny = key_policy(&key, "Deny", "*", json!({ "Null": { "aws:username": false } }));
    assert_eq!(service.outcome("ada", deny.clone()), "MalformedPolicyDocumentException");
    service
        .must("ada", v1::PutKeyPolicyRequest { bypass_policy_lockout_safety_check: true, ..deny });
    let mut denied = 0;
    for request in every_request(&key, "alias/a", &ciphertext) {
        let caller = service.caller("all");
        let plan = service.decide(&caller, &request);
        let entry = service.keyring.decrypt_entry(&plan.body.audit).unwrap().entry;
        let names_key =
            entry.resources.iter().any(|it| it.ends_with(&key) || it.ends_with(":alias/a"));
        if names_key && request.action() != Action::ListAliases {
            assert!(entry.decided_by.contains(&"key-policy#Rule".to_owned()), "{entry:?}");
            assert_eq!(plan.reply.unwrap_err().name(), DENIED);
            denied += 1;
        }
    }
    assert!(denied >= 46, "{denied}");
}

#[test]
fn policies_can_name_every_action_and_no_role_imports_and_moves_aliases() {
    for action in Action::ALL.iter().filter(|action| !action.roles().is_empty()) {
        let name = action.policy_name();
        assert!([KMS_ACTIONS, CONCLAVE_ACTIONS].concat().contains(&name.as_str()), "{name}");
    }
    for role in BuiltInRole::ALL {
        let allows = |action: Action| action.roles().contains(&role);
        let moves = allows(Action::UpdateAlias)
            || allows(Action::CreateAlias)
            || allows(Action::RotateKeyOnDemand);
        assert!(!(allows(Action::ImportKeyMaterial) && moves), "{role:?}");
    }
}

#[test]
fn only_the_mode_aws_lets_a_key_policy_allow_alone() {
    let mut service = Service::new();
    let key = service.key("");
    service.add_principal("app", &[]);
    service.must(
        "ada",
        key_policy(
            &key,
            "Allow",
            "kms:Encrypt",
            json!({ "StringEquals": { "aws:username": "app" } }),
        ),
    );
    assert_eq!(service.outcome("app", encrypt(&key, b"x")), DENIED);
    service.must("olga", settings(|it| it.mode = "aws".to_owned()));
    assert_eq!(service.outcome("app", encrypt(&key, b"x")), "ok");
    assert_eq!(service.outcome("stranger", encrypt(&key, b"x")), DENIED);
    assert_eq!(service.outcome("olga", settings(|_| ())), "ConflictException");
}

/// Each condition key has the expected value in a real request, and the audit entry keeps the value.
#[test]
fn condition_keys_have_the_values_of_the_request() {
    let mut service = Service::new();
    let key = service.key("alias/a");
    service.must(
        "ada",
        v1::TagResourceRequest { key_id: key.clone(), tags: tags(&[("Env", "prod")]) },
    );
    service.must(
        "olga",
        v1::SetPrincipalTagsRequest { name: "uma".to_owned(), tags: pairs(&[("Team", "blue")]) },
    );
    let schedule = |opens: &str| v1::Schedule {
        days: strings(&["tue"]),
        opens: opens.to_owned(),
        minutes: 60,
        time_zone: "Europe/Berlin".to_owned(),
    };
    let schedules =
        [("day".to_owned(), schedule("09:00")), ("night".to_owned(), schedule("23:00"))];
    service.must("olga", settings(|it| it.schedules = schedules.into()));
    let request = v1::EncryptRequest {
        encryption_context: pairs(&[("Tenant", "t")]),
        ..encrypt("alias/a", b"x")
    };
    for (name, value) in [
        ("aws:CurrentTime", "1700000000"),
        ("aws:SourceIp", "192.0.2.1"),
        ("aws:RequestedRegion", "eu"),
        ("aws:PrincipalArn", &user("uma")),
        ("aws:PrincipalTag/team", "blue"),
        ("aws:ResourceTag/env", "prod"),
        ("aws:MultiFactorAuthPresent", "false"),
        ("kms:CallerAccount", ACCOUNT),
        ("kms:EncryptionContext:tenant", "t"),
        ("kms:EncryptionContextKeys", "Tenant"),
        ("kms:EncryptionAlgorithm", "SYMMETRIC_DEFAULT"),
        ("kms:KeySpec", "SYMMETRIC_DEFAULT"),
        ("kms:KeyUsage", "ENCRYPT_DECRYPT"),
        ("kms:KeyOrigin", "AWS_KMS"),
        ("kms:MultiRegion", "false"),
        ("kms:RequestAlias", "alias/a"),
        ("kms:ResourceAliases", "alias/a"),
        ("conclave:NodeRegion", "eu-west"),
        ("conclave:Schedules", "night"),
        ("conclave:Approvals", "0"),
        ("conclave:MfaAge", "4294967295"),
    ] {
        service.must(
            "ada",
            key_policy(&key, "Deny", "kms:Encrypt", json!({ "Null": { name: false } })),
        );
        let result = service.call("uma", request.clone());
        assert_eq!(result.reply.unwrap_err().name(), DENIED, "{name}");
        let kept = result.entry.checks[0].values.iter().find(|kept| kept.key == name);
        assert_eq!(kept.unwrap().values, [value]);
    }
}

#[test]
fn re_encrypt_and_alias_changes_need_both_keys() {
    let mut service = Service::new();
    let (open, closed) = (service.key("alias/open"), service.key("alias/closed"));
    let (of_open, of_closed) = (service.encrypt(&open, b"x"), service.encrypt(&closed, b"x"));
    let re_encrypt = |ciphertext: &[u8], to: &str| v1::ReEncryptRequest {
        ciphertext_blob: ciphertext.to_vec(),
        destination_key_id: to.to_owned(),
        ..Default::default()
    };
    let elsewhere = json!({ "Bool": { "kms:ReEncryptOnSameKey": false } });
    service.must("ada", key_policy(&closed, "Deny", "kms:ReEncrypt*", elsewhere));
    assert_eq!(service.outcome("uma", re_encrypt(&of_closed, &open)), DENIED);
    assert_eq!(service.outcome("uma", re_encrypt(&of_open, &closed)), DENIED);
    assert_eq!(service.outcome("uma", re_encrypt(&of_closed, "alias/closed")), "ok");

    service.must(
        "ada",
        key_policy(&closed, "Deny", "kms:*Alias", json!({ "Null": { "aws:username": false } })),
    );
    assert_eq!(service.outcome("ada", update_alias("alias/closed", &open)), DENIED);
    assert_eq!(service.outcome("ada", update_alias("alias/open", &closed)), DENIED);
    assert_eq!(service.outcome("ada", create_alias("alias/new", &closed)), DENIED);
    assert_eq!(
        service.outcome("ada", v1::DeleteAliasRequest { alias_name: "alias/closed".to_owned() }),
        DENIED
    );
}

#[test]
fn a_name_in_the_request_does_not_replace_the_key_of_the_ciphertext() {
    let mut service = Service::new();
    let (own, foreign) = (service.key("alias/own"), service.key("alias/foreign"));
    let condition = json!({ "StringEquals": { "kms:RequestAlias": "alias/own" } });
    service.add_holder("app", json!({ "Effect": "Allow", "Action": "kms:Decrypt", "Resource": "*", "Condition": condition }));
    for (key, expected) in [(own, "ok"), (foreign.clone(), "IncorrectKeyException")] {
        let request = v1::DecryptRequest {
            key_id: "alias/own".to_owned(),
            ..decrypt(&service.encrypt(&key, b"x"))
        };
        assert_eq!(service.outcome("app", request), expected);
    }
    let message = service.call("app", encrypt("alias/foreign", b"x")).reply.unwrap_err().message();
    assert!(!message.contains(&foreign), "{message}");
}

#[test]
fn a_request_id_cannot_plant_a_shell_command_in_a_denial() {
    let mut service = Service::new();
    service.add_principal("app", &[]);
    let request = v1::ListKeysRequest::default().try_into().unwrap();
    let result = service.call_as(&caller("app", "x;reboot"), &request);
    assert!(result.entry.reason.ends_with("policy explain REQUEST-ID`"), "{}", result.entry.reason);
}

#[test]
fn material_that_was_never_current_is_not_in_use() {
    let mut service = Service::with_default_settings();
    let request = v1::CreateKeyRequest { origin: "EXTERNAL".to_owned(), ..Default::default() };
    let key_id = created(service.call("ada", request)).key_id;
    let wrapped = ImportParams::new(&mut service, &key_id, "RSAES_OAEP_SHA_256");
    let current = import(&mut service, &wrapped.request(&[7; 32])).unwrap().key_material_id;
    service.encrypt(&key_id, b"x");
    let new = v1::ImportKeyMaterialRequest {
        import_type: "NEW_KEY_MATERIAL".to_owned(),
        ..wrapped.request(&[8; 32])
    };
    let pending = import(&mut service, &new).unwrap().key_material_id;
    for (id, expected) in [(current, DENIED), (pending, "ok")] {
        let request = v1::DeleteImportedKeyMaterialRequest {
            key_id: key_id.clone(),
            key_material_id: id.unwrap(),
        };
        assert_eq!(service.outcome("ada", request), expected);
    }
}

/// AWS prescribes this form, which would deny nobody in a domain with one account.
#[test]
fn a_deny_that_exempts_the_account_is_refused() {
    let mut service = Service::new();
    let allow = json!({ "Effect": "Allow", "Principal": "*", "Action": "*", "Resource": "*" });
    for (exempt, expected) in [
        (json!([user("ada"), ACCOUNT]), "MalformedPolicyDocumentException"),
        (json!(user("ada")), "ok"),
    ] {
        let deny = json!({ "Effect": "Deny", "NotPrincipal": { "AWS": exempt }, "Action": "*", "Resource": "*" });
        let request =
            v1::CreateKeyRequest { policy: document(json!([allow, deny])), ..Default::default() };
        assert_eq!(service.outcome("ada", request), expected);
    }
}

#[test]
fn a_new_key_gets_tags_and_an_alias_only_with_these_permissions() {
    let mut service = Service::new();
    service.add_holder(
        "maker",
        json!({ "Effect": "Allow", "Action": "kms:CreateKey", "Resource": "*" }),
    );
    let plain = v1::CreateKeyRequest::default();
    assert_eq!(service.outcome("maker", plain.clone()), "ok");
    assert_eq!(
        service
            .outcome("maker", v1::CreateKeyRequest { tags: tags(&[("a", "b")]), ..plain.clone() }),
        DENIED
    );
    assert_eq!(
        service.outcome("maker", v1::CreateKeyRequest { alias: "alias/a".to_owned(), ..plain }),
        DENIED
    );
}

/// P2: each change voids an Encrypt that was decided before the change.
#[test]
fn a_use_under_way_does_not_outlive_its_permission() {
    let changes: [fn(&mut Service, &str); 6] = [
        |it, key| {
            it.must(
                "ada",
                key_policy(
                    key,
                    "Deny",
                    "kms:Encrypt",
                    json!({ "Null": { "aws:username": false } }),
                ),
            )
        },
        |it, _| {
            it.must(
                "olga",
                v1::UpdateRoleRequest {
                    name: "app".to_owned(),
                    detach: strings(&["p"]),
                    ..Default::default()
                },
            )
        },
        |it, _| it.must("olga", v1::DeleteRoleRequest { name: "app".to_owned() }),
        |it, _| {
            it.must(
                "olga",
                v1::SetPrincipalRolesRequest { name: "app".to_owned(), roles: Vec::new() },
            )
        },
        |it, _| it.must("olga", v1::DeletePrincipalRequest { name: "app".to_owned() }),
        |it, _| it.must("ada", v1::DeleteAliasRequest { alias_name: "alias/a".to_owned() }),
    ];
    for change in changes {
        let mut service = Service::new();
        let key = service.key("alias/a");
        let condition = json!({ "ForAnyValue:StringEquals": { "kms:ResourceAliases": "alias/a" } });
        service.add_holder("app", json!({ "Effect": "Allow", "Action": "kms:Encrypt", "Resource": "*", "Condition": condition }));
        let caller = service.caller("app");
        let plan = service.decide(&caller, &encrypt(&key, b"x").try_into().unwrap());
        assert!(plan.reply.is_ok());
        change(&mut service, &key);
        assert!(matches!(
            service.store.commit(plan.body, service.now_ms),
            Outcome::Conflict { .. }
        ));
        assert_eq!(service.outcome("app", encrypt(&key, b"x")), DENIED);
    }
}

#[test]
fn nobody_deletes_a_key_that_was_used_in_the_last_30_days() {
    let mut service = Service::with_default_settings();
    let (key, unused) = (service.key(""), service.key(""));
    let delete = |key: &str| v1::ScheduleKeyDeletionRequest {
        key_id: key.to_owned(),
        pending_window_in_days: None,
    };
    assert_eq!(service.outcome("ada", delete(&unused)), "ok");
    service.encrypt(&key, b"x");
    service.now_ms += 30 * DAY_MS - 1;
    let message = service.call("ada", delete(&key)).reply.unwrap_err().message();
    assert!(message.contains("used in the last 30 days"), "{message}");
    let material =
        v1::DeleteImportedKeyMaterialRequest { key_id: key.clone(), ..Default::default() };
    assert_eq!(service.outcome("ada", material), DENIED);
    let message = service.call("uma", delete(&key)).reply.unwrap_err().message();
    assert!(message.contains("a role is missing"), "{message}");

    service.now_ms += 1;
    let caller = service.caller("ada");
    let plan = service.decide(&caller, &delete(&key).try_into().unwrap());
    assert!(plan.reply.is_ok());
    service.encrypt(&key, b"a use between the decision and the commit");
    assert!(matches!(service.store.commit(plan.body, service.now_ms), Outcome::Conflict { .. }));
    assert_eq!(service.outcome("ada", delete(&key)), DENIED);
}

#[test]
fn nobody_extends_their_own_rights_and_deleted_names_stay_taken() {
    let mut service = Service::new();
    service
        .add_holder("admin", json!({ "Effect": "Allow", "Action": "conclave:*", "Resource": "*" }));
    let name = || "admin".to_owned();
    assert_eq!(
        service.outcome("admin", v1::UpdateRoleRequest { name: name(), ..Default::default() }),
        DENIED
    );
    assert_eq!(service.outcome("admin", v1::DeleteRoleRequest { name: name() }), DENIED);
    assert_eq!(
        service.outcome("admin", v1::SetPrincipalTagsRequest { name: name(), tags: [].into() }),
        DENIED
    );
    assert_eq!(service.outcome("admin", v1::ResetMfaRequest { name: name() }), DENIED);
    let built_in = v1::UpdateRoleRequest { name: "key-user".to_owned(), ..Default::default() };
    assert_eq!(service.outcome("admin", built_in), "UnsupportedOperationException");

    service.must("olga", v1::DeleteRoleRequest { name: name() });
    service.must("olga", v1::DeletePrincipalRequest { name: name() });
    let taken = "AlreadyExistsException";
    assert_eq!(
        service.outcome("olga", v1::CreateRoleRequest { name: name(), ..Default::default() }),
        taken
    );
    assert_eq!(
        service.outcome("olga", v1::CreatePrincipalRequest { name: name(), ..Default::default() }),
        taken
    );
}

#[test]
fn a_key_that_was_never_used_counts_its_days_without_usage_from_its_creation() {
    let mut service = Service::new();
    let key_id = service.key("");
    let recent = json!({ "NumericLessThan": { "kms:TrailingDaysWithoutKeyUsage": 10 } });
    service.must("ada", key_policy(&key_id, "Deny", "kms:DisableKey", recent));
    let request = v1::DisableKeyRequest { key_id };
    service.now_ms += 10 * DAY_MS - 1;
    assert_eq!(service.outcome("ada", request.clone()), DENIED);
    service.now_ms += 1;
    assert_eq!(service.outcome("ada", request), "ok");
}

#[test]
fn the_lockout_check_sees_the_tags_of_the_key() {
    let mut service = Service::new();
    let key = service.key("");
    let tags = crate::common::tags(&[("team", "pay")]);
    service.must("ada", v1::TagResourceRequest { key_id: key.clone(), tags });
    for (operator, expected) in
        [("StringEquals", "MalformedPolicyDocumentException"), ("StringNotEquals", "ok")]
    {
        let condition = json!({ operator: { "aws:ResourceTag/team": "pay" } });
        let request = key_policy(&key, "Deny", "kms:PutKeyPolicy", condition);
        assert_eq!(service.outcome("ada", request), expected, "{operator}");
    }
}
