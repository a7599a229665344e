//! An entry reaches every account that it affects, and tells none of them more than it may know.

use conclave_audit::accounts::{AccountView, may_concern};
use conclave_audit::encode_entry;
use conclave_audit::index::ResourceName;
use conclave_audit::parameters::parameter;
use conclave_kms::access::Settings;
use conclave_proto::audit::Entry;

use super::*;
use crate::authorization::identity::remove_issuer;
use crate::common::caller;

pub(super) fn show(account: &str, entry: &Entry) -> Option<Entry> {
    let view = AccountView {
        account: account.into(),
        name: "team".into(),
        first_account: ACCOUNT.into(),
        since_ms: 0,
    };
    view.show(entry.clone()).inspect(|_| assert!(may_concern(&encode_entry(entry), account)))
}

#[test]
fn the_owner_sees_a_foreign_decrypt_and_the_caller_sees_a_missing_key() {
    let mut service = teams();
    let without_key = service.store.clone();
    let key = TeamKey::create(&mut service, "pay.ada");
    let ciphertext = key.ciphertext(&mut service);
    let grant: v1::CreateGrantResponse =
        fetch(&mut service, "pay.ada", key.grant("pay.uma", &["Decrypt"]));
    let with_key = service.store.clone();
    let mut requests: Vec<Request> = vec![
        decrypt(&ciphertext).try_into().unwrap(),
        v1::RetireGrantRequest { grant_token: grant.grant_token, ..Default::default() }
            .try_into()
            .unwrap(),
    ];
    // The destination is a guess at the owner.
    for guess in [PAY, SHOP, NOWHERE] {
        let request = v1::ReEncryptRequest {
            ciphertext_blob: ciphertext.clone(),
            destination_key_id: key.arn.replace(PAY, guess),
            ..Default::default()
        };
        requests.push(request.try_into().unwrap());
    }
    for request in &requests {
        for name in ["shop.uma", "shop.nobody", "uma"] {
            let [(refusal, entry), (of_missing, entry_of_missing)] =
                [&with_key, &without_key].map(|store| {
                    let plan = service.decide_over(store, &caller(name, "probe"), request);
                    (
                        plan.reply.unwrap_err(),
                        service.keyring.decrypt_entry(&plan.body.audit).unwrap().entry,
                    )
                });
            assert_eq!(refusal, of_missing);
            assert_eq!(show(SHOP, &entry), show(SHOP, &entry_of_missing), "{name} {request:?}");
            let of_owner = show(PAY, &entry).unwrap();
            assert!(
                ResourceName::Exact(key.arn.clone()).is_in(&of_owner)
                    && of_owner.principal.starts_with("account/"),
                "{name} {request:?}"
            );
        }
    }
}

#[test]
fn every_account_sees_a_change_that_binds_it_but_not_the_people_behind_it() {
    let mut service = teams();
    service.enable_new_ca();
    service.put_issuer("k8s", &[1]);
    let settings = v1::AccessSettings {
        mode: "aws".into(),
        approvers: vec!["ivy".into()],
        approval_threshold: 1,
        ..Settings::default().info().clone()
    };
    let change = v1::PutAccessSettingsRequest { settings: Some(settings) };
    assert_eq!(show(PAY, &service.call("uma", change.clone()).entry), None);
    let mut entries = [
        service.call("olga", change).entry,
        service.call("olga", remove_issuer()).entry,
        service.choose_enrolment("one-person").entry,
        service.call("olga", v1::RetireIssuingCaRequest {}).entry,
    ];
    let shown = entries.each_ref().map(|entry| show(PAY, entry).unwrap());
    assert_eq!(parameter(&shown[0], "Mode"), Some("aws"));
    assert_eq!(shown[1].resources, ["issuer/k8s"]);
    assert_eq!(parameter(&shown[2], "TwoPersonEnrolment"), Some("false"));
    let text = String::from_utf8_lossy(&shown.each_ref().map(encode_entry).concat()).into_owned();
    assert!(!text.contains("olga") && !text.contains("ivy"), "{text}");

    // As version 0.4 has written it.
    entries[0].parameters.retain(|pair| pair.name != "Account");
    assert_eq!(show(PAY, &entries[0]), None);
}
