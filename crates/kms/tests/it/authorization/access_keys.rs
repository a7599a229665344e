//! Access keys: who creates and deletes them, and when they stop working.

use conclave_input::time::DAY_MS;
use conclave_kms::{AccessKeyId, Caller, Request, find_access_key};
use conclave_proto::{Feature, v1};
use conclave_store::Outcome;

use crate::common::{CallResult, NOW_MS, Service, caller};
use crate::import_helpers::send;

fn create(service: &mut Service, principal: &str) -> Result<v1::CreateAccessKeyResponse, String> {
    send(service, principal, v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: false })
}

fn delete(service: &mut Service, principal: &str, id: &str) -> Result<(), String> {
    let request = v1::DeleteAccessKeyRequest { access_key_id: id.to_owned() };
    send::<v1::DeleteAccessKeyResponse>(service, principal, request).map(drop)
}

/// The principal and the secret.
fn find(service: &mut Service, id: &str) -> Option<(String, String)> {
    let (store, caller) = (service.store.clone(), Caller::node("node-1"));
    let found = find_access_key(&mut service.ctx(&store, &caller), AccessKeyId::parse(id).unwrap());
    found.unwrap().map(|(name, secret)| (name, String::from_utf8(secret.expose().into()).unwrap()))
}

#[test]
fn a_principal_rotates_with_two_keys_and_an_operator_only_deletes() {
    let mut service = Service::new();
    let [old, new] = [(); 2].map(|()| create(&mut service, "uma").unwrap());
    assert!(create(&mut service, "uma").unwrap_err().starts_with("LimitExceededException"));
    assert!(create(&mut service, "nobody").unwrap_err().starts_with("AccessDeniedException"));
    assert!(
        delete(&mut service, "ada", &old.access_key_id).unwrap_err().starts_with("AccessDenied")
    );
    let roles = vec!["auditor".to_owned()];
    service.call("olga", v1::SetPrincipalRolesRequest { name: "uma".into(), roles }).reply.unwrap();
    for key in [&old, &new] {
        let expected = ("uma".to_owned(), key.secret_access_key.clone());
        assert_eq!(find(&mut service, &key.access_key_id), Some(expected));
    }

    delete(&mut service, "uma", &old.access_key_id).unwrap();
    assert!(delete(&mut service, "uma", &old.access_key_id).unwrap_err().starts_with("NotFound"));
    assert!(find(&mut service, &new.access_key_id).is_some());
    delete(&mut service, "olga", &new.access_key_id).unwrap();
    assert_eq!(find(&mut service, &new.access_key_id), None);
}

#[test]
fn only_a_true_retry_gets_the_secret_again() {
    let mut service = Service::new();
    let request =
        Request::try_from(v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: false })
            .unwrap();
    let [first, retry] = [(); 2].map(|()| service.call_as(&caller("uma", "same"), &request));
    let logged = format!(
        "{:?} {:?}",
        first.reply,
        first.entry.parameters.iter().map(|it| &it.value).collect::<Vec<_>>()
    );
    let [first, retry] =
        [first, retry].map(|it| v1::CreateAccessKeyResponse::try_from(it.reply.unwrap()).unwrap());
    assert_eq!(first, retry);
    assert_eq!(first.secret_access_key.len(), 40);
    assert!(logged.contains(&first.access_key_id) && !logged.contains(&first.secret_access_key));

    // An attacker with the certificate has read the request id in the audit log.
    let guessed =
        Request::try_from(v1::CreateAccessKeyRequest { nonce: vec![2; 16], for_xks: false })
            .unwrap();
    assert!(service.call_as(&caller("uma", "same"), &guessed).reply.is_err());
    assert!(Request::try_from(v1::CreateAccessKeyRequest::default()).is_err());
}

#[test]
fn a_lagging_node_cannot_commit_a_request_of_a_deleted_key() {
    let mut service = Service::new();
    let id = create(&mut service, "uma").unwrap().access_key_id;
    let signer = Caller { access_key_id: AccessKeyId::parse(&id), ..caller("uma", "signed") };
    let request = Request::try_from(v1::GetCallerIdentityRequest {}).unwrap();
    let allowed = service.call_as(&signer, &request);
    assert!(allowed.reply.is_ok() && allowed.entry.access_key_id == id);

    let stale = service.decide(&signer, &request);
    delete(&mut service, "olga", &id).unwrap();
    assert!(matches!(service.store.commit(stale.body, NOW_MS), Outcome::Conflict { .. }));
    let denied = service.call_as(&signer, &request).reply.unwrap_err();
    assert!(denied.message().ends_with(&format!("the access key {id} was deleted")), "{denied}");
}

#[test]
fn a_deleted_principal_has_no_keys() {
    let mut service = Service::new();
    let id = create(&mut service, "uma").unwrap().access_key_id;
    service.call("olga", v1::DeletePrincipalRequest { name: "uma".into() }).reply.unwrap();
    assert_eq!(find(&mut service, &id), None);
}

fn set_days(service: &mut Service, access_key_days: Option<u32>) -> CallResult {
    let read: v1::GetAccessSettingsResponse =
        service.call("olga", v1::GetAccessSettingsRequest {}).response();
    let settings = Some(v1::AccessSettings { access_key_days, ..read.settings.unwrap() });
    service.call("olga", v1::PutAccessSettingsRequest { settings })
}

fn use_key(service: &mut Service, key: &v1::CreateAccessKeyResponse) -> CallResult {
    let caller =
        Caller { access_key_id: AccessKeyId::parse(&key.access_key_id), ..service.caller("uma") };
    service.call_as(&caller, &v1::GetCallerIdentityRequest {}.try_into().unwrap())
}

#[test]
fn a_lifetime_needs_its_feature_level() {
    let mut service = Service::before(Feature::ExpiringAccessKeys);
    assert!(set_days(&mut service, Some(2)).entry.reason.contains("needs feature level 16"));
    service.raise_to(Feature::ExpiringAccessKeys.level());
    set_days(&mut service, Some(2)).reply.unwrap();
}

#[test]
fn only_a_new_key_expires_and_no_setting_or_restore_moves_its_expiry() {
    let mut service = Service::new();
    let older = create(&mut service, "uma").unwrap();
    set_days(&mut service, Some(2)).reply.unwrap();
    // The request of a client that does not know the field.
    set_days(&mut service, None).reply.unwrap();
    let limited = create(&mut service, "uma").unwrap();
    assert_eq!([older.expires_ms, limited.expires_ms], [0, NOW_MS + 2 * DAY_MS]);
    let for_xks = v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: true };
    assert_eq!(
        service.call("ada", for_xks).response::<v1::CreateAccessKeyResponse>().expires_ms,
        0
    );

    set_days(&mut service, Some(0)).reply.unwrap();
    service.must("olga", crate::certificates::set_roles("uma", &["auditor"]));
    service.mark_recovery();
    service.now_ms = limited.expires_ms - 1;
    use_key(&mut service, &limited).reply.unwrap();
    assert!(create(&mut service, "uma").unwrap_err().starts_with("LimitExceededException"));
    service.now_ms += 1;
    let expected = "AccessDeniedException | GetCallerIdentity Denied access-key:expired";
    assert_eq!(use_key(&mut service, &limited).line(), expected);

    // The expired key makes room, and the older one stays.
    assert_eq!(create(&mut service, "uma").unwrap().expires_ms, 0);
    assert_eq!(find(&mut service, &limited.access_key_id), None);
    use_key(&mut service, &older).reply.unwrap();
}
