//! From feature level 7 on, the audit entry of a request is packed.

use conclave_audit::packed::is_packed;
use conclave_kms::Request;
use conclave_proto::Feature;

use crate::common::{Service, caller, encrypt};
use crate::every_request::every_request;

#[test]
fn entries_are_packed_only_from_their_level_on_and_keep_every_fact() {
    let mut service = Service::before(Feature::PackedEntries);
    let key = service.key("alias/a");
    let ciphertext = service.encrypt(&key, b"x");
    let decide = |service: &mut Service, principal: &str, request: &Request| {
        let audit = service.decide(&caller(principal, "same-id"), request).body.audit;
        let plaintext = service.keyring.decrypt_opening(&audit).unwrap();
        let entry = service.keyring.decrypt_entry(&audit).unwrap().entry;
        (is_packed(plaintext.expose()), audit.ciphertext.len(), entry)
    };
    let request = encrypt("alias/a", b"x").try_into().unwrap();
    let before = ["uma", "aud"].map(|principal| decide(&mut service, principal, &request));

    service.raise_to(Feature::PackedEntries.level());
    for (principal, (was_packed, long, entry)) in ["uma", "aud"].into_iter().zip(before) {
        let (is_packed, short, same) = decide(&mut service, principal, &request);
        assert_eq!((was_packed, is_packed, same), (false, true, entry));
        assert!(short < long, "{short} and {long} bytes");
    }
    for request in every_request(&key, "alias/a", &ciphertext) {
        assert!(decide(&mut service, "ada", &request).0, "{:?}", request.action());
    }
}

/// An older node could not unpack the word.
#[test]
fn the_name_of_the_key_version_takes_one_byte_only_from_its_level_on() {
    let mut service = Service::before(Feature::KeyVersionConditions);
    service.key("alias/a");
    let request: Request = encrypt("alias/a", b"x").try_into().unwrap();
    let stored_len = |service: &mut Service| {
        service.decide(&caller("uma", "same-id"), &request).body.audit.ciphertext.len()
    };
    let long = stored_len(&mut service);
    service.raise_to(Feature::KeyVersionConditions.level());
    assert_eq!(long - stored_len(&mut service), "KeyVersion".len());
}
