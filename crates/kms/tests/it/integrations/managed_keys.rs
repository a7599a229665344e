//! Services and their managed keys.

use conclave_kms::{Request, Response};
use conclave_proto::{Feature, v1};
use conclave_store::{Kind, Outcome, View};
use serde_json::json;

use super::assert_refused;
use crate::common::{Service, create_alias, decrypt, encrypt};
use crate::import_helpers::{describe, send};

const ALIAS: &str = "alias/aws/s3";

fn register(principal: &str) -> v1::RegisterServiceRequest {
    v1::RegisterServiceRequest { name: "s3".to_owned(), principal: principal.to_owned() }
}

fn remove() -> v1::RemoveServiceRequest {
    v1::RemoveServiceRequest { name: "s3".to_owned() }
}

/// `uma` is the service, and `other` has the same role.
fn registered(principal: &str) -> Service {
    let mut service = Service::new();
    service.set_principal("other", "key-user");
    service.call("olga", register(principal)).reply.unwrap();
    service
}

fn with_key() -> (Service, String) {
    let mut service = registered("uma");
    let first = service.call("uma", encrypt(ALIAS, b"x"));
    assert!(matches!(first.reply, Ok(Response::ManagedKeyCreated(_))));
    assert_eq!(first.line(), "ok | CreateKey Success service:s3");
    let key = service.id_of(ALIAS);
    (service, key)
}

#[test]
fn only_a_real_use_by_the_service_creates_the_key() {
    let mut service = registered("uma");
    assert_refused(service.call("other", encrypt(ALIAS, b"x")), "first use by that service");
    assert_refused(service.call("uma", encrypt("alias/aws/ebs", b"x")), "service register");
    let dry_run = v1::EncryptRequest { dry_run: true, ..encrypt(ALIAS, b"x") };
    assert_refused(service.call("uma", dry_run), "NotFoundException");
    let foreign = format!("arn:aws:kms:eu:000000000002:{ALIAS}");
    assert!(service.call("uma", encrypt(&foreign, b"x")).reply.is_err());
    assert!(service.store.list(Kind::Key, None, 9).is_empty());
}

#[test]
fn a_denied_service_creates_no_key_and_the_auditor_learns_the_cause() {
    let mut service = registered("aud");
    let mut denied = service.call("aud", encrypt(ALIAS, b"x"));
    assert_eq!(denied.reply.unwrap_err().name(), "AccessDeniedException");
    let explanation = denied.entry.checks.remove(0).explanation;
    assert!(explanation.contains("alias/aws/s3 does not exist"), "{explanation}");
    assert!(explanation.contains("service list") && !explanation.contains("To allow"));
    assert!(service.store.list(Kind::Key, None, 9).is_empty());
    service.call("olga", remove()).reply.unwrap();
    service.call("olga", register("uma")).reply.unwrap();
}

#[test]
fn a_role_can_be_the_service() {
    let mut service = registered("role/key-user");
    service.call("other", encrypt(ALIAS, b"x")).reply.unwrap();
    let ciphertext = service.encrypt(ALIAS, b"x");
    assert!(service.call("other", decrypt(&ciphertext)).reply.is_ok());
}

#[test]
fn a_late_creation_conflicts_with_a_creation_and_with_a_removal() {
    let first_use = || Request::try_from(encrypt(ALIAS, b"x")).unwrap();
    for (principal, rival) in [("uma", first_use()), ("olga", remove().try_into().unwrap())] {
        let mut service = registered("uma");
        let callers = [service.caller("uma"), service.caller(principal)];
        let late = service.decide(&callers[0], &first_use());
        service.call_as(&callers[1], &rival).reply.unwrap();
        assert!(matches!(
            service.store.commit(late.body, service.now_ms),
            Outcome::Conflict { .. }
        ));
    }
}

#[test]
fn the_key_rotates_yearly() {
    let (mut service, key) = with_key();
    let ciphertext = service.encrypt(ALIAS, b"x");
    for (days, versions) in [(364, 1), (1, 2), (365, 3)] {
        service.now_ms += days * 86_400_000;
        service.run_due_actions(service.now_ms);
        assert_eq!(describe(&mut service, &key).versions, versions);
    }
    assert!(service.call("uma", decrypt(&ciphertext)).reply.is_ok());
    assert_eq!(describe(&mut service, &key).key_manager, "AWS");
    let listed: v1::ListServicesResponse =
        send(&mut service, "aud", v1::ListServicesRequest {}).unwrap();
    assert_eq!(listed.services[0].key_id, key);
}

