//! The records give the calendar each client's end, from the principal's creation until its removal.

use conclave_kms::calendar::{Facts, Records, list_ends, may_sign_in};
use conclave_kms::certificates::{CertificateStatus, certificate_status};
use conclave_kms::end_dates::{read_accounts, read_expiring_keys, read_principals};
use conclave_kms::{KeySpec, KeyUsage};
use conclave_store::{Kind, View};

use super::inventory::prune;
use super::*;
use crate::account_admin::{
    TEAM, add_staffed_account, delete_principal, new_account, new_principal,
};
use crate::import_helpers::{AES, ImportParams, create_key, import};

fn certificate_pem(name: &str, days: u32) -> String {
    ROOT.issue_client(&name.parse().unwrap(), days, start()).unwrap().certificate_pem
}

/// What `doctor` reads as this operator.
fn read_facts(service: &mut Service, operator: &str) -> Facts {
    let is_first = !operator.contains('.');
    let listed: v1::ListPrincipalsResponse =
        service.call(operator, v1::ListPrincipalsRequest::default()).response();
    let request = v1::ListCertificatesRequest { all_accounts: is_first, ..Default::default() };
    let inventory: v1::ListCertificatesResponse = service.call(operator, request).response();
    let mut facts = Facts { now_ms: service.now_ms, ..Facts::default() };
    facts.records = Records {
        principals: listed.principals,
        inventory: Some(inventory.certificates),
        ..Records::default()
    };
    if is_first {
        let request = v1::ListAccountsRequest { with_people: true, ..Default::default() };
        facts.records.accounts =
            service.call(operator, request).response::<v1::ListAccountsResponse>().accounts;
    } else {
        facts.status.caller_account = TEAM.to_owned();
    }
    facts
}

/// The kind and the subject of each due row, sorted.
fn due(service: &mut Service, operator: &str) -> Vec<String> {
    let rows = list_ends(&read_facts(service, operator));
    let due = rows.iter().filter(|row| row.is_due(service.now_ms));
    let mut due = Vec::from_iter(due.map(|row| format!("{} {}", row.kind.name(), row.subject)));
    due.sort();
    due
}

#[test]
fn pruning_keeps_the_end_of_a_principal_until_it_is_removed() {
    let mut service = with_ca();
    let mut certificate = service.seen("uma");
    for _ in 0..3 {
        service.now_ms += 60_000;
        certificate = service.renew(&certificate);
    }
    let stolen = service.seen("ada");
    service.revoke(&stolen);
    service.now_ms += 900 * DAY_MS;
    prune(&mut service);
    assert_eq!(service.inventory().len(), 3);
    assert_eq!(service.listed(&stolen).state, "revoked");
    assert_eq!(due(&mut service, "olga"), ["client-renewal uma", "person ada"]);
    let Records { principals, inventory, .. } = read_facts(&mut service, "olga").records;
    let inventory = inventory.unwrap();
    let absent = principals.iter().filter(|it| !may_sign_in(it, &inventory));
    assert_eq!(absent.count(), 2);

    for name in ["uma", "ada"] {
        service.must("olga", delete_principal(name));
    }
    assert_eq!(due(&mut service, "olga"), [""; 0]);
    prune(&mut service);
    assert_eq!(service.inventory(), []);
    assert_eq!(service.store.list(Kind::CertificateFamily, None, 9), []);
}

#[test]
fn pruning_keeps_the_end_of_a_name_without_a_principal_until_it_is_revoked() {
    let (mut service, scraper) = (Service::new(), client("prometheus"));
    assert!(!service.works(&scraper));
    service.now_ms += 900 * DAY_MS;
    prune(&mut service);
    assert_eq!(due(&mut service, "olga"), ["client-without-principal prometheus"]);
    service.revoke(&scraper);
    assert_eq!(due(&mut service, "olga"), [""; 0]);
    prune(&mut service);
    assert_eq!(service.inventory(), []);
}

#[test]
fn a_certificate_is_known_from_the_creation_of_its_principal() {
    let mut service = Service::new();
    let create = |pem: String| v1::CreatePrincipalRequest {
        certificate_pem: pem,
        ..new_principal("dave", &["operator"])
    };
    for unfit in [certificate_pem("eve", 80), "text".to_owned()] {
        let message = Request::try_from(create(unfit)).unwrap_err().message();
        assert!(message.contains("client certificate of the new principal"), "{message}");
    }
    let pem = certificate_pem("dave", 80);
    service.must("olga", create(pem.clone()));
    assert_eq!(service.listed(&identity(&pem)).first_use_ms, 0);
    service.now_ms += 78 * DAY_MS;
    assert_eq!(due(&mut service, "olga"), ["person dave"]);
    assert!(service.works(&identity(&pem)));
}

