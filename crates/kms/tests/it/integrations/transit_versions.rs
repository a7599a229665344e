//! The older versions of a transit key obey the key that has its name.

use conclave_input::time::DAY_MS;
use conclave_kms::{KeySpec, KeyUsage, Request};
use conclave_proto::{Feature, v1};
use conclave_store::Outcome;
use serde_json::json;

use super::assert_refused;
use crate::common::{ACCOUNT, Service, create_alias, created, update_alias};
use crate::import_helpers::{self, ImportParams, import};

const NAME: &str = "alias/transit/app";
const OLD: &str = "alias/transit/app/-v1";

fn create_version(service: &mut Service, alias: &str) -> String {
    let request = v1::CreateKeyRequest {
        alias: alias.to_owned(),
        key_spec: "HMAC_256".to_owned(),
        key_usage: "GENERATE_VERIFY_MAC".to_owned(),
        ..Default::default()
    };
    created(service.call("ada", request)).key_id
}

/// A transit key with two versions, and the id of the latest.
fn rotated(mut service: Service) -> (Service, String) {
    create_version(&mut service, OLD);
    let latest = create_version(&mut service, "alias/transit/app/-v2");
    service.call("ada", create_alias(NAME, &latest)).reply.unwrap();
    (service, latest)
}

fn mac(key: &str) -> v1::GenerateMacRequest {
    v1::GenerateMacRequest {
        key_id: key.to_owned(),
        message: vec![1],
        mac_algorithm: "HMAC_SHA_256".to_owned(),
        ..Default::default()
    }
}

fn put_policy(key: &str, statements: &[(&str, &str)]) -> Request {
    let statement = |(effect, action): &(&str, &str)| json!({ "Effect": effect, "Principal": { "AWS": ACCOUNT }, "Action": action, "Resource": "*" });
    let statements: Vec<_> = statements.iter().map(statement).collect();
    let policy = json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
    let request = v1::PutKeyPolicyRequest { key_id: key.to_owned(), policy, ..Default::default() };
    request.try_into().unwrap()
}

fn deletion(key: &str) -> v1::ScheduleKeyDeletionRequest {
    v1::ScheduleKeyDeletionRequest { key_id: key.to_owned(), pending_window_in_days: Some(7) }
}

/// Each way to stop a key, with a part of the refusal.
fn restrictions(key: &str) -> [(Request, &'static str); 5] {
    [
        (put_policy(key, &[("Allow", "kms:*"), ("Deny", "kms:GenerateMac")]), "explicit deny"),
        (put_policy(key, &[("Allow", "kms:PutKeyPolicy")]), "key policy does not allow"),
        (v1::DisableKeyRequest { key_id: key.to_owned() }.try_into().unwrap(), "is disabled"),
        (deletion(key).try_into().unwrap(), "is pending deletion"),
        (
            v1::DeleteAliasRequest { alias_name: NAME.to_owned() }.try_into().unwrap(),
            "which does not exist",
        ),
    ]
}

#[test]
fn each_restriction_of_the_name_stops_an_old_version_at_once() {
    for position in 0..restrictions("00000000-0000-4000-8000-000000000000").len() {
        let (mut service, latest) = rotated(Service::new());
        let old_id = service.id_of(OLD);
        let user = service.caller("uma");
        let under_way = service.decide(&user, &mac(OLD).try_into().unwrap());
        assert!(under_way.reply.is_ok());

        let (restriction, reason) = &restrictions(&latest)[position];
        let administrator = service.caller("ada");
        service.call_as(&administrator, restriction).reply.unwrap();
        let outcome = service.store.commit(under_way.body, service.now_ms);
        assert!(matches!(outcome, Outcome::Conflict { .. }), "{reason}");
        for key in [OLD, &old_id] {
            assert_refused(service.call("uma", mac(key)), reason);
            assert_refused(service.call("uma", mac(key)), NAME);
        }
    }
}

#[test]
fn a_destroyed_transit_key_leaves_no_working_version() {
    let (mut service, latest) = rotated(Service::new());
    service.call("ada", deletion(&latest)).reply.unwrap();
    service.now_ms += 7 * DAY_MS;
    service.run_due_actions(service.now_ms);
    assert_refused(service.call("uma", mac(OLD)), "which does not exist");
}

#[test]
fn an_imported_version_works_before_its_name_exists_but_not_for_a_waiting_period() {
    let mut service = Service::new();
    let key =
        import_helpers::create_key(&mut service, KeySpec::Hmac256, KeyUsage::GenerateVerifyMac);
    let request = ImportParams::new(&mut service, &key, "RSAES_OAEP_SHA_256").request(&[7; 32]);
    import(&mut service, &request).unwrap();
    service.call("ada", create_alias(OLD, &key)).reply.unwrap();
    service.call("uma", mac(OLD)).reply.unwrap();
    service.now_ms += 7 * DAY_MS;
    assert_refused(service.call("uma", mac(OLD)), "which does not exist");
}

#[test]
fn the_policy_of_the_name_protects_the_aliases_of_the_versions() {
    let (mut service, latest) = rotated(Service::new());
    let other = create_version(&mut service, "alias/other");
    let administrator = service.caller("ada");
    let policy = put_policy(&latest, &[("Allow", "kms:*"), ("Deny", "kms:*Alias")]);
    service.call_as(&administrator, &policy).reply.unwrap();
    let delete = v1::DeleteAliasRequest { alias_name: OLD.to_owned() };
    assert_refused(service.call("ada", delete), "explicit deny");
    assert_refused(service.call("ada", update_alias(OLD, &other)), "explicit deny");
}

#[test]
fn an_old_version_is_retired_by_itself() {
    let (mut service, _) = rotated(Service::new());
    let old_id = service.id_of(OLD);
    service.call("ada", deletion(&old_id)).reply.unwrap();
    assert_refused(service.call("uma", mac(OLD)), "is pending deletion");
    service.call("uma", mac(NAME)).reply.unwrap();
}

#[test]
fn below_the_level_all_nodes_treat_a_version_as_any_key() {
    let (mut service, key_id) = rotated(Service::before(Feature::TransitVersions));
    service.call("ada", v1::DisableKeyRequest { key_id }).reply.unwrap();
    service.call("uma", mac(OLD)).reply.unwrap();
}
