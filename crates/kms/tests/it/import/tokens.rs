//! The validity of import tokens.

use super::*;

#[test]
fn a_token_is_for_one_key_and_for_a_day() {
    let mut service = Service::new();
    let kind = (KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
    let (key, other) =
        (create_key(&mut service, kind.0, kind.1), create_key(&mut service, kind.0, kind.1));
    let wrapped = ImportParams::new(&mut service, &key, AES);
    assert!(wrapped.parameters.import_token.len() <= 6144);
    assert_eq!(wrapped.parameters.parameters_valid_to_ms, common::NOW_MS + DAY_MS);
    let whole = wrapped.request(&[7; 32]);

    let invalid = "InvalidImportTokenException";
    let of_other = v1::ImportKeyMaterialRequest { key_id: other, ..whole.clone() };
    assert_eq!(name(import(&mut service, &of_other)), invalid);
    let token = &whole.import_token;
    let with =
        |import_token: Vec<u8>| v1::ImportKeyMaterialRequest { import_token, ..whole.clone() };
    for at in (0..60).chain((60..token.len()).step_by(29)).chain([token.len() - 1]) {
        let mut damaged = token.clone();
        damaged[at] ^= 0x10;
        assert_eq!(name(import(&mut service, &with(damaged))), invalid, "{at}");
    }
    for len in [1, 3, 4, 7, 8, 40, token.len() - 1] {
        assert_eq!(name(import(&mut service, &with(token[..len].to_vec()))), invalid, "{len}");
    }
    assert_eq!(name(import(&mut service, &with([&token[..], &[0]].concat()))), invalid);

    service.now_ms += DAY_MS - 1;
    let imported = import(&mut service, &whole).unwrap();
    service.now_ms += 1;
    assert_eq!(name(import(&mut service, &whole)), "ExpiredImportTokenException");
    assert_eq!(describe(&mut service, &key).current_key_material_id, imported.key_material_id);
}

/// A domain key rotation expires import tokens, and conflicts with the concurrent creation of a
/// token.
#[test]
fn a_token_lasts_as_long_as_its_domain_key() {
    let mut service = Service::new();
    let key = create_key(&mut service, KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt);
    let wrapped = ImportParams::new(&mut service, &key, AES);
    let caller = service.caller("ivy");
    let request = import_helpers::parameters_request(&key, AES).try_into().unwrap();
    let plan = service.decide(&caller, &request);
    assert!(plan.reply.is_ok());
    rotate_domain_key(&mut service);
    let outcome = service.store.commit(plan.body, service.now_ms);
    let keys = Some(FailedGuard::Record(RecordId::singleton(Kind::DomainKeys)));
    assert!(matches!(outcome, Outcome::Conflict { on, .. } if on == keys));

    let refused = import(&mut service, &wrapped.request(&[7; 32]));
    assert_eq!(name(refused), "ExpiredImportTokenException");
    let wrapped = ImportParams::new(&mut service, &key, AES);
    import(&mut service, &wrapped.request(&[7; 32])).unwrap();
}

fn refresh(service: &mut Service) {
    if let Some(next) = service.keyring.reload_if_changed(&service.store).unwrap() {
        service.keyring = next;
    }
}

fn rotate_domain_key(service: &mut Service) {
    service.call("olga", v1::RotateDomainKeyRequest {}).reply.unwrap();
    refresh(service);
}
