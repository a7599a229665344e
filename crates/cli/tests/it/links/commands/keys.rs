//! The key commands on keys with replicas.

use serde_json::json;

use super::Terminal;
use crate::harness::run;
use crate::harness::shell::{administration, assert_contains, policy};
use crate::links::start_linked;

#[test]
#[ignore = "long: processor time"]
fn the_key_commands_show_and_change_the_copies() {
    let [eu_domain, us_domain] = start_linked([("eu", "frankfurt"), ("us", "virginia")]);
    let (eu, us) = (Terminal::at(&eu_domain), Terminal::at(&us_domain));
    assert!(eu.json(0, "key create --alias local")["multi_region"].is_null());
    assert_contains(&eu.text(1, "key replicate local --to us"), &["not a multi-region"]);
    assert_contains(&eu.text(1, "key promote local"), &["not a multi-region"]);
    assert!(!eu.text(0, "key list").contains("COPIES"));

    let created = eu.json(0, "key create --multi-region --alias orders");
    let id = created["key_id"].as_str().unwrap();
    assert_contains(&eu.text(1, "key replicate orders --to asia"), &["no link"]);
    eu.write("policy.json", "");
    let replicate =
        "key replicate orders --to us --description copy --tag team=a --policy policy.json";
    assert_contains(&eu.text(2, replicate), &["--policy is empty"]);
    eu.write("policy.json", policy([administration()]).to_string());
    assert_eq!(eu.json(0, replicate)["multi_region"]["role"], "replica");
    eu_domain.wait_link("us", "active");
    let replica = us.describe(id);
    assert_eq!(replica["description"], "copy");
    assert_eq!(replica["tags"], json!([{ "key": "team", "value": "a" }]));
    assert_contains(&us.text(0, &format!("key policy get {id}")), &["Manage"]);
    assert_contains(&eu.text(0, "key list"), &["COPIES", "primary of us"]);
    assert_contains(&us.text(0, "key list"), &["replica of eu"]);

    // On a slow machine, the command may return before the version is current.
    let rotated = eu.json(0, "key rotate orders");
    assert_eq!(rotated["versions"], if rotated["pending_version"] == true { 1 } else { 2 });
    us.wait_key(id, "the new version", |key| key["versions"] == 2);
    eu_domain.wait_link("us", "active");

    assert_contains(
        &us.text(1, &format!("key set-primary {id} --to us")),
        &["run this command there"],
    );
    assert_contains(&us.text(1, &format!("key promote {id}")), &["link remove eu"]);
    for _ in 0..2 {
        assert_eq!(eu.json(0, "key set-primary orders --to us")["multi_region"]["primary"], "us");
    }
    us.wait_key(id, "the new primary", |key| key["multi_region"]["role"] == "primary");

    let scheduled = us.text(0, &format!("key schedule-deletion {id} --days 7"));
    for text in [scheduled, us.text(0, &format!("key describe {id}"))] {
        assert_contains(&text, &["PendingReplicaDeletion", "when the last replica is destroyed"]);
        assert!(!text.contains("1970-"), "{text}");
    }

    let created = eu.json(0, "key create --multi-region --external --alias imported");
    let id = created["key_id"].as_str().unwrap();
    for at in [&eu, &us] {
        let roles = "--role key-administrator --role key-importer --role key-user";
        run(at.0.cli_as("operator").args(["principal", "set-roles", "dev"]).args(roles.split(' ')));
        at.write("first", [0x81; 32]);
    }
    eu.write("second", [0x82; 32]);
    eu.run(0, "key import imported --in first");
    eu.run(0, "key replicate imported --to us");
    eu_domain.wait_link("us", "active");
    assert_contains(
        &us.text(0, &format!("key describe {id}")),
        &["PendingImport", "never travels"],
    );
    us.run(0, &format!("key import {id} --in first"));
    assert_eq!(us.decrypt(&eu.encrypt(id, "imported")), "imported");
    assert_contains(&eu.text(0, "key import imported --new --in second"), &["into every copy"]);
}
