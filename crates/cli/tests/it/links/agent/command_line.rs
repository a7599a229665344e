//! The choice of the domain on the command line, and the file of profiles.

use std::fs;
use std::time::Duration;

use super::domains::{Domains, usage_error};
use super::tap::Tap;
use crate::harness::{LONG, conclave, json, run, wait_for};

fn arn_in(value: &serde_json::Value) -> String {
    let text = value.to_string();
    text.split('"').find(|part| part.contains(":key/")).expect(&text).to_owned()
}

#[test]
fn the_profile_or_the_arn_chooses_the_domain_before_any_connection() {
    let mut domains = Domains::start();
    let taps = ["eu", "us"].map(|name| Tap::start(&domains.endpoint(name), Duration::ZERO));
    domains.redirect("eu", &[&taps[0].url]);
    domains.redirect("us", &[&taps[1].url]);
    let connections = || taps.each_ref().map(Tap::connections);
    let only_at = |index: usize, words: &str| {
        let before = connections();
        let result = domains.json(words);
        let is_called = [0, 1].map(|tap| connections()[tap] > before[tap]);
        assert_eq!(is_called, [index == 0, index == 1], "{words}");
        result
    };
    fs::write(domains.path("plain"), "hello").unwrap();

    let shared = arn_in(&only_at(0, "key create --multi-region --alias shared"));
    let local = arn_in(&only_at(1, "--profile us key create --alias local"));
    assert!(shared.starts_with("arn:aws:kms:eu:") && local.starts_with("arn:aws:kms:us:"));
    only_at(1, &format!("key describe {local}"));
    only_at(1, &format!("key rotation status --key {local}"));
    only_at(1, "encrypt arn:aws:kms:us:000000000000:alias/local --in plain --out local --envelope");
    only_at(1, "audit verify --profile us");
    only_at(1, &format!("key list --profile us --endpoints {}", taps[1].url));
    let auditor = "--client-cert us/pki/auditor.pem --client-key us/pki/auditor.key";
    let denied = json(&mut domains.cli(&format!("key create --profile us {auditor}")));
    assert!(denied.unwrap_err().contains("auditor"));
    let mut by_variable = domains.cli("key describe local --output json");
    assert_eq!(arn_in(&json(by_variable.env("CONCLAVE_PROFILE", "us")).unwrap()), local);
    only_at(0, "encrypt shared --in plain --out small");
    only_at(0, "encrypt shared --in plain --out large --envelope");

    let before = connections();
    for (words, reason) in [
        (format!("encrypt {local} --profile eu --in plain"), "give --profile us"),
        (format!("encrypt {shared} --profile us --in plain"), "name the local copy"),
        (format!("key disable --key {shared} --profile us"), "give --profile eu"),
        (format!("re-encrypt --to {local} --profile eu --in small"), "nothing was sent"),
        (format!("decrypt {local} --profile eu --in local"), "give --profile us"),
        ("decrypt --in local".to_owned(), "give --profile us"),
        (format!("encrypt {} --in plain", local.replace(":us:", ":ap:")), "only for eu, us"),
        ("key list --profile ap".to_owned(), "only for eu, us"),
        ("key list --profile=".to_owned(), "only for eu, us"),
        (format!("key list --profile us --endpoints {}", taps[0].url), "not among the endpoints"),
        (format!("key describe {local} --ca-cert eu/pki/ca.pem"), "conflicts with the profile us"),
        (format!("status --profile us --domain-id {}", "0".repeat(32)), "conflicts with the"),
    ] {
        let error = usage_error(&mut domains.cli(&words));
        assert!(error.contains(reason), "{words}: {error}");
    }
    let error = usage_error(domains.cli("status --profile us").env_remove("CONCLAVE_PROFILES"));
    assert!(error.contains("set CONCLAVE_PROFILES"), "{error}");
    let error = usage_error(domains.cli("status").env_remove("CONCLAVE_ENDPOINTS"));
    assert!(error.contains("one of eu, us"), "{error}");
    assert_eq!(connections(), before);

    // The recovery time of `eu` does not lock the client out of `us`.
    let seen = format!("{} 9999999999999\n", domains.env["CONCLAVE_DOMAIN"]);
    fs::write(domains.path("seen"), seen).unwrap();
    only_at(1, "key list --profile us --recovery-file seen");
    assert!(
        json(&mut domains.cli("key list --profile eu --recovery-file seen --timeout 1")).is_err()
    );

    // Only `decrypt` moves the ARN of a multi-region key, from the argument or from the file.
    domains.json("key replicate shared --to us");
    let replica = shared.replace(":eu:", ":us:");
    wait_for("the replica", LONG, || {
        json(&mut domains.cli(&format!("key describe {replica} --output json"))).ok()
    });
    for input in ["small", "large"] {
        for key in [String::new(), format!(" {shared}")] {
            let words = format!("decrypt --profile us --in {input} --out out{key}");
            assert_eq!(only_at(1, &words)["key_id"], replica);
            assert_eq!(fs::read(domains.path("out")).unwrap(), b"hello");
            fs::remove_file(domains.path("out")).unwrap();
        }
    }
    assert_eq!(run(domains.cli("decrypt --in large").envs(domains.env_of("us"))), b"hello");
}

