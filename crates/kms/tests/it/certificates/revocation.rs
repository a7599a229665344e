//! A revocation stops a certificate, its descendants and their access keys, and nothing else.

use conclave_kms::certificates::{CertificateStatus, certificate_status};
use conclave_store::Kind;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::*;
use crate::common::encrypt;
use crate::every_request::every_request;

#[test]
fn a_revoked_certificate_is_denied_everything_and_the_principal_goes_on() {
    let mut service = Service::new();
    let key = service.key("");
    let (leaked, other) = (service.seen("uma"), service.seen("uma"));
    let conflicts = service.decide_early(&leaked, encrypt(&key, b"x"));
    assert_eq!(service.revoke(&leaked).revoked_serials, [leaked.serial()]);
    assert!(conflicts(&mut service), "a lagging node must not use the key");

    for request in every_request(&key, &key, b"x") {
        let caller = service.holder(&leaked);
        assert_denied(service.call_as(&caller, &request), "is revoked");
    }
    assert_eq!(certificate_status(&service.store, &leaked).unwrap(), CertificateStatus::Revoked);
    for certificate in [other, client("uma")] {
        service.call_with(&certificate, encrypt(&key, b"x")).reply.unwrap();
    }
    let revoked_ms = service.listed(&leaked).revoked_ms;
    service.now_ms += 1;
    assert_eq!(service.revoke(&leaked).revoked_serials, [leaked.serial()]);
    assert_eq!(service.listed(&leaked).revoked_ms, revoked_ms);
}

#[test]
fn an_unseen_serial_needs_a_confirmation() {
    let (mut service, unseen) = (Service::new(), client("uma"));
    assert_refused(service.call("olga", revoke(&unseen)), "has not seen");
    let serial = unseen.serial().to_uppercase();
    let request = v1::RevokeCertificateRequest { allow_unseen: true, serial, ..revoke(&unseen) };
    service.call("olga", request).reply.unwrap();
    assert_denied(service.present(&unseen), "is revoked");
    assert_eq!(service.listed(&unseen).state, "revoked");
}

#[test]
fn below_the_level_no_txn_names_a_new_kind_and_none_commits_after_the_raise() {
    let mut service = Service::before(Feature::Certificates);
    let (key, operator) = (service.key(""), client("olga"));
    for request in every_request(&key, &key, b"x") {
        let caller = service.holder(&operator);
        let body = service.decide(&caller, &request).body;
        let new = [Kind::CertificateFamily, Kind::CertificateEntry, Kind::IssuingCa];
        let mut records = body.guards.keys().chain(body.writes.iter().map(|it| &it.record));
        assert!(!records.any(|record| new.contains(&record.kind())), "{request:?}");
    }
    assert_refused(service.call("olga", revoke(&operator)), "feature level 5");

    let conflicts = service.decide_early(&client("uma"), encrypt(&key, b"x"));
    service.raise_to(Feature::Certificates.level());
    assert!(conflicts(&mut service), "the decision has no guard on the family");
}

fn new_access_key(service: &mut Service, certificate: &Arc<Identity>) -> String {
    let request = v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: false };
    service.call_with(certificate, request).response::<v1::CreateAccessKeyResponse>().access_key_id
}

#[test]
fn access_keys_end_with_their_certificate_and_older_keys_are_listed() {
    let (mut service, first) = (Service::before(Feature::Certificates), client("uma"));
    let older = new_access_key(&mut service, &first);
    service.raise_to(Feature::LEVEL_MAX);
    service.enable_new_ca();
    let (renewed, other) = (service.renew(&first), service.seen("uma"));
    let conflicts = service
        .decide_early(&renewed, v1::CreateAccessKeyRequest { nonce: vec![2; 16], for_xks: false });
    let made = new_access_key(&mut service, &renewed);

    assert!(service.revoke(&other).deleted_access_keys.is_empty());
    let revoked = service.revoke(&first);
    assert_eq!(revoked.deleted_access_keys, std::slice::from_ref(&made));
    assert_eq!(revoked.older_access_keys, std::slice::from_ref(&older));
    assert!(conflicts(&mut service));
    for (id, works) in [(made, false), (older, true)] {
        let access_key_id = conclave_kms::AccessKeyId::parse(&id);
        let signer = Caller { access_key_id, ..service.caller("uma") };
        let request = v1::ListKeysRequest::default().try_into().unwrap();
        assert_eq!(service.call_as(&signer, &request).reply.is_ok(), works);
    }
}

#[test]
fn a_renewal_and_a_revocation_never_pass_each_other() {
    let mut service = with_ca();
    let (leaked, operator) = (service.seen("uma"), service.seen("olga"));
    let revocation_conflicts = service.decide_early(&operator, revoke(&leaked));
    let renewed = service.renew(&leaked);
    assert!(revocation_conflicts(&mut service));

    let renewal_conflicts = service.decide_early(&renewed, renewal());
    assert_eq!(service.revoke(&leaked).revoked_serials, [leaked.serial(), renewed.serial()]);
    assert!(renewal_conflicts(&mut service));
}

/// The attacker renews for days, and the family forgets the certificate that has leaked.
#[test]
fn a_forgotten_certificate_still_takes_its_descendants_and_access_keys_along() {
    let mut service = with_ca();
    let leaked = service.renew(&client("uma"));
    let mut newest = service.renew(&leaked);
    let access_key = new_access_key(&mut service, &newest);
    for _ in 0..40 {
        service.now_ms += HOUR_MS / 2;
        newest = service.renew(&newest);
    }
    let inventory = service.inventory();
    assert!(inventory.len() == 32 && inventory.iter().all(|it| it.serial != leaked.serial()));
    assert_eq!(service.revoke(&leaked).deleted_access_keys, [access_key]);
    assert_denied(service.present(&newest), "is revoked");
}

proptest! {
    #![proptest_config(Config { cases: 12, rng_seed: RngSeed::Fixed(46), ..Config::default() })]

    /// A tree of renewals with revocations in between, against a model.
    #[test]
    fn exactly_the_descendants_stop(steps in prop::collection::vec((0..5_u8, any::<usize>()), 20)) {
        let mut service = with_ca();
        // The certificate, the positions of itself and its ancestors, and whether it is revoked.
        let mut tree: Vec<_> = (0..2).map(|at| (service.seen("uma"), vec![at], false)).collect();
        for (choice, pick) in steps {
            let at = pick % tree.len();
            let (certificate, line, is_revoked) = tree[at].clone();
            if choice == 0 {
                service.revoke(&certificate);
                tree.iter_mut().for_each(|it| it.2 |= it.1.contains(&at));
            } else if is_revoked {
                assert_denied(service.call_with(&certificate, renewal()), "is revoked");
            } else {
                tree.push((service.renew(&certificate), [line, vec![tree.len()]].concat(), false));
            }
        }
        for (certificate, _, is_revoked) in tree {
            prop_assert_eq!(service.works(&certificate), !is_revoked);
        }
    }
}
