//! The three steps of an issuance, and their refusals.

use std::fs;

use serde_json::Value;
use tokio::runtime::Runtime;

use super::{path, start, with_shares, with_some_shares};
use crate::harness::certificates::{assert_fails, command, command_as, succeed};
use crate::harness::tls::{Ca, Certificate, get};
use crate::harness::{json, run};

const ISSUE: &str = "pki issue client scraper --dir pki --request new/scraper.csr --out new";

#[test]
fn approvals_yield_one_certificate_which_reads_metrics_and_never_gains_rights() {
    let cluster = start(1);
    let fails = |line: &str, code, cause: &str| assert_fails(command(&cluster, line), code, cause);
    let fingerprint = succeed(&cluster, "pki request scraper --dir new")["key_sha256"].clone();
    assert_eq!(succeed(&cluster, "pki inspect --in new/scraper.csr")["key_sha256"], fingerprint);
    fails(ISSUE, 2, "--save-change NAME.json");
    fails("pki sign-ca --dir pki --request new/scraper.csr", 2, "Only the offline CA");
    fails(&format!("{ISSUE} --save-change change.json --days 9"), 2, "cannot be used with");
    fails(
        "pki issue client scraper --dir pki --save-change change.json",
        2,
        "conclave pki request",
    );

    succeed(&cluster, &format!("{ISSUE} --save-change change.json"));
    let change: Value =
        serde_json::from_slice(&fs::read(path(&cluster, "change.json")).unwrap()).unwrap();
    assert_eq!(change["issue_certificate"]["key_sha256"], fingerprint);
    for share in [1, 2, 3] {
        let mut approve =
            with_some_shares(&cluster, "operator approve --identity-change change.json", &[share]);
        fs::write(path(&cluster, &format!("approval-{share}")), run(&mut approve)).unwrap();
    }
    let two = "--approval approval-1 --approval approval-2";
    let three = format!("{two} --approval approval-3");
    fails(&format!("{ISSUE} {two}"), 1, "2 operators approved this");
    succeed(&cluster, "pki request scraper --dir other");
    fails(&format!("{} {three}", ISSUE.replace("new/", "other/")), 1, "for another change");

    // None of these spends the approvals.
    succeed(&cluster, "pki init --cluster dev --dir foreign");
    fails(&format!("{} {three}", ISSUE.replace("--dir pki", "--dir foreign")), 2, "does not fit");
    let file = path(&cluster, "new/scraper.pem");
    fs::create_dir(&file).unwrap();
    fails(&format!("{ISSUE} {three}"), 2, "is a directory");
    fs::remove_dir(&file).unwrap();

    fs::write(&file, "older").unwrap();
    fs::write(path(&cluster, "new/scraper.pem.1"), "oldest").unwrap();
    // The third holder is present, and signs the same end as the two others.
    let issued = json(&mut with_some_shares(&cluster, &format!("{ISSUE} {two}"), &[4])).unwrap();
    assert_eq!(issued["has_no_rights"], true);
    assert_eq!(issued["previous_cert"], "new/scraper.pem.2");
    for (name, text) in [("new/scraper.pem.1", "oldest"), ("new/scraper.pem.2", "older")] {
        assert_eq!(fs::read_to_string(path(&cluster, name)).unwrap(), text);
    }
    fails(&format!("{ISSUE} {three}"), 1, "already yielded");

    let scraper = Certificate::load(&path(&cluster, "new"), "scraper");
    let cert_pem = fs::read_to_string(path(&cluster, "pki/ca.pem")).unwrap();
    let ca = Ca { cert_pem, key_pem: String::new() };
    let scrape = get(&cluster.node("n1").api, Some(&scraper), &ca, "/metrics");
    let metrics = Runtime::new().unwrap().block_on(scrape).unwrap();
    assert!(metrics.starts_with("HTTP/1.1 200"), "{metrics}");
    run(&mut command_as(&cluster, "new/scraper", "status"));

    succeed(&cluster, "principal create scraper --role key-administrator");
    assert_fails(command_as(&cluster, "new/scraper", "key create"), 1, "was no principal");
    let for_principal = json(&mut with_shares(&cluster, &ISSUE.replace("new", "other"))).unwrap();
    assert_eq!(for_principal["has_no_rights"], false);
    run(&mut command_as(&cluster, "other/scraper", "key create"));
}
