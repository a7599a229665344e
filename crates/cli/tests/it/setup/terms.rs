//! `operator init` signs the terms of a description, and can be repeated until it has finished.

use std::fs;
use std::process::Stdio;

use serde_json::json;

use super::first_start::Server;
use super::site::{Site, install};
use crate::harness::{LONG, json, wait_for};

const INIT: &str = "operator init --in . --shares-out shares";
const TERMS: &str = "
issuing_ca = { client_lifetime = '2d', people = ['alice', 'bob'], tokens = ['machines'] }
accounts.pay = { id = '222222222222', operators = ['pay.ada', 'pay.ben'] }
issuers.prod = { url = 'https://issuer.test', audience = 'kms', keys = 'keys.json', trusts = 'two-person', trust_accounts = ['222222222222'] }";

fn described() -> Site {
    let site = Site::new(&["n1"]);
    site.describe(TERMS);
    let key = json!({ "kty": "OKP", "crv": "Ed25519", "kid": "a", "x": "A".repeat(43) });
    site.write("keys.json", &json!({ "keys": [key] }).to_string());
    site
}

#[test]
fn mistakes_in_the_terms_show_before_any_node_exists() {
    let site = described();
    let good = site.read("cluster.toml");
    for (from, to, cause) in [
        ("'2d'", "'400d'", "client_lifetime: write 10s to 398d"),
        ("'alice', 'bob'", "'alice', 'bea'", "neither the operator"),
        ("'alice', 'bob'", "'app', 'bob'", "one of them an operator"),
        ("'machines'", "'robots'", "issuing_ca.tokens"),
        ("issuing_ca", "# ", "needs `people`"),
        ("'pay.ben'", "'ben'", "accounts.pay"),
        ("222222222222", "123456789012", "another account has this id"),
        ("222222222222", "333333333333", "no account of the description"),
        ("keys.json", "missing.json", "issuers.prod"),
        ("keys =", "keys_ca =", "give either"),
    ] {
        site.write("cluster.toml", &good.replacen(from, to, 1));
        site.fails("cluster configure --new-ca", 2, cause);
    }
}

#[test]
fn an_interrupted_run_is_repeated_until_the_cluster_has_its_terms() {
    let site = described();
    site.ok("cluster configure --new-ca");
    site.ok(&install("n1"));
    let mut server = site.command("server --config n1/etc/conclave.toml");
    let _server = Server(server.stdout(Stdio::null()).spawn().unwrap());
    let file = site.path("n1/run/start-code");
    site.write("start-codes", &wait_for("the start code", LONG, || fs::read_to_string(&file).ok()));

    // What a run leaves if it is killed before its commit. Without the note, the shares may be another cluster's.
    let id = "1".repeat(32);
    fs::create_dir(site.path("shares")).unwrap();
    site.write("shares/domain-id", &id);
    site.write("shares/operator-share-1", "earlier");
    site.fails(INIT, 2, "exists already");
    site.write("setup/unfinished-init", &id);
    site.write("setup/issuing-ca.pem", "of an earlier cluster");

    let offline = format!("{INIT} --pki elsewhere");
    site.fails(&offline, 1, "setup/issuing-ca.csr");
    assert_eq!(site.read(&format!("shares/unused-{id}/operator-share-1")), "earlier");
    let kept = ["shares/operator-share-1", "setup/domain.env"];
    let before = kept.map(|name| site.read(name));
    fs::remove_file(site.path("setup/domain.env")).unwrap();
    site.ok("pki sign-ca --dir pki --request setup/issuing-ca.csr --out setup/issuing-ca.pem");
    site.ok(&offline);
    // As if it had been killed after its last call.
    site.write("setup/unfinished-init", &site.read("shares/domain-id"));
    site.ok(INIT);
    site.fails(INIT, 2, "exists already");
    assert_eq!(kept.map(|name| site.read(name)), before);

    let as_ada = |line: &str| {
        let line = format!(
            "{line} --client-cert pki/pay.ada.pem --client-key pki/pay.ada.key --output json"
        );
        json(&mut site.command(&line)).unwrap()
    };
    assert_eq!(as_ada("whoami")["marked"], true);
    assert_eq!(as_ada("certificate ca status")["tokens"], json!(["machines"]));
    assert_eq!(as_ada("issuer list")["issuers"][0]["trust_terms"]["rule"], "two-person");
    site.edit("cluster.toml", "'2d'", "'3d'");
    assert!(site.ok("cluster configure").contains("issuing_ca: the edit since"));
}
