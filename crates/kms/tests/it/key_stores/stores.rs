//! The six calls, and the accounts of stores.

use conclave_audit::parameters::{HSM_KEY, KEY_STORE, parameter};
use conclave_proto::{Feature, RefusalCause};

use super::*;
use crate::account_admin::{add_empty_account, add_staffed_account};
use crate::common::encrypt;
use crate::import_helpers::describe;

const INVALID_STATE: &str = "CustomKeyStoreInvalidStateException";
const NOT_FOUND: &str = "CustomKeyStoreNotFoundException";
const UNSUPPORTED: &str = "UnsupportedOperationException";
const VALIDATION: &str = "ValidationException";

#[test]
fn a_store_is_created_connected_disconnected_and_deleted() {
    let mut service = Service::new();
    refused(&mut service, "ada", create_store("main", PIN), VALIDATION, "[key_stores.main]");
    service.devices.configure("main", Account::First);
    for pin in ["", "wrong"] {
        let refusal = service.call("ada", create_store("main", pin)).reply.unwrap_err();
        assert_eq!(refusal.cause(), Some(RefusalCause::WrongPin));
    }
    refused(&mut service, "uma", create_store("main", PIN), "AccessDeniedException", "");
    let response: v1::CreateCustomKeyStoreResponse =
        send(&mut service, "ada", create_store("main", PIN)).unwrap();
    let id = response.custom_key_store_id;
    let in_use = "CustomKeyStoreNameInUseException";
    refused(&mut service, "ada", create_store("main", PIN), in_use, "main");
    refused(&mut service, "ada", store_key(""), INVALID_STATE, "hsm connect main");
    refused(&mut service, "ada", connect(&id), INVALID_STATE, "at n1: the store has no object");

    service.devices.add_secret("main.default", SECRET);
    let entry = service.call("ada", connect(&id)).entry;
    assert_eq!(
        [KEY_STORE, HSM_KEY].map(|it| parameter(&entry, it)),
        ["main", "main.default"].map(Some)
    );
    let [store] = stores(&mut service, "uma").try_into().unwrap();
    assert_eq!([store.connection_state, store.hsm_key], ["CONNECTED", "main.default"]);
    refused(&mut service, "ada", delete_store(&id), INVALID_STATE, "disconnect it first");

    let key = new_key(&mut service, store_key(""));
    service.must("ada", disconnect(&id));
    refused(&mut service, "ada", delete_store(&id), "CustomKeyStoreHasCMKsException", "1 keys");
    crate::erasure::destroy(&mut service, &key);
    service.must("ada", delete_store(&id));
    assert!(stores(&mut service, "aud").is_empty());
    assert!(service.store.list(Kind::KeyStoreKey, None, 1).is_empty());
}

#[test]
fn no_audit_entry_and_no_debug_output_has_the_pin() {
    let mut service = Service::new();
    service.devices.configure("main", Account::First);
    let requests: [Request; 2] =
        [create_store("main", PIN).try_into().unwrap(), update_store(PIN, "").try_into().unwrap()];
    for request in requests {
        let caller = service.caller("ada");
        let asked = question(&mut service, &caller, &request);
        let result = service.call_as(&caller, &request);
        result.reply.unwrap();
        let shown = format!("{asked:?} {request:?} {:?}", result.entry);
        let bytes = format!("{:?}", PIN.as_bytes());
        assert!(!shown.contains(PIN) && !shown.contains(&bytes), "{shown}");
    }
}

#[test]
fn the_keys_of_a_disconnected_store_are_unavailable() {
    let mut service = with_store();
    let key = new_key(&mut service, store_key(""));
    let ordinary = service.key("");
    let found = |service: &mut Service, state: &str| {
        let request =
            v1::SearchKeysRequest { states: vec![state.to_owned()], ..Default::default() };
        send::<v1::SearchKeysResponse>(service, "aud", request).unwrap().keys.len()
    };
    assert_eq!(found(&mut service, "Enabled"), 2);
    service.must("ada", disconnect("main"));
    let metadata = describe(&mut service, &key);
    assert_eq!((metadata.key_state.as_str(), metadata.enabled), ("Unavailable", false));
    assert_eq!(["Enabled", "Unavailable"].map(|state| found(&mut service, state)), [1, 1]);
    refused(&mut service, "uma", encrypt(&key, b"x"), "KMSInvalidStateException", "disconnected");
    service.encrypt(&ordinary, b"x");

    // Neither needs the store.
    service.devices.set_failing(true);
    service.must("ada", rotate(&key));
    service.must("ada", v1::DisableKeyRequest { key_id: key.clone() });
    assert_eq!(describe(&mut service, &key).key_state, "Disabled");
    assert_eq!(service.devices.uses(), 0);
}

#[test]
fn a_label_keeps_its_secret_while_keys_may_need_it() {
    let mut service = with_store();
    service.must("ada", disconnect("main"));
    service.devices.add_secret("main.default", [1; 32]);
    refused(&mut service, "ada", connect("main"), INVALID_STATE, "the store's record has 523c0a0e");
    service.must("ada", update_store("", "default"));
    service.must("ada", connect("main"));

    new_key(&mut service, store_key(""));
    service.devices.add_secret("main.default", [2; 32]);
    refused(&mut service, "ada", update_store("", "default"), INVALID_STATE, "restore that secret");
}

