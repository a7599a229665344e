//! The identifiers that stored keys bring from other servers.

use conclave_kms::KeyId;

use super::*;

fn with_dashes(id: &str) -> String {
    KeyId::new(hex::decode(id).unwrap().try_into().unwrap()).to_string()
}

#[test]
fn an_external_id_is_unique_under_its_parent_until_the_final_deletion() {
    let (mut service, parent) = add_parent(Service::before(Feature::MovedStoredKeys));
    assert!(attempt(&mut service, import(&parent, "7")).starts_with("UnsupportedOperation"));
    service.raise_to(Feature::LEVEL_MAX);
    let id = service.store_key(import(&parent, "7"));
    // Later releases must derive the same id.
    assert_eq!(
        id,
        hex::encode(service.keyring.name_id(Kind::StoredKey, "", &format!("{parent} 7")).id())
    );
    assert_eq!(service.stored_ids(resolve(&parent, "7")), [id.as_str()]);
    assert_eq!(attempt(&mut service, import(&parent, "7")), TAKEN);
    // A second id here would get around a policy that denies the first.
    assert_eq!(attempt(&mut service, get(&parent, "7")), NOT_FOUND);
    assert!(
        conflicts(&mut service, import(&parent, "8"), |it| it.must(KEEPER, import(&parent, "8")))
    );

    let other = service.key("");
    assert!(service.stored_ids(resolve(&other, "7")).is_empty());
    assert_ne!(service.store_key(import(&other, "7")), id);

    service.must(KEEPER, destroy(&parent, &id));
    assert!(service.stored_ids(resolve(&parent, "7")).is_empty());
    assert_eq!(service.stored_metadata(&parent, "7").external_id, "7");
    assert_eq!(attempt(&mut service, import(&parent, "7")), TAKEN);
    service.now_ms += 30 * DAY_MS;
    service.run_due_actions(service.now_ms);
    assert_eq!(attempt(&mut service, import(&parent, "7")), "ok");
}

#[test]
fn an_external_id_is_any_text_but_no_spelling_of_an_own_id() {
    let (mut service, parent) = with_parent();
    let own = service.store_key(create(&parent, ""));
    for spelling in [own.clone(), own.to_uppercase(), with_dashes(&own)] {
        assert_eq!(attempt(&mut service, import(&parent, &spelling)), TAKEN);
        assert_eq!(service.stored_ids(resolve(&parent, &spelling)), [own.as_str()]);
    }
    let digits = "AB".repeat(16);
    for text in
        ["007", "7", " 7", "key", "KEY", "Schlüssel", &"x".repeat(255), &"x".repeat(256), &digits]
    {
        service.store_key(import(&parent, text));
        assert_eq!(service.stored_metadata(&parent, text).external_id, text);
    }
    assert_eq!(service.stored_metadata(&parent, &with_dashes(&digits)).external_id, digits);
    for text in ["a\nb", &"x".repeat(257)] {
        assert!(Request::try_from(import(&parent, text)).is_err());
    }
}