#[test]
fn a_revocation_outlasts_an_end_that_nobody_has_verified() {
    let mut service = Service::new();
    // A longer certificate may have the same serial.
    let certificate_pem = certificate_pem("dave", 1);
    let claimed = identity(&certificate_pem);
    service.must(
        "olga",
        v1::CreatePrincipalRequest { certificate_pem, ..new_principal("dave", &["operator"]) },
    );
    service.revoke(&claimed);

    service.now_ms += 40 * DAY_MS;
    let later = start() + conclave_input::time::DAY;
    let next = ROOT.issue_client(&"dave".parse().unwrap(), 365, later).unwrap();
    assert!(service.works(&identity(&next.certificate_pem)));
    prune(&mut service);
    assert_eq!(service.inventory().len(), 1);
    assert_eq!(certificate_status(&service.store, &claimed).unwrap(), CertificateStatus::Revoked);
}

#[test]
fn a_team_sees_its_own_rows_and_the_first_account_only_the_state_of_its_people() {
    let mut service = Service::new();
    let operator_certificates_pem =
        vec![certificate_pem("team.olga", 400), certificate_pem("team.ben", 100)];
    service.must(
        "olga",
        v1::CreateAccountRequest { operator_certificates_pem, ..new_account("team", TEAM) },
    );
    service.must("team.olga", new_principal("team.app", &["key-user"]));
    service.seen("team.app");
    service.seen("uma");
    service.now_ms += 360 * DAY_MS;
    assert_eq!(due(&mut service, "team.olga"), ["client team.app", "person team.ben"]);
    assert_eq!(due(&mut service, "olga"), ["account-people team", "client uma"]);
    service.now_ms += 500 * DAY_MS;
    prune(&mut service);
    assert_eq!(due(&mut service, "olga"), ["account-locked-out team", "client uma"]);
}

#[test]
fn a_listing_of_accounts_has_only_their_people_and_only_on_request() {
    let mut service = Service::new();
    add_staffed_account(&mut service, "team", TEAM);
    let plain: v1::ListAccountsResponse =
        service.call("olga", v1::ListAccountsRequest::default()).response();
    assert_eq!(plain.accounts[0].people, None);
    let accounts = read_facts(&mut service, "olga").records.accounts;
    let mut names = Vec::from_iter(
        accounts[0].people.iter().flat_map(|it| &it.principals).map(|it| it.name.as_str()),
    );
    names.sort_unstable();
    assert_eq!(names, ["team.ada", "team.ben", "team.olga"]);

    let (store, node) = (service.store.clone(), Caller::node("node-1"));
    let mut ctx = service.ctx(&store, &node);
    assert_eq!(read_accounts(&mut ctx, None).unwrap().0, accounts);
    assert_eq!(read_principals(&mut ctx, None).unwrap().0.len(), 11);
}

#[test]
fn a_search_and_the_node_find_the_keys_whose_material_expires() {
    let mut service = Service::new();
    service.key("");
    let key = create_key(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
    let request = v1::ImportKeyMaterialRequest {
        expiration_model: "KEY_MATERIAL_EXPIRES".to_owned(),
        valid_to_ms: Some(service.now_ms + 200 * DAY_MS),
        ..ImportParams::new(&mut service, &key, AES).request(&[7; 32])
    };
    import(&mut service, &request).unwrap();
    let search = v1::SearchKeysRequest { has_expiring_material: true, ..Default::default() };
    let found: v1::SearchKeysResponse = service.call("aud", search).response();
    assert_eq!(Vec::from_iter(found.keys.iter().map(|it| &it.key_id)), [&key]);

    for (days, count) in [(169, 0), (2, 1)] {
        service.now_ms += days * DAY_MS;
        let (store, node) = (service.store.clone(), Caller::node("node-1"));
        let (keys, next) = read_expiring_keys(&mut service.ctx(&store, &node), None).unwrap();
        assert_eq!((keys.len(), next), (count, None));
    }
}
