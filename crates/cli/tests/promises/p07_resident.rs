//! Residency rules in the files of `conclave apply`.

use serde_json::json;

use crate::harness::regions::start;
use crate::harness::shell::{Shell, assert_contains};

const KEYS: &str = "[keys.invoices]\n[keys.orders]\ntags = { Data = \"eu\" }\n";
const EU: &str =
    "[residency.eu]\nregions = [\"a\", \"b\"]\ntag = { data = \"eu\" }\nkeys = [\"invoices\"]\n";
const US: &str = "[residency.us]\nregions = [\"c\"]\ntag = { data = \"us\" }\n";
const APPLY: &str = "apply -f all --yes";

#[test]
fn rules_pin_keys_until_k_operators_loosen_them() {
    let shell = Shell::on(start("a,a,a", "zone", &[]), &[]);
    let rules = |text: &str| shell.write("all/rules.toml", text);
    let share = |number| format!("--share-file {}", shell.0.share_file(number).display());
    let shares = [1, 2, 3].map(share).join(" ");
    let stray = shell.json(0, "dev", "key create --alias stray --tag data=us")["key_id"].clone();
    shell.write("all/keys/keys.toml", KEYS);

    // Bad files name the cause, and create no key either.
    for (text, cause) in [
        (US, "the rule allows c, but the domain also allows a"),
        (&EU.replace("invoices", "invoice"), "no key of this domain is named alias/invoice;"),
        (&EU.replace("data =", "a = \"b\", data ="), "`tag` takes one name and value"),
        (
            &format!("{US}keep_out = true\nkeys = [\"orders\"]"),
            "key alias/orders: residency rule us",
        ),
    ] {
        rules(text);
        assert_contains(&shell.text(2, "dev", APPLY), &[cause]);
    }
    assert_eq!(shell.json(0, "dev", "key list")["keys"].as_array().unwrap().len(), 1);

    // One run creates the keys, pins them, and lists the key that is in the wrong domain.
    let us = format!("{US}keep_out = true\n");
    rules(&format!("{EU}{us}"));
    let applied = shell.json(0, "dev", APPLY);
    assert_eq!(applied["violations"], json!([{ "key_id": stray, "rules": ["us"], "copies": [] }]));
    assert_contains(
        &shell.text(0, "dev", APPLY),
        &["violates the residency rule us", "no changes"],
    );
    assert_eq!(shell.json(0, "dev", "key describe invoices")["residency_rules"], json!(["eu"]));
    assert_contains(&shell.text(0, "dev", "key describe orders"), &["pinned by:        eu\n"]);
    shell.text(0, "dev", "encrypt stray --in plain --out blob");
    assert_contains(&shell.text(1, "dev", "key create --tag data=us"), &["would pin the key to c"]);
    assert_contains(&shell.text(1, "dev", "key untag orders --tag Data"), &["the tag must stay"]);
    shell.write("all/keys/keys.toml", "[keys.invoices]\n[keys.orders]\n");
    let untag = shell.text(2, "key-administrator", "apply -f all/keys --plan");
    assert_contains(&untag, &["key alias/orders: residency rule eu pins the key"]);

    // Operators approve an exception from a file. The same plan then removes the tag, and pins a
    // new key.
    let exempt = EU.replace("\"invoices\"]", "\"invoices\", \"new\"]\nexcept = [\"orders\"]");
    shell.write("all/keys/new.toml", "[keys.new]");
    rules(&format!("{exempt}{us}"));
    assert_contains(&shell.text(1, "dev", APPLY), &["exempts the key", "nothing was changed"]);
    shell.text(0, "dev", "apply -f all --plan --save-change change");
    for number in 1..=3 {
        let output = shell
            .run("dev", &format!("operator approve --residency-change change {}", share(number)));
        assert_contains(&String::from_utf8_lossy(&output.stderr), &["+   except", "alias/orders"]);
        shell.write(&format!("ok{number}"), String::from_utf8_lossy(&output.stdout));
    }
    let too_few = shell.text(1, "dev", &format!("{APPLY} --approval ok1"));
    assert_contains(&too_few, &["after 0 of 4 changes", "1 operators approved"]);
    shell.text(0, "dev", &format!("{APPLY} --approval ok1 --approval ok2 --approval ok3"));
    assert_eq!(shell.json(0, "dev", "key describe orders")["tags"], json!([]));
    assert_eq!(shell.json(0, "dev", "key describe new")["residency_rules"], json!(["eu"]));

    // A pin outlives its alias. An operator needs no right on keys, and only --prune deletes a rule.
    shell.text(0, "dev", "alias delete invoices");
    shell.write("only/rules.toml", exempt);
    let kept = shell.text(0, "operator", "apply -f only");
    assert_contains(&kept, &["invoices no longer exists", "us is in no file", "no changes"]);
    assert_contains(
        &shell.text(1, "operator", "apply -f only --prune --yes"),
        &["deletes the rule"],
    );
    shell.text(0, "operator", &format!("apply -f only --prune --yes {shares}"));
    shell.text(0, "dev", "key create --tag data=us");
}
