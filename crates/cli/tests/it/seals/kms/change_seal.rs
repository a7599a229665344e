//! The ways to the seal `kms` and back, and the warnings about seals that depend on each other.

use std::fs;
use std::path::Path;

use conclave_hsm_faults::softhsm;

use super::sealing_domain::{access_as, issue_certificate, new_aws_key, new_key};
use super::{
    KmsKey, assert_refused, change_to, pin_own_domain, restart_with, wait_problems, wait_sealed,
    wait_under, write_seal,
};
use crate::harness::{Cluster, LONG, json, run, spare_node, wait_for};

/// Restarts a node that has the seal `operator` with `key` in its configuration, and opens the node.
fn configure(cluster: &mut Cluster, id: &str, key: &KmsKey) {
    pin_own_domain(cluster, id);
    restart_with(cluster, id, &key.seal());
    cluster.unseal(id);
}

fn move_to(cluster: &Cluster, id: &str, key: &KmsKey) {
    run(&mut change_to(cluster, id, key, &[1, 2, 3]));
    wait_under(cluster, id, key);
}

fn restart_open(cluster: &mut Cluster, seal: &str) {
    restart_with(cluster, "n1", seal);
    cluster.wait_state("n1", "open");
}

fn move_to_kind(cluster: &Cluster, kind: &str) {
    run(&mut cluster.change_seal_command("n1", kind, &[1, 2, 3]));
    wait_for(kind, LONG, || (cluster.own_status("n1")?["seal"] == kind).then_some(()));
}

/// Each start has only the sections of the old and the new seal, and so proves the last change.
#[test]
#[ignore = "long: a further fault"]
fn a_share_moves_between_operators_both_providers_and_an_hsm() {
    if !softhsm::ready() {
        return;
    }
    let sealing = Cluster::start_with(1, &["--sigv4"]);
    let (at_aws, at_conclave) = (new_aws_key(&sealing, "aws"), new_key(&sealing, "conclave"));
    let mut cluster = Cluster::start(1);
    cluster.attach_hsm("n1");
    let config = fs::read_to_string(&cluster.node("n1").config).unwrap();
    let hsm = &config[config.find("[seal.pkcs11]").unwrap()..];

    configure(&mut cluster, "n1", &at_aws);
    assert_refused(&mut change_to(&cluster, "n1", &at_aws, &[1, 2]), "and 3 must");
    assert_refused(&mut change_to(&cluster, "n1", &at_conclave, &[1, 2, 3]), "was started with");
    assert_refused(&mut cluster.change_seal_command("n1", "kms", &[1, 2, 3]), "needs --kms-key");
    run(&mut sealing.command(&format!("key disable {}", at_aws.arn), &[]));
    assert_refused(&mut change_to(&cluster, "n1", &at_aws, &[1, 2, 3]), "DisabledException");
    run(&mut sealing.command(&format!("key enable {}", at_aws.arn), &[]));
    assert_eq!(cluster.own_status("n1").unwrap()["seal"], "operator");
    move_to(&cluster, "n1", &at_aws);

    // Another key has another owner, so the configuration alone moves no share, even a new share.
    restart_open(&mut cluster, &(at_conclave.seal() + &at_aws.section("previous_kms")));
    run(&mut cluster.command("operator rotate-root", &[]));
    assert_eq!(cluster.own_status("n1").unwrap()["kms_seal"]["key_arn"], at_aws.arn);
    move_to(&cluster, "n1", &at_conclave);

    restart_open(&mut cluster, &format!("type = \"pkcs11\"\n{hsm}{}", at_conclave.section("kms")));
    move_to_kind(&cluster, "pkcs11");
    restart_open(&mut cluster, &(at_aws.seal() + hsm));
    move_to(&cluster, "n1", &at_aws);
    restart_open(&mut cluster, &format!("type = \"operator\"\n{}", at_aws.section("kms")));
    move_to_kind(&cluster, "operator");
    restart_with(&mut cluster, "n1", "");
    wait_sealed(&cluster, "n1", "operator shares");
    cluster.unseal("n1");
}

