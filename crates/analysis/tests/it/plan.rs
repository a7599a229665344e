//! The names under which a plan finds its keys.

use std::sync::Arc;

use conclave_analysis::access::{KeyTable, Manifest, Model, Plan};
use conclave_proto::v1;
use conclave_test_domain::TestDomain;
use serde_json::json;

use crate::common::{create_key, finish_key, policy, read_model};

/// Creates a key, and loads it with these aliases.
fn add_key(domain: &TestDomain, model: &mut Model, aliases: &[&str]) -> v1::KeyMetadata {
    let aliases = aliases.iter().map(|alias| (*alias).to_owned()).collect();
    let metadata = v1::KeyMetadata { aliases, ..create_key(domain, Default::default()) };
    let statement =
        json!({ "Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*" });
    model
        .keys
        .insert(metadata.arn.clone(), finish_key(domain, metadata.clone(), policy(statement)));
    metadata
}

fn arn_of<'a>(model: &'a Model, name: &str) -> Option<&'a str> {
    model.key(name).map(|key| key.metadata.arn.as_str())
}

#[test]
fn a_key_is_found_under_the_names_that_the_plan_gives_it() {
    let domain = TestDomain::default();
    let mut current = read_model(&domain);
    let old = add_key(&domain, &mut current, &["alias/old", "alias/live", "alias/stale"]);
    let aliases = vec!["alias/live".to_owned(), "alias/added".to_owned()];
    let keys = [
        ("alias/new".to_owned(), KeyTable { aliases, ..KeyTable::default() }),
        ("alias/old".to_owned(), KeyTable::default()),
    ];
    let manifest = Manifest { keys: keys.into(), ..Manifest::default() };
    let planned = Plan::new(&current, &manifest, true).unwrap().model;

    for name in [old.arn.as_str(), old.key_id.as_str(), "alias/old"] {
        assert_eq!(planned.key(name).unwrap().metadata.aliases, ["alias/old"], "{name}");
    }
    let new_aliases = ["alias/new", "alias/live", "alias/added"];
    for name in new_aliases {
        assert_eq!(planned.key(name).unwrap().metadata.aliases, new_aliases, "{name}");
    }
    assert_eq!(arn_of(&planned, "alias/stale"), None);
    assert_eq!(arn_of(&current, "alias/live"), Some(old.arn.as_str()));
}

#[test]
fn a_key_that_is_loaded_again_loses_only_its_own_aliases() {
    let domain = TestDomain::default();
    let mut model = read_model(&domain);
    let first = add_key(&domain, &mut model, &["alias/moved", "alias/deleted"]);
    let second = add_key(&domain, &mut model, &["alias/moved"]);
    let mut again = model.key(&first.arn).unwrap().clone();
    again.metadata.aliases.clear();
    model.keys.insert(first.arn.clone(), again);

    assert_eq!(arn_of(&model, &first.key_id), Some(first.arn.as_str()));
    assert_eq!(arn_of(&model, "alias/moved"), Some(second.arn.as_str()));
    assert_eq!(arn_of(&model, "alias/deleted"), None);
}

#[test]
fn new_keys_share_their_policy_and_follow_each_other_in_the_model() {
    let aliases = Vec::from_iter((0..300).map(|number| format!("alias/k{number:03}")));
    let keys = aliases.iter().map(|alias| (alias.clone(), KeyTable::default())).collect();
    let manifest = Manifest { keys, ..Manifest::default() };
    let planned = Plan::new(&read_model(&TestDomain::default()), &manifest, false).unwrap().model;

    assert!(planned.keys.values().flat_map(|key| &key.metadata.aliases).eq(&aliases));
    let first = &planned.key(&aliases[0]).unwrap().policy;
    assert!(planned.keys.values().all(|key| Arc::ptr_eq(&key.policy, first)));
}
