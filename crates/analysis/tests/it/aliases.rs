//! Questions about an alias that has moved, over the entries of the real engine.

use conclave_analysis::access::Replay;
use conclave_analysis::key_scope::KeyScope;
use conclave_audit::action::ActionName;
use conclave_audit::index::{Query, ResourceName};
use conclave_proto::{audit::Entry, v1};
use conclave_test_domain::TestDomain;

use crate::common::*;

const ALIAS: &str = "alias/orders";

fn alias_arn(alias: &str) -> String {
    key_arn("").replace("key/", alias)
}

/// The entries that a node finds for one of the `requests`.
fn search(entries: &[Entry], requests: &[v1::ListAuditRequest]) -> Vec<Entry> {
    let finds = |request: &v1::ListAuditRequest, entry: &Entry| {
        let names = [&request.resource].into_iter().chain(&request.more_resources);
        let names = names.filter(|name| !name.is_empty()).cloned();
        let query = Query {
            action: ActionName::parse(&request.action),
            resources: names.map(ResourceName::Exact).collect(),
            ..Query::default()
        };
        query.matches(0, entry)
    };
    entries.iter().filter(|entry| requests.iter().any(|it| finds(it, entry))).cloned().collect()
}

fn resolve(entries: &[Entry], alias: &str, present: Option<&str>) -> KeyScope {
    let mut scope = present.map(|arn| KeyScope::of_key(arn.into(), Vec::new())).unwrap_or_default();
    let alias = alias_arn(alias);
    scope.add_former_keys(&alias, &search(entries, &KeyScope::searches(&alias)));
    scope
}

#[test]
fn an_alias_finds_its_requests_after_a_move_a_deletion_and_a_new_creation() {
    let domain = TestDomain::default();
    let named = v1::CreateKeyRequest { alias: ALIAS.into(), ..Default::default() };
    let first = create_key(&domain, named).arn;
    let [second, third, other] = [(); 3].map(|()| create_key(&domain, Default::default()).arn);
    let encrypt = |key: &str| {
        let request =
            v1::EncryptRequest { key_id: key.into(), plaintext: vec![1], ..Default::default() };
        must(&domain, "admin", request);
    };
    let count = |present: Option<&str>| {
        let mut request = v1::ListAuditRequest { action: "Encrypt".into(), ..Default::default() };
        let scope = resolve(&domain.entries(), ALIAS, present);
        scope.limit(&mut request);
        assert!(scope.includes(&first) && !scope.includes(&other));
        (search(&domain.entries(), &[request]).len(), scope.note.is_some())
    };
    encrypt(ALIAS);
    encrypt(&other);
    assert_eq!(count(Some(&first)), (1, false));

    let update =
        |key: &str| v1::UpdateAliasRequest { alias_name: ALIAS.into(), target_key_id: key.into() };
    assert!(domain.run("key-user", &update(&other).try_into().unwrap()).is_err());
    must(&domain, "admin", update(&second));
    encrypt(ALIAS);
    assert_eq!(count(Some(&second)), (2, true));

    must(&domain, "admin", v1::DeleteAliasRequest { alias_name: ALIAS.into() });
    assert_eq!(count(None), (2, true));

    let creation =
        v1::CreateAliasRequest { alias_name: ALIAS.into(), target_key_id: third.clone() };
    must(&domain, "admin", creation);
    encrypt(ALIAS);
    must(&domain, "admin", update(&first));
    assert_eq!(count(Some(&first)), (3, true));

    // Only the last move is left after an archiving.
    let entries = domain.entries();
    assert_eq!(resolve(&entries[entries.len() - 1..], ALIAS, Some(&first)).keys, [first, third]);
}

#[test]
fn a_destroyed_key_keeps_the_alias_that_it_was_created_or_migrated_with() {
    let [old, new] = ["old", "new"].map(key_arn);
    let managed = "alias/aws/s3";
    let entries = [
        event(0, "MigrateAlias", &[&old], &[("AliasName", ALIAS), ("TargetKeyId", &old)]),
        event(1, "CreateKey", &[&old], &[("Alias", managed)]),
        event(2, "DestroyKey", &[&old], &[]),
        event(3, "CreateKey", &[&new], &[("Alias", managed)]),
    ];
    assert_eq!(resolve(&entries, ALIAS, None).keys, std::slice::from_ref(&old));
    assert!(resolve(&entries, "alias/never", None).keys.is_empty());
    let scope = resolve(&entries, managed, Some(&new));
    assert!(scope.note.unwrap().contains("has named: new now, old before 2026-03-05T00:00:00Z."));
    assert_eq!(scope.keys, [new, old]);

    let mut foreign = KeyScope::default();
    foreign.add_former_keys("arn:aws:kms:us:123456789012:alias/orders", &entries);
    assert!(foreign.keys.is_empty());
}

#[test]
fn a_replay_says_that_the_alias_of_a_changed_key_has_moved() {
    let domain = TestDomain::default();
    let metadata =
        v1::KeyMetadata { aliases: vec![ALIAS.into()], ..create_key(&domain, Default::default()) };
    let arn = metadata.arn.clone();
    let statement = serde_json::json!({ "Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*" });
    let key = finish_key(&domain, metadata, policy(statement));
    let warnings = |entry: Entry| {
        let mut current = read_model(&domain);
        current.keys.insert(arn.clone(), key.clone());
        let mut replay = Replay::new(current, read_model(&domain));
        replay.warn_of_moved_aliases(&search(&[entry], &replay.alias_searches(0)));
        replay.finish().warnings.concat()
    };
    let old = key_arn("old");
    let moved =
        event(0, "UpdateAlias", &[&arn, &old], &[("AliasName", ALIAS), ("TargetKeyId", &arn)]);
    assert!(warnings(moved).starts_with("alias/orders named another key before 2026-03-02"));
    assert_eq!(warnings(event(0, "DeleteAlias", &[&arn], &[("AliasName", ALIAS)])), "");
}
