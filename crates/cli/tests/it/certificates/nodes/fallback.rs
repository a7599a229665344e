//! A node falls back on an earlier certificate if the newest one is of no use.

use std::fs;

use conclave_faults::Clock;
use conclave_prerequisites::has;

use super::{configure_ending, enable_ca, identity_in, renewed_file, served, wait_successor};
use crate::harness::{Cluster, LONG, json, wait_for};
use crate::operations::restore::restore_into;

const HOUR: u64 = 3_600;

#[test]
#[ignore = "long: a further fault"]
fn a_node_and_a_client_that_renewed_under_a_fast_clock_work_once_it_is_right() {
    if !has("libfaketime", Clock::find_library().is_ok()) {
        return;
    }
    let mut cluster = Cluster::start(1);
    enable_ca(&cluster, 8 * HOUR);
    let configured = configure_ending(&cluster, "n1", 50);
    let good = wait_successor(&cluster, "n1", &configured);
    let clock = Clock::create(cluster.dir.path().join("clock")).unwrap();
    cluster.node_mut("n1").env.extend(clock.env());
    cluster.extend_env(clock.env());
    clock.shift(5 * HOUR.cast_signed()).unwrap();
    cluster.accept_clocks(&["n1"]);
    let client = |line: &str| {
        let mut command = cluster.cli_as("key-user");
        command.args(["--output", "json"]).args(line.split(' '));
        json(&mut command)
    };

    let file = renewed_file(&cluster, "n1");
    wait_for("the early renewal", LONG, || {
        // A request moves the cluster time.
        client("access-key list").unwrap();
        (identity_in(&file) != good).then_some(())
    });
    let early = client("certificate renew").unwrap()["serial"].clone();

    clock.shift(0).unwrap();
    wait_for("a valid certificate", LONG, || served(&cluster, "n1").filter(|it| *it == good));
    client("access-key list").unwrap();
    let waiting = client("certificate renew --if-due").unwrap();
    assert!(waiting["renewed"] == false && waiting["serial"] != early, "{waiting}");

    // The true time reaches the early certificate.
    clock.shift(5 * HOUR.cast_signed()).unwrap();
    assert_eq!(client("certificate renew --if-due").unwrap()["serial"], early);
}

#[test]
fn a_node_whose_renewal_a_restore_has_lost_renews_an_earlier_certificate() {
    let mut cluster = Cluster::start(1);
    enable_ca(&cluster, HOUR);
    let backups = cluster.dir.path().join("backups");
    let made = json(cluster.command("backup create --to", &[]).arg(&backups)).unwrap();
    let configured = configure_ending(&cluster, "n1", 59);
    let lost = wait_successor(&cluster, "n1", &configured);

    cluster.kill("n1");
    let file = renewed_file(&cluster, "n1");
    let kept = cluster.dir.path().join("kept.pem");
    fs::rename(&file, &kept).unwrap();
    fs::remove_dir_all(&cluster.node("n1").data_dir).unwrap();
    cluster.restart("n1");
    restore_into(&mut cluster, "n1", &backups, &made);
    // A promotion keeps the renewed file.
    cluster.kill("n1");
    fs::rename(&kept, &file).unwrap();
    cluster.restart("n1");
    assert_eq!(served(&cluster, "n1").as_ref(), Some(&lost));
    cluster.unseal("n1");
    let renewed = wait_for("the renewal", LONG, || served(&cluster, "n1").filter(|it| *it != lost));
    assert!(renewed.is_from_issuing_ca());
    assert_eq!(renewed.lineage().generation(), lost.lineage().generation());
}
