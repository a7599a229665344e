//! Kills a node at every durable step of a dealing. Afterwards the domain must open, settle on a
//! single share epoch, and have lost no data.
//!
//! The nodes unseal themselves with HSMs. `CONCLAVE_DEALING_CRASHES` sets the number of steps to
//! try, up to 26.

use crate::harness::faults::trace::{LOG_WRITES, SyscallFault};
use crate::harness::faults::{count, ready};
use crate::harness::traffic::encrypt_often;
use crate::harness::{Cluster, LONG, json, run, run_with_input, wait_for};

const ALL: [&str; 3] = ["n1", "n2", "n3"];

/// The system calls that make data durable, with the number of occurrences to try: log writes, and
/// the fsync, rename and removal of share files and HSM objects.
const STEPS: [(&str, u64); 4] = [(LOG_WRITES, 4), ("fsync", 5), ("rename", 2), ("unlink", 2)];
/// The number of steps in a short run.
const SHORT: u64 = 7;

/// The node to kill.
#[derive(Debug, Clone, Copy)]
enum Victim {
    /// The node that deals.
    Dealer,
    /// A node that receives a share.
    Member,
}

#[test]
#[ignore = "long: a further fault"]
fn a_dealing_that_a_crash_breaks_off_at_any_durable_step_loses_nothing() {
    if !ready() {
        return;
    }
    let mut cluster = Cluster::start_with_hsms(3);
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = created["key_id"].as_str().unwrap().to_owned();
    let mut encrypt = cluster.cli();
    let encrypted = run_with_input(encrypt.args(["encrypt", "--key", &key]), b"kept");
    assert!(encrypted.status.success());

    let mut steps: Vec<(Victim, &str, u64)> = Vec::new();
    for victim in [Victim::Dealer, Victim::Member] {
        for (calls, last) in STEPS {
            steps.extend((1..=last).map(|nth| (victim, calls, nth)));
        }
    }
    let taken = count("CONCLAVE_DEALING_CRASHES", SHORT).min(steps.len() as u64);
    let every = steps.len().div_ceil(usize::try_from(taken).unwrap());
    let (mut triggered, mut tried) = (0, 0);
    for (victim, calls, nth) in steps.into_iter().step_by(every) {
        tried += 1;
        let (dealer, member) = ("n1", "n2");
        let hit = match victim {
            Victim::Dealer => dealer,
            Victim::Member => member,
        };
        let before = cluster.status_at("n3").unwrap()["share_epoch"].as_u64().unwrap();
        let injection = SyscallFault::killing(&cluster, hit, calls, nth);
        let mut rotate = cluster.cli_at(dealer);
        let output = rotate.args(["--timeout", "30", "operator", "rotate-root"]).output().unwrap();
        // The fault may hit the background work of the dealing.
        let killed = (0..20).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(100));
            cluster.has_exited(hit)
        });
        drop(injection);
        eprintln!(
            "{victim:?} at {calls} {nth}: {}, dealing {}",
            if killed { "killed" } else { "not reached" },
            if output.status.success() { "committed" } else { "broken off" },
        );
        triggered += usize::from(killed);
        if killed {
            cluster.launch(hit, &[]);
        }
        wait_settled(&cluster, before);
        let opened = run_with_input(cluster.cli_at(hit).args(["decrypt"]), &encrypted.stdout);
        assert_eq!(opened.stdout, b"kept");
    }
    eprintln!("{triggered} of {tried} steps were reached");
    assert!(triggered * 3 >= tried * 2, "{triggered} of {tried}");
    if taken > SHORT {
        assert!(triggered >= 20, "{triggered} steps were hit, 20 are promised");
    }
    encrypt_often(&cluster, &key, &ALL, 30, 3);
    run(cluster.cli().args(["operator", "rotate-root"]));
    let verified = json(cluster.cli().args(["--output", "json", "audit", "verify"])).unwrap();
    assert_eq!(verified["verified"], true, "{verified}");
}

/// All nodes are open, nothing is pending, and no share of an older epoch is left.
fn wait_settled(cluster: &Cluster, before: u64) {
    for id in ALL {
        cluster.wait_state(id, "open");
    }
    for id in ALL {
        wait_for(&format!("nothing to be pending at {id}"), LONG, || {
            let status = cluster.status_at(id)?;
            let epoch = status["share_epoch"].as_u64()?;
            assert!(epoch >= before);
            let kept = cluster.shares_of(id);
            // Shares of abandoned dealings have higher epochs and are harmless.
            (status["pending_epoch"].is_null() && kept.first() == Some(&epoch)).then_some(())
        });
    }
}