#[test]
#[ignore = "long: a further fault"]
fn doctor_warns_of_shared_keys_and_credentials_and_of_domains_that_need_each_other() {
    let (mut sealing, mut cluster) = (Cluster::start(1), Cluster::start(1));
    let own = new_key(&cluster, "seal-other");
    configure(&mut cluster, "n1", &own);
    assert_refused(&mut change_to(&cluster, "n1", &own, &[1, 2, 3]), "the node's own domain");
    configure(&mut sealing, "n1", &own);
    move_to(&sealing, "n1", &own);
    wait_problems(&sealing, &[]);

    let key = new_key(&sealing, "seal-n1");
    configure(&mut cluster, "n1", &key);
    move_to(&cluster, "n1", &key);
    wait_problems(&cluster, &["kms-seal-circle n1"]);

    // n2 gets the key and the principal of n1, with a certificate of its own beside its data.
    let dir = cluster.dir.path().join("n2");
    cluster.nodes.push(spare_node(&cluster.pki(), &dir, "n2"));
    let shared = KmsKey { arn: key.arn, access: access_as(&sealing, "seal-n1", &dir) };
    pin_own_domain(&cluster, "n2");
    write_seal(&cluster.node("n2").config, &shared.seal());
    cluster.restart("n2");
    assert_refused(&mut cluster.add_command(&["n2"]), "the KMS of n2 does not work");
    issue_certificate(&sealing, "seal-n1", &dir);
    run(&mut cluster.add_command(&["n2"]));
    wait_under(&cluster, "n2", &shared);
    let expected = [
        "kms-credentials-on-data-disk n2",
        "kms-credentials-shared n1, n2",
        "kms-key-shared n1, n2",
        "kms-seal-circle n1",
        "kms-seal-circle n2",
    ];
    wait_problems(&cluster, &expected);
}

/// The backup has feature level 1.
#[test]
#[ignore = "long: a further fault"]
fn the_seal_needs_feature_level_five() {
    let (sealing, mut cluster) = (Cluster::start(1), Cluster::start(1));
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden-backup");
    let shares = tempfile::tempdir().unwrap();
    for name in [1, 2, 3].map(|number| format!("operator-share-0{number}")) {
        fs::copy(golden.join(&name), shares.path().join(&name)).unwrap();
    }
    let share = fs::read_to_string(golden.join("operator-share-01")).unwrap();
    let domain = conclave_seal::operator_share::OperatorShare::from_text(&share).unwrap().domain;
    cluster.use_operator_shares((shares.path().to_owned(), domain.to_string()));
    cluster.kill("n1");
    pin_own_domain(&cluster, "n1");
    let node = cluster.node("n1").clone();
    fs::remove_dir_all(&node.data_dir).unwrap();
    let mut restore = cluster.command("backup restore --yes", &[1, 2, 3]);
    run(restore.arg(&golden).arg("--config").arg(&node.config));
    cluster.restart("n1");
    wait_for("the restore", LONG, || json(&mut cluster.command("recover finish", &[1, 2, 3])).ok());

    let key = new_key(&sealing, "seal-n1");
    configure(&mut cluster, "n1", &key);
    assert_refused(&mut change_to(&cluster, "n1", &key, &[1, 2, 3]), "needs feature level 5");
    cluster.nodes.push(spare_node(&cluster.pki(), &cluster.dir.path().join("n2"), "n2"));
    write_seal(&cluster.node("n2").config, &key.seal());
    cluster.restart("n2");
    assert_refused(&mut cluster.add_command(&["n2"]), "needs feature level 5");
    run(&mut cluster.command("upgrade finalize 5", &[]));
    move_to(&cluster, "n1", &key);
}