#[test]
fn requests_that_no_store_can_serve_name_the_reason() {
    let mut service = with_store();
    let cloud = v1::CreateCustomKeyStoreRequest {
        cloud_hsm_cluster_id: "cluster-1".to_owned(),
        ..create_store("other", PIN)
    };
    refused(&mut service, "ada", cloud, UNSUPPORTED, "CloudHsmClusterId");
    for name in ["a.b", "cks-1", "ä", &"n".repeat(33)] {
        refused(&mut service, "ada", create_store(name, PIN), VALIDATION, "no name of a key store");
    }
    refused(&mut service, "ada", update_store("", ""), VALIDATION, "set one of");
    refused(&mut service, "ada", update_store(PIN, "next"), VALIDATION, "set one of");
    let plain = store_key("");
    for (request, exception, part) in [
        (v1::CreateKeyRequest { origin: String::new(), ..plain.clone() }, VALIDATION, "origin"),
        (v1::CreateKeyRequest { multi_region: true, ..plain.clone() }, UNSUPPORTED, "multi-region"),
        (v1::CreateKeyRequest { xks_key_id: "a".into(), ..plain.clone() }, VALIDATION, "origin"),
        (v1::CreateKeyRequest { custom_key_store_id: "b".into(), ..plain }, NOT_FOUND, "'b'"),
        (pair_key("", "ECC_NIST_P256"), UNSUPPORTED, "hsm create-key"),
        (pair_key("a", "ML_DSA_44"), UNSUPPORTED, "only symmetric"),
        (store_key("absent"), "XksKeyNotFoundException", "main.absent"),
        (store_key("default"), "XksKeyAlreadyInUseException", "default secret"),
    ] {
        refused(&mut service, "ada", request, exception, part);
    }
    let key = new_key(&mut service, store_key(""));
    let import = crate::import_helpers::parameters_request(&key, "RSAES_OAEP_SHA_256");
    refused(&mut service, "ivy", import, UNSUPPORTED, "origin is AWS_CLOUDHSM");
}

#[test]
fn a_store_serves_only_the_account_in_the_configuration_and_only_its_labels() {
    let mut service = with_store();
    add_staffed_account(&mut service, "pay", "000000000002");
    service.devices.configure("pay", Account::from_stored("000000000002").unwrap());
    service.devices.add_secret("pay.default", [1; 32]);
    service.devices.add_secret("main.own", [2; 32]);
    // The answer is the same as for a name that no node knows.
    refused(&mut service, "pay.ada", create_store("main", PIN), VALIDATION, "for this account");
    refused(&mut service, "ada", create_store("pay", PIN), VALIDATION, "for this account");
    refused(&mut service, "pay.ada", disconnect("main"), NOT_FOUND, "");
    refused(&mut service, "pay.ada", store_key(""), NOT_FOUND, "");

    service.must("pay.ada", create_store("pay", PIN));
    service.must("pay.ada", connect("pay"));
    let [store] = stores(&mut service, "pay.aud").try_into().unwrap();
    assert_eq!(store.custom_key_store_name, "pay");
    let custom_key_store_id = "pay".to_owned();
    let foreign = v1::CreateKeyRequest { custom_key_store_id, ..store_key("main.own") };
    refused(&mut service, "pay.ada", foreign, VALIDATION, "sees only labels");
    refused(&mut service, "ada", update_store("", "pay.default"), VALIDATION, "sees only labels");
}

#[test]
fn a_removed_account_takes_its_stores_along() {
    let mut service = Service::new();
    add_staffed_account(&mut service, "pay", "000000000002");
    add_empty_account(&mut service, "other", "000000000003");
    service.devices.configure("pay", Account::from_stored("000000000002").unwrap());
    service.must("pay.ada", create_store("pay", PIN));
    let remove = |name: &str| v1::RemoveAccountRequest { name: name.to_owned() };
    service.must("olga", remove("other"));
    assert_eq!(service.store.list(Kind::KeyStore, None, 9).len(), 1);
    service.must("olga", crate::account_admin::suspend("pay"));
    service.now_ms += 8 * conclave_input::time::DAY_MS;
    service.must("olga", remove("pay"));
    assert!(service.store.list(Kind::KeyStore, None, 9).is_empty());
}

#[test]
fn an_account_has_ten_stores_which_are_listed_in_pages() {
    let mut service = Service::new();
    let names: Vec<_> = ('a'..='k').map(String::from).collect();
    names.iter().for_each(|name| service.devices.configure(name, Account::First));
    names[..10].iter().rev().for_each(|name| service.must("ada", create_store(name, PIN)));
    refused(&mut service, "ada", create_store("k", PIN), "LimitExceededException", "10");
    let mut request = v1::DescribeCustomKeyStoresRequest { limit: Some(4), ..Default::default() };
    let mut listed = Vec::new();
    loop {
        let page: v1::DescribeCustomKeyStoresResponse =
            send(&mut service, "aud", request.clone()).unwrap();
        listed.extend(page.custom_key_stores.into_iter().map(|it| it.custom_key_store_name));
        let Some(marker) = page.next_marker else { break };
        request.marker = marker;
    }
    assert_eq!(listed, names[..10]);
}

#[test]
fn an_older_node_never_sees_a_store() {
    let mut service = Service::before(Feature::KeyStores);
    service.devices.configure("main", Account::First);
    let requests: [Request; 4] = [
        create_store("main", PIN).try_into().unwrap(),
        connect("main").try_into().unwrap(),
        store_key("").try_into().unwrap(),
        v1::DescribeCustomKeyStoresRequest::default().try_into().unwrap(),
    ];
    let outcomes = requests.map(|request| {
        let caller = service.caller("ada");
        let plan = service.decide(&caller, &request);
        assert!(plan.body.writes.is_empty());
        assert!(plan.body.guards.keys().all(|record| record.kind() != Kind::KeyStore));
        assert!(plan.body.unchanged_sets.is_empty() && plan.body.quotas.is_empty());
        plan.reply.map_or_else(|refusal| refusal.name(), |_| "ok")
    });
    assert_eq!(outcomes, [UNSUPPORTED, NOT_FOUND, UNSUPPORTED, "ok"]);
}
