//! Multi-region keys in the files of `conclave apply`.

use serde_json::json;

use super::Terminal;
use crate::harness::shell::{administration, assert_contains, policy};
use crate::harness::tls::Metrics;
use crate::harness::{LONG, wait_for};
use crate::links::start_linked;

const ORDERS: &str = "[keys.orders]\nmulti_region = true\nrotation_days = 365\ntags = { team = \"a\" }\npolicy = \"orders.json\"\n";

#[test]
#[ignore = "long: a further fault"]
fn the_files_of_each_domain_manage_its_copy() {
    let [eu_domain, us_domain] = start_linked([("eu", "frankfurt"), ("us", "virginia")]);
    let (eu, us) = (Terminal::at(&eu_domain), Terminal::at(&us_domain));
    let apply = "apply -f kms --yes";
    eu.write("kms/orders.json", policy([administration()]).to_string());

    // A plan that cannot replicate creates no key either.
    let pin = |regions| format!("[residency.pin]\nregions = {regions}\nkeys = [\"orders\"]\n");
    let to_us = format!("{ORDERS}replicas = [\"us\"]\n");
    for (code, file, error) in [
        (2, "[keys.orders]\nreplicas = [\"us\"]".to_owned(), "needs `multi_region = true`"),
        (2, format!("{ORDERS}replicas = [\"U S\"]"), "not the name of a domain"),
        (2, "[keys.orders]\nreplica_of = \"orders\"".to_owned(), "needs the id"),
        (1, format!("{ORDERS}replicas = [\"uss\"]"), "no link named uss"),
        (1, to_us.clone() + &pin(r#"["frankfurt"]"#), "lacks the region virginia"),
        (1, to_us.clone() + &pin(r#"["frankfurt", "virginia"]"#), "cannot apply"),
    ] {
        eu.write("kms/keys.toml", file);
        assert_contains(&eu.text(code, apply), &[error]);
    }
    assert_eq!(eu.json(0, "key list")["keys"], json!([]));

    // The rule is in force before the material leaves.
    let rule = "[residency.pin]\nregions = [\"frankfurt\", \"virginia\"]\ntag = { team = \"a\" }\n";
    us.write("kms/rules.toml", rule);
    us.run(0, apply);
    wait_for("the rule of us", LONG, || {
        (eu_domain.link_status("us").rules == ["pin"]).then_some(())
    });
    eu.write("kms/keys.toml", to_us + rule);
    eu.run(0, "policy check kms");
    assert_contains(&eu.text(0, "apply -f kms --plan"), &["+ multi-region", "+ replica in us"]);
    let applied = eu.json(0, apply);
    let steps = applied["changes"].as_array().unwrap().iter().map(|step| &step["operation"]);
    let expected = ["CreateKey", "EnableKeyRotation", "PutResidencyRules", "ReplicateKey"];
    assert_eq!(steps.collect::<Vec<_>>(), expected);
    assert_eq!(eu.text(0, apply), "no changes\n");
    eu_domain.wait_link("us", "active");

    let key = eu.describe("orders");
    let (id, arn) = (key["key_id"].as_str().unwrap(), &key["arn"]);
    assert_contains(&us.text(0, &format!("key policy get {id}")), &["Manage"]);
    let table = format!(
        "[keys.bestellungen]\nreplica_of = {arn}\ntags = {{ team = \"a\", site = \"b\" }}\n"
    );
    us.write("kms/keys.toml", table.replace(&id[id.len() - 8..], "00000000"));
    assert_contains(&us.text(2, apply), &["first replicate the key"]);
    us.write("kms/keys.toml", &table);
    us.run(0, "policy check kms");
    assert_contains(
        &us.text(0, apply),
        &["CreateAlias", "TagResource", "PutKeyPolicy", "applied: 3"],
    );
    assert_eq!(us.text(0, apply), "no changes\n");
    assert_eq!(us.describe("bestellungen")["key_id"], id);
    assert_eq!(eu.describe("orders")["tags"], key["tags"]);

    // The files survive a change of the primary, and leave the rotation on.
    eu.run(0, "key set-primary orders --to us");
    us.wait_key(id, "the new primary", |key| key["multi_region"]["role"] == "primary");
    assert_eq!(eu.text(0, apply), "no changes\n");
    assert_contains(&us.text(0, apply), &["is now the primary", "no changes"]);
    assert_eq!(us.json(0, "key rotation status bestellungen")["period_days"], 365);

    eu.write("kms/keys.toml", format!("{ORDERS}{rule}"));
    let pruned = eu.text(0, "apply -f kms --yes --prune");
    assert_contains(&pruned, &["the copy in us is in no file, and stays", "no changes"]);

    eu.run(0, "key create --alias local");
    eu.write("kms/keys.toml", "[keys.local]\nmulti_region = true");
    assert_contains(&eu.text(2, apply), &["single-region key"]);

    // A rule that covers this domain names the keys with a copy beyond the border, also if the same
    // plan gives them their tag.
    eu.run(0, "key create --multi-region --alias tagged --tag data=eu");
    eu.run(0, "key replicate tagged --to us");
    let tagged = eu.describe("tagged")["key_id"].as_str().unwrap().to_owned();
    let later = eu.replicated_key("later", "us");
    let table =
        "[keys.later]\nmulti_region = true\nreplicas = [\"us\"]\ntags = { data = \"eu\" }\n";
    let home = "[residency.home]\nregions = [\"frankfurt\"]\ntag = { data = \"eu\" }\n";
    eu.write("kms/keys.toml", format!("{table}{rule}{home}"));
    let mut beyond = [tagged, later];
    beyond.sort();
    let planned = eu.text(0, "apply -f kms --plan");
    assert_contains(&planned, &[&beyond[0], &beyond[1], "rule home with its copy in us"]);
    let violation = |key: &String| json!({ "key_id": key, "rules": ["home"], "copies": ["us"] });
    assert_eq!(eu.json(0, apply)["violations"], json!(beyond.each_ref().map(violation)));

    // `doctor` and the metrics go on naming them.
    let named = Some(beyond.join(", "));
    wait_for("the finding", LONG, || {
        (eu_domain.finding("residency-violated", "home") == named).then_some(())
    });
    let doctor = super::text(&eu_domain.cli().arg("doctor").output().unwrap());
    assert_contains(&doctor, &["violate a residency rule: home", &beyond[0], &beyond[1]]);
    let metrics = Metrics::of(&eu_domain, "n1");
    let labels = "kind=\"residency-violated\",subject=\"home\"";
    assert_eq!(metrics.value(&format!("conclave_affected_keys{{{labels}}}")), 2);
    let series = format!("conclave_affected_key_bool{{{labels},key=\"{}\"}}", beyond[0]);
    assert_eq!(metrics.value(&series), 1);
}