#[test]
fn a_faulty_file_of_profiles_is_refused_with_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("profiles.toml");
    let id = "ab".repeat(16);
    let table = format!(
        "[eu]\nendpoints = [\"https://127.0.0.1:1\"]\ndomain_id = \"{id}\"\n\
         ca_cert = \"pki/ca.pem\"\nclient_cert = \"a.pem\"\nclient_key = \"a.key\"\n"
    );
    // A correct file leads to the certificates, which are missing.
    let located = format!("{}/", dir.path().display());
    for (text, reason) in [
        (table.clone(), format!("{located}pki/ca.pem").as_str()),
        (format!("\u{feff}{}", table.replace('\n', "\r\n")), &format!("{located}pki/ca.pem")),
        (table.replace("ca_cert", "ca"), "line 4: unknown field `ca`"),
        (table.replace("domain_id", "# domain_id"), "missing field `domain_id`"),
        (table.replace(&id, "ab"), "[eu] domain_id: a domain id has 32"),
        (table.replace("https", "http"), "[eu] endpoints: \"http://127.0.0.1:1\" is not"),
        (table.replace("\"https://127.0.0.1:1\"", ""), "[eu] endpoints: the list is empty"),
        (table.replace("a.key", ""), "[eu] client_key: the path is empty"),
        (format!("{table}audit_key = \"x\""), "[eu] audit_key: "),
        (table.replace("[eu]", "[EU]"), "\"EU\" is not a valid"),
        (table.replace("[eu]\n", ""), "begin the table with [NAME]"),
        (table.replace("ca_cert = ", "ca_cert =\u{a0}"), "the character U+00A0"),
        (table.repeat(2), "line 7: duplicate key"),
        (table.clone() + &table.replace("[eu]", "[us]"), "[eu] and [us] have the same domain_id"),
        (String::new(), "no profile"),
        ("#".repeat(70_000), "larger than 65536 bytes"),
        (table.chars().flat_map(|c| [c, '\0']).collect(), &format!("{located}pki/ca.pem")),
        ("[default]\naws_secret_access_key = hunter2\n".to_owned(), "line 2: "),
    ] {
        fs::write(&path, text).unwrap();
        let mut command = conclave();
        command.args(["status", "--profile", "eu"]).env("CONCLAVE_PROFILES", &path);
        let error = usage_error(&mut command);
        assert!(error.contains(reason) && !error.contains("hunter2"), "{reason}: {error}");
    }
    // A command without a domain ignores the file.
    run(conclave().arg("options").env("CONCLAVE_PROFILES", &path));
}
