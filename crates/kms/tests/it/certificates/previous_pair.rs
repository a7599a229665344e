//! A renewal leaves the previous pair beside the new one, so both leak together.

use super::*;

#[track_caller]
fn renew_keeping(service: &mut Service, present: &Arc<Identity>) -> Arc<Identity> {
    let request = v1::RenewCertificateRequest { keeps_previous: true, ..renewal() };
    let renewed: v1::RenewCertificateResponse = service.call_with(present, request).response();
    assert!(renewed.keeps_previous);
    identity(&renewed.chain_pem)
}

#[test]
fn a_revocation_covers_the_previous_pair_and_what_an_attacker_has_made_with_it() {
    let mut service = with_ca();
    let first = service.seen("uma");
    let previous = renew_keeping(&mut service, &first);
    let earlier_sibling = renew_keeping(&mut service, &previous);
    let leaked = renew_keeping(&mut service, &previous);
    // A use rewrites the entry with the flag.
    assert!(service.works(&leaked));
    let forked = service.renew(&previous);
    let forked_again = service.renew(&forked);
    let request = v1::CreateAccessKeyRequest { nonce: vec![1; 16], for_xks: false };
    let key: v1::CreateAccessKeyResponse = service.call_with(&previous, request).response();

    let revoked = service.revoke(&leaked);
    let stopped = [&leaked, &previous, &forked, &forked_again];
    assert_eq!(revoked.revoked_serials, stopped.map(|it| it.serial()));
    assert_eq!(revoked.deleted_access_keys, [key.access_key_id]);
    for certificate in stopped {
        assert_denied(service.call_with(certificate, renewal()), "is revoked");
    }
    assert!(service.works(&first) && service.works(&earlier_sibling));
}

#[test]
fn a_revocation_that_is_repeated_after_a_restore_covers_the_previous_pair() {
    for (recorded_renewals, has_fallen_back) in [(0, false), (0, true), (2, false), (2, true)] {
        let mut service = with_ca();
        let unrelated = service.seen("uma");
        let mut previous = service.seen("uma");
        for _ in 0..recorded_renewals {
            previous = renew_keeping(&mut service, &previous);
        }
        let backup = service.store.clone();
        let leaked = renew_keeping(&mut service, &previous);
        service.store = backup;
        assert_denied(service.present(&leaked), "no record");
        let forked = has_fallen_back.then(|| renew_keeping(&mut service, &previous));

        let request = v1::RevokeCertificateRequest { allow_unseen: true, ..revoke(&leaked) };
        service.call("olga", request).reply.unwrap();
        for certificate in [&leaked, &previous].into_iter().chain(&forked) {
            assert_denied(service.call_with(certificate, renewal()), "is revoked");
            assert_eq!(service.listed(certificate).state, "revoked");
        }
        assert!(service.works(&unrelated));
    }
}
