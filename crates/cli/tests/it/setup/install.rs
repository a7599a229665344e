//! `conclave cluster request`, `install` and `set-domain-id` on a machine without a running node.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::site::{Site, install, on};
use crate::common::mode;
use crate::harness::files::read_tree;
use crate::harness::{Cluster, run_with_input};

const CONFIG: &str = "n1/etc/conclave.toml";

#[test]
fn a_second_request_keeps_the_key() {
    let site = Site::new(&["n1"]);
    let key = site.read("n1/etc/n1.key");
    assert_eq!(mode(&site.path("n1/etc/n1.key")), 0o600);
    site.request("n1");
    assert_eq!(site.read("n1/etc/n1.key"), key);
    site.ok("cluster configure --new-ca");
    site.ok(&install("n1"));

    site.write("n1/etc/n1.key", "damaged");
    site.fails(&on("n1", "request n1"), 2, "no usable private key");
    assert_eq!(site.read("n1/etc/n1.key"), "damaged");
    site.fails("cluster request n1 --dir n1/etc --user no-such-user", 2, "has no user");
}

#[test]
fn a_refused_setup_file_changes_no_file() {
    let site = Site::new(&["n1", "n2"]);
    site.ok("cluster configure --new-ca");
    let good = site.read("setup/n1.setup");
    let before = read_tree(&site.path("n1/etc"));
    for (text, expected) in [
        (String::new(), "give an unchanged file"),
        (good[..good.len() / 2].to_owned(), "give an unchanged file"),
        (good.replace("zone-n1", "zone-n9"), "the checksum does not match"),
        (good.replace("version = 1", "version = 2\nnew = 1"), "has the version 2"),
        (site.read("setup/n2.setup"), "the setup file is for n2"),
    ] {
        site.write("setup/n1.setup", &text);
        site.fails(&install("n1"), 2, expected);
    }
    site.describe(
        "seal = { type = 'pkcs11', pkcs11 = { module = '/missing.so', slot = 0, pin_env = 'P' } }",
    );
    site.ok("cluster configure");
    site.fails(&install("n1"), 1, "seal.pkcs11.module = /missing.so");
    assert_eq!(read_tree(&site.path("n1/etc")), before);

    fs::remove_dir_all(site.path("n1")).unwrap();
    site.request("n1");
    site.fails(&install("n1"), 2, "does not fit n1/etc/n1.key");
}

#[test]
fn an_empty_node_gets_new_files_and_keeps_its_domain_id() {
    let site = Site::new(&["n1"]);
    site.ok("cluster configure --new-ca");
    let template = include_str!("../../../../../docs/conclave.toml").replace("/var/lib/", "../");
    site.write(CONFIG, &template);
    let pasted = format!("\u{feff}{}", site.read("setup/n1.setup").replace('\n', "\r\n"));
    let output = run_with_input(&mut site.command(&on("n1", "install")), pasted.as_bytes());
    assert!(output.status.success(), "{output:?}");
    assert_eq!(site.read("n1/etc/conclave.toml.previous"), template);
    let modes = [CONFIG, "n1/etc/n1.pem", "n1/data", "n1/backups"].map(|it| mode(&site.path(it)));
    assert_eq!(modes, [0o644, 0o644, 0o700, 0o700]);
    assert!(site.ok(&install("n1")).contains("up to date"));

    let [old, new] = ["1", "2"].map(|digit| digit.repeat(32));
    let installed = site.read(CONFIG);
    site.write(CONFIG, &format!("domain = '{old}'\n{installed}"));
    fs::set_permissions(site.path(CONFIG), fs::Permissions::from_mode(0o640)).unwrap();
    site.ok(&on("n1", &format!("set-domain-id {new}")));
    assert_eq!(site.read(CONFIG), format!("domain_id = \"{new}\"\n{installed}"));
    assert_eq!(mode(&site.path(CONFIG)), 0o640);

    site.edit("cluster.toml", "zone-n1", "elsewhere");
    site.ok("cluster configure");
    site.ok(&install("n1"));
    let config = site.read(CONFIG);
    assert!(config.contains("elsewhere") && config.contains(&new), "{config}");
}

#[test]
fn the_key_of_the_seal_file_is_generated_once_and_never_for_a_stored_share() {
    const KEY: &str = "n1/etc/seal.key";
    let site = Site::new(&["n1"]);
    let hsm = ", pkcs11 = { module = '/missing.so', slot = 0, pin_env = 'P' }";
    site.describe(&format!("seal = {{ type = 'file'{hsm} }}"));
    site.ok("cluster configure --new-ca");
    let before = read_tree(&site.path("n1/etc"));
    site.fails(&install("n1"), 1, "seal.pkcs11.module");
    assert_eq!(read_tree(&site.path("n1/etc")), before);

    site.edit("cluster.toml", hsm, "");
    site.ok("cluster configure");
    site.ok(&install("n1"));
    let key = site.read(KEY);
    assert_eq!((key.len(), mode(&site.path(KEY))), (45, 0o600));
    site.ok(&install("n1"));
    assert_eq!(site.read(KEY), key);

    let mut member = Cluster::start_with(1, &["--seal", "file"]);
    member.kill("n1");
    fs::remove_dir_all(site.path("n1/data")).unwrap();
    fs::rename(&member.node("n1").data_dir, site.path("n1/data")).unwrap();
    fs::remove_file(site.path(KEY)).unwrap();
    site.fails(&install("n1"), 1, "seal.key is missing");
    assert!(!site.path(KEY).exists());
}
