//! The terms of an issuing CA carry over to the next one.

use std::fs;

use serde_json::{Value, json};

use super::{assert_fails, command, path, succeed};
use crate::harness::{Cluster, json, run};

const ENABLE: &str = "certificate ca enable --in issuing-ca.pem";
const DAY: u32 = 86_400;

fn text(cluster: &Cluster, line: &str, shares: &[usize]) -> String {
    let mut command = cluster.cli();
    command.args(line.split(' ')).current_dir(cluster.dir.path());
    for share in shares {
        command.arg("--share-file").arg(cluster.share_file(*share));
    }
    String::from_utf8(run(&mut command)).unwrap()
}

/// Writes a new `issuing-ca.pem`, and returns the output of `certificate ca request`.
fn sign_next(cluster: &Cluster, flags: &str) -> String {
    let printed = text(cluster, "certificate ca request", &[]);
    let _ = fs::remove_file(path(cluster, "issuing-ca.pem"));
    succeed(cluster, &format!("pki sign-ca --dir pki --request issuing-ca.csr{flags}"));
    printed
}

/// Lets three holders run `line`, and saves their approvals in one file.
fn approve(cluster: &Cluster, line: &str) {
    let approvals = [1, 2, 3].map(|share| text(cluster, line, &[share]));
    fs::write(path(cluster, "approvals"), approvals.concat()).unwrap();
}

fn terms(cluster: &Cluster) -> Value {
    let ca = succeed(cluster, "certificate ca status");
    json!([ca["client_lifetime_seconds"], ca["node_lifetime_seconds"], ca["enrolment"]])
}

#[test]
fn an_omitted_flag_keeps_the_present_term_and_no_approval_changes_one_silently() {
    const FLAGS: &str = "--client-lifetime 7d --node-lifetime 9d --enrolment two-person";
    let cluster = Cluster::start(1);
    sign_next(&cluster, " --nodes");
    assert!(!text(&cluster, ENABLE, &[1, 2, 3]).contains("kept"));
    assert_eq!(terms(&cluster), json!([30 * DAY, 0, null]));
    text(&cluster, &format!("{ENABLE} {FLAGS}"), &[1, 2, 3]);
    let chosen = json!([7 * DAY, 9 * DAY, "two-person"]);
    assert_eq!(terms(&cluster), chosen);

    // The missing share file shows that the refusal comes before any share is read.
    let printed = sign_next(&cluster, "");
    assert!(printed.contains("--dir DIR --nodes\n"), "{printed}");
    let with_share = command(&cluster, &format!("{ENABLE} --share-file missing"));
    assert_fails(with_share, 2, "only for clients");

    // The holders work offline, and so sign the defaults.
    sign_next(&cluster, " --nodes");
    approve(&cluster, "operator approve --enable-ca issuing-ca.pem");
    let approved = format!("{ENABLE} --approval approvals");
    let error = json(&mut command(&cluster, &approved)).unwrap_err();
    for part in [
        "Share 2 has approved `--client-lifetime 30d --node-lifetime 0`",
        "--enable-ca issuing-ca.pem --client-lifetime 7d --node-lifetime 9d`",
    ] {
        assert!(error.contains(part), "{error}");
    }

    let commands: Vec<_> = printed.lines().filter_map(|it| it.split_once(": conclave ")).collect();
    approve(&cluster, commands[1].1);
    succeed(&cluster, &format!("{} --approval approvals", commands[2].1));
    assert_eq!(terms(&cluster), chosen);

    succeed(&cluster, "certificate ca retire --yes");
    sign_next(&cluster, " --nodes");
    let enabled = text(&cluster, ENABLE, &[1, 2, 3]);
    assert!(enabled.contains(&format!("kept the present terms: {FLAGS}")), "{enabled}");
    assert_eq!(terms(&cluster), chosen);

    text(&cluster, &format!("{ENABLE} --node-lifetime 0"), &[1, 2, 3]);
    assert_eq!(terms(&cluster), json!([7 * DAY, 0, "two-person"]));
}
