//! The life of an issuing CA, and enrolment tokens.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use super::long_commands::{Process, ask_agent};
use super::{assert_fails, command, command_as, enable_ca, path, sign_ca, succeed};
use crate::common::mode;
use crate::harness::{Cluster, LONG, binary, conclave, json, run, wait_for};

#[test]
fn operators_enable_the_ca_and_a_token_enrols_one_client() {
    let cluster = Cluster::start(1);
    let fails = |line: &str, code, cause| assert_fails(command(&cluster, line), code, cause);
    fails("certificate token shop", 1, "no active issuing CA");
    assert!(!path(&cluster, "shop.token").exists());
    sign_ca(&cluster);
    fails("certificate ca request --out issuing-ca.pem", 2, "exists already");
    succeed(&cluster, "pki init --cluster dev --dir other");
    succeed(&cluster, "pki sign-ca --dir other --request issuing-ca.csr --out other.pem");
    fails("certificate ca enable --in other.pem", 2, "does not lead to a CA in your CA file");
    fails("certificate ca enable --in issuing-ca.pem --node-lifetime 9d", 2, "only for clients");

    for share in 1..=3 {
        let line = "operator approve --enable-ca issuing-ca.pem --client-lifetime 7d";
        let approved = json(cluster.command(line, &[share]).current_dir(cluster.dir.path()));
        let file = path(&cluster, &format!("a{share}"));
        fs::write(file, approved.unwrap()["approval"].as_str().unwrap()).unwrap();
    }
    let enable = "certificate ca enable --in issuing-ca.pem --approval a1 --approval a2";
    fails(&format!("{enable} --client-lifetime 7d"), 1, "approvals");
    fails(&format!("{enable} --approval a3 --client-lifetime 8d"), 1, "approvals");
    succeed(&cluster, &format!("{enable} --approval a3 --client-lifetime 7d"));
    let status = succeed(&cluster, "certificate ca status");
    assert!(
        status["state"] == "active" && status["client_lifetime_seconds"] == 604_800,
        "{status}"
    );

    fails("certificate token key-user", 1, "needs a new name");
    succeed(&cluster, "certificate token shop --role key-user");
    fails("certificate token shop", 2, "exists already");
    let token = path(&cluster, "shop.token");
    assert_eq!(mode(&token), 0o600);
    let text = fs::read_to_string(&token).unwrap();
    fs::write(path(&cluster, "cut.token"), &text[..text.len() - 40]).unwrap();
    fs::write(&token, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    // The new machine has no variables.
    let enrol = |arguments: &str| {
        let mut command = conclave();
        command.env_clear().current_dir(cluster.dir.path());
        command
            .args(["--output", "json", "certificate", "enroll", "--in"])
            .args(arguments.split(' '));
        command
    };
    assert_fails(enrol("cut.token --dir shop"), 2, "the end of the token's key");

    // A failure after the domain's answer leaves the key, so a repetition finishes the enrolment.
    fs::create_dir_all(path(&cluster, "shop/client.key")).unwrap();
    assert_fails(enrol("shop.token --dir shop"), 2, "client.key");
    fs::remove_dir(path(&cluster, "shop/client.key")).unwrap();
    let enrolled = json(&mut enrol("shop.token --dir shop")).unwrap();
    assert_eq!(json(&mut enrol("shop.token --dir shop")).unwrap(), enrolled);
    assert_eq!(fs::read_dir(path(&cluster, "shop")).unwrap().count(), 4);
    assert_eq!(mode(&path(&cluster, "shop/client.key")), 0o600);
    assert_fails(enrol("shop.token --dir thief"), 1, "was used already");
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().args(["-c", r#". "$1" && "$0" certificate renew"#]).arg(binary());
    run(shell.arg(path(&cluster, "shop/env")));

    succeed(&cluster, "certificate token late");
    assert_fails(enrol("late.token --dir shop"), 2, "exists already");
    fails("certificate ca retire", 2, "--yes");
    succeed(&cluster, "certificate ca retire --yes");
    assert_fails(enrol("late.token --dir late"), 1, "CA");
    assert_fails(
        command_as(&cluster, "shop/client", "certificate renew"),
        1,
        "no active issuing CA",
    );
    json(&mut command_as(&cluster, "shop/client", "access-key list")).unwrap();

    // The certificates of the root stay valid under its second certificate.
    succeed(&cluster, "pki reissue-ca --dir pki --out again.pem");
    succeed(&cluster, "certificate ca status --ca-cert again.pem");
}

#[test]
fn a_running_agent_takes_the_pair_of_a_new_enrolment_into_its_directory() {
    let cluster = Cluster::start(1);
    enable_ca(&cluster, "1d");
    succeed(&cluster, "certificate token shop --role key-user");
    succeed(&cluster, "certificate enrol --in shop.token --dir shop");
    json(&mut command_as(&cluster, "shop/client", "certificate renew")).unwrap();
    let mut agent = command_as(&cluster, "shop/client", "agent --socket agent.sock");
    let _agent = Process(agent.stdout(Stdio::null()).spawn().unwrap());
    let wait_until_serving = |is_expected: bool| {
        wait_for("the agent", LONG, || {
            let response = ask_agent(UnixStream::connect(path(&cluster, "agent.sock")).ok()?);
            (response.starts_with("HTTP/1.1 200 ") == is_expected).then_some(())
        });
    };
    wait_until_serving(true);
    succeed(&cluster, "certificate revoke --file shop/client.pem");
    wait_until_serving(false);

    // Root enrols for the agent's user, who is not root.
    let key = path(&cluster, "shop/client.key");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o640)).unwrap();
    if rustix::process::geteuid().is_root() {
        chown(&key, Some(4_242), None).unwrap();
    }
    let access = || (key.metadata().unwrap().uid(), mode(&key));
    let before = access();
    let token = "certificate token shop --replace --out again.token";
    let denial = json(&mut command(&cluster, token)).unwrap_err();
    let id = &denial.split_once("approval approve ").unwrap().1[..32];
    json(&mut command_as(&cluster, "pki/operator", &format!("approval approve {id} --yes")))
        .unwrap();
    succeed(&cluster, token);
    succeed(&cluster, "certificate enrol --in again.token --dir shop");
    wait_until_serving(true);
    assert_eq!(access(), before);
    assert!(!path(&cluster, "shop/client.key.previous").exists());
    let replaced = "shop/client.key.replaced";
    let mut with_old_pair = command(&cluster, "access-key list");
    with_old_pair.env("CONCLAVE_CLIENT_CERT", replaced).env("CONCLAVE_CLIENT_KEY", replaced);
    assert_fails(with_old_pair, 1, "is revoked");
}