#[test]
fn nobody_else_gets_at_the_key() {
    let (mut service, key) = with_key();
    let ciphertext = service.encrypt(ALIAS, b"x");
    assert_refused(service.call("other", decrypt(&ciphertext)), "AccessDenied");
    let policy = conclave_kms::access::default_key_policy(&service.domain);
    let put = v1::PutKeyPolicyRequest { key_id: key.clone(), policy, ..Default::default() };
    assert_refused(service.call("ada", put), "AccessDenied");
    let grant = v1::CreateGrantRequest {
        key_id: key.clone(),
        grantee_principal: "other".to_owned(),
        operations: vec!["Decrypt".to_owned()],
        ..Default::default()
    };
    assert_refused(service.call("ada", grant), "AccessDenied");
    assert_refused(service.call("ada", create_alias("alias/mine", &key)), "AccessDenied");
    assert_refused(
        service.call("ada", v1::DisableKeyRotationRequest { key_id: key }),
        "AccessDenied",
    );

    assert_refused(service.call("olga", register("other")), "registered already");
    service.call("olga", remove()).reply.unwrap();
    assert_refused(service.call("olga", register("other")), "names another principal");
    service.call("olga", register("uma")).reply.unwrap();
}

#[test]
fn the_key_can_be_disabled_at_once_and_deleted_only_without_its_service() {
    let (mut service, key_id) = with_key();
    service.call("ada", v1::DisableKeyRequest { key_id: key_id.clone() }).reply.unwrap();
    assert_refused(service.call("uma", encrypt(ALIAS, b"x")), "DisabledException");
    let delete = v1::ScheduleKeyDeletionRequest { key_id, pending_window_in_days: None };
    assert_refused(service.call("ada", delete.clone()), "conclave service remove s3");
    service.call("olga", remove()).reply.unwrap();
    service.call("ada", delete).reply.unwrap();
}

#[test]
fn a_service_and_a_deletion_of_its_key_exclude_each_other_in_any_order() {
    let (mut service, key_id) = with_key();
    service.call("olga", remove()).reply.unwrap();
    let delete =
        v1::ScheduleKeyDeletionRequest { key_id: key_id.clone(), pending_window_in_days: None };
    let operator = service.caller("olga");
    let late = service.decide(&operator, &register("uma").try_into().unwrap());
    service.call("ada", delete.clone()).reply.unwrap();
    assert!(matches!(service.store.commit(late.body, service.now_ms), Outcome::Conflict { .. }));
    assert_refused(service.call("olga", register("uma")), "key cancel-deletion alias/aws/s3");

    service.call("ada", v1::CancelKeyDeletionRequest { key_id }).reply.unwrap();
    let administrator = service.caller("ada");
    let late = service.decide(&administrator, &delete.try_into().unwrap());
    service.call("olga", register("uma")).reply.unwrap();
    assert!(matches!(service.store.commit(late.body, service.now_ms), Outcome::Conflict { .. }));
}

#[test]
fn mistakes_are_named() {
    let mut service = Service::new();
    assert_refused(service.call("olga", register("umma")), "umma");
    assert_refused(service.call("olga", register("role/nobody")), "nobody");
    assert_refused(service.call("olga", remove()), "no service s3");
    for name in ["", "S3", "aws/s3", &"a".repeat(64)] {
        let request = v1::RegisterServiceRequest { name: name.to_owned(), ..register("uma") };
        assert!(Request::try_from(request).is_err(), "{name}");
    }
}

#[test]
fn below_the_level_no_txn_names_the_new_record() {
    let mut service = Service::before(Feature::ManagedKeys);
    assert_refused(service.call("olga", register("uma")), "feature level 6");
    let caller = service.caller("uma");
    let plan = service.decide(&caller, &encrypt(ALIAS, b"x").try_into().unwrap());
    assert!(plan.body.guards.keys().all(|record| record.kind() != Kind::Services));
}

#[test]
fn the_role_of_a_service_can_name_the_alias_of_a_key_that_does_not_exist_yet() {
    for (alias, count) in [(ALIAS, 1), ("alias/aws/ebs", 0)] {
        let mut service = Service::new();
        let condition = json!({ "ForAnyValue:StringEquals": { "kms:ResourceAliases": alias } });
        let statement = json!({ "Effect": "Allow", "Action": "kms:Encrypt", "Resource": "*", "Condition": condition });
        let policies = [("p".to_owned(), json!({ "Statement": statement }).to_string())].into();
        let role = v1::CreateRoleRequest { name: "store".into(), policies, ..Default::default() };
        service.must("olga", role);
        service.add_principal("store", &["store"]);
        service.must("olga", register("store"));
        assert_eq!(service.call("store", encrypt(ALIAS, b"x")).reply.is_ok(), count == 1);
        assert_eq!(service.store.list(Kind::Key, None, 9).len(), count);
    }
}
