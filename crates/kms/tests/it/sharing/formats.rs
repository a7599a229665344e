//! Golden bytes of the records of accounts. A failure means that a node misreads the records of
//! another version, or of a backup.

use conclave_store::View;

use super::*;

/// The length and the digits of [`PAY`].
const DIGITS: &str = "0c323232323232323232323232";

#[track_caller]
fn check(message: &impl Message, golden: &[&str]) {
    assert_eq!(hex::encode(message.encode_to_vec()), golden.concat());
}

#[test]
fn golden_accounts() {
    let (id, name) = (PAY.to_owned(), "p".to_owned());
    let entry = record::AccountIndexEntry {
        id: id.clone(),
        name: name.clone(),
        keys_max: 3,
        removed: true,
    };
    check(&record::AccountIndex { entries: vec![entry] }, &["0a150a", DIGITS, "12017018032001"]);
    let account = record::Account {
        id,
        name,
        keys_max: 3,
        created_ms: 4,
        removed: true,
        ..Default::default()
    };
    check(&account, &["0a", DIGITS, "120170180320042801"]);
}

#[test]
fn golden_owners() {
    let account = || PAY.to_owned();
    check(&record::Key { account: account(), ..Default::default() }, &["a201", DIGITS]);
    check(&record::Alias { account: account(), ..Default::default() }, &["2a", DIGITS]);
    check(&record::Principal { account: account(), ..Default::default() }, &["6a", DIGITS]);
    check(&record::Role { account: account(), ..Default::default() }, &["2a", DIGITS]);
    check(&record::RoleTrusts { account: account(), ..Default::default() }, &["1a", DIGITS]);
    check(&record::Session { account: account(), ..Default::default() }, &["5a", DIGITS]);
    check(&record::Tombstone { account: account(), ..Default::default() }, &["2a", DIGITS]);
}

#[test]
fn the_ids_of_aliases_and_grants_begin_with_the_account() {
    let mut service = teams();
    let key = TeamKey::create(&mut service, "pay.ada");
    let grant: v1::CreateGrantResponse =
        fetch(&mut service, "pay.ada", key.grant("pay.uma", &["Encrypt"]));
    let prefix = "ffffff33bd7a038e";
    let named = format!("{} {}", key.id, iam(PAY, "user/pay.uma"));
    let mac = service.keyring.name_id(Kind::Grant, PAY, &named);
    assert!(grant.grant_id.starts_with(&[prefix, &hex::encode(&mac.id()[8..11])].concat()));
    let mac = service.keyring.name_id(Kind::Alias, PAY, "alias/app");
    let stored = service.store.list(Kind::Alias, None, 1);
    assert_eq!(hex::encode(stored[0].id()), [prefix, &hex::encode(&mac.id()[8..])].concat());
}
