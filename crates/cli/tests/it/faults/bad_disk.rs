//! Disks that fail, fill up, are slow or hang, on a follower and on the leader.

use std::time::{Duration, Instant};

use crate::harness::faults::trace::{LOG_WRITES, SyscallFault};
use crate::harness::faults::{self, thread_states};
use crate::harness::steady::Load;
use crate::harness::traffic::add_large_entries;
use crate::harness::{Cluster, LONG, json, wait_for};

const NODES: usize = 3;
/// The delay of every log write on a slow disk.
const SLOW: Duration = Duration::from_millis(300);
/// The duration of a disk hang, in seconds. The soak test uses 20.
const HANG_SECS: (&str, u64) = ("CONCLAVE_HANG_SECS", 8);
/// The number of [`CALLS`] to try. The soak test tries all.
const FAILING: (&str, u64) = ("CONCLAVE_FAILING_CALLS", 4);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Role {
    Follower,
    Leader,
}

const ROLES: [Role; 2] = [Role::Follower, Role::Leader];

/// The node that has the role now.
fn node_as(cluster: &Cluster, role: Role) -> String {
    match role {
        Role::Follower => cluster.follower(),
        Role::Leader => cluster.leader(),
    }
}

/// The faults to inject: the node's role, the system call, and the number of the first failing call
/// in a thread.
const CALLS: [(Role, &str, u64); 8] = [
    (Role::Follower, LOG_WRITES, 1),
    (Role::Leader, LOG_WRITES, 2),
    (Role::Follower, "fsync", 1),
    (Role::Leader, LOG_WRITES, 7),
    (Role::Leader, "fsync", 1),
    (Role::Leader, LOG_WRITES, 1),
    (Role::Follower, LOG_WRITES, 2),
    (Role::Follower, LOG_WRITES, 40),
];

#[test]
#[ignore = "long: a further fault"]
fn a_failed_write_or_sync_stops_the_node_and_loses_nothing() {
    if !faults::ready() {
        return;
    }
    // Take snapshots often, because snapshots cause the fsync calls outside the log.
    let mut cluster = Cluster::start_with(NODES, &["--snapshot-entries", "100"]);
    let load = Load::start(&cluster);
    let calls = usize::try_from(faults::count(FAILING.0, FAILING.1)).unwrap();
    for (role, call, nth) in CALLS.into_iter().take(calls) {
        let id = node_as(&cluster, role);
        let from = cluster.log_of(&id).len();
        let began = Instant::now();
        let injection = SyscallFault::failing(&cluster, &id, call, nth);
        injection.wait_triggered(1);
        let words = cluster.wait_exited(&id, from);
        let why = words.lines().find(|line| line.contains("the replica stopped"));
        let why = why.unwrap_or_else(|| panic!("{id} does not say why it stopped: {words}"));
        eprintln!("{role:?} {id}, {call} {nth}: ended after {:.1?}: {why}", began.elapsed());
        assert!(why.contains("Input/output error"), "it says something else: {words}");
        drop(injection);
        // The two healthy nodes continue, and the failed node rejoins once its disk works.
        load.wait_for_more();
        cluster.restart(&id);
        cluster.unseal_all(&[&id]);
    }
    load.stop_and_verify(&cluster);
}

#[test]
#[ignore = "long: a further fault"]
fn the_log_does_without_direct_writes() {
    if !faults::ready() {
        return;
    }
    let cluster = Cluster::start(NODES);
    let load = Load::start(&cluster);
    let names = cluster.names();
    let refusing = names.iter().map(|id| SyscallFault::refusing_direct_writes(&cluster, id));
    let refusing: Vec<SyscallFault> = refusing.collect();
    refusing.iter().for_each(|injection| injection.wait_triggered(50));
    load.wait_for_more();
    drop(refusing);
    load.stop_and_verify(&cluster);
}

#[test]
#[ignore = "long: a further fault"]
fn a_slow_disk_slows_and_stops_nothing() {
    if !faults::ready() {
        return;
    }
    let cluster = Cluster::start(NODES);
    let load = Load::start(&cluster);
    for role in ROLES {
        let id = node_as(&cluster, role);
        let term = cluster.term(&id).unwrap();
        let injection = SyscallFault::slow(&cluster, &id, LOG_WRITES, SLOW);
        injection.wait_triggered(3);
        let took = load.wait_for_more();
        let terms = wait_for("the status of the slow node", LONG, || cluster.term(&id)) - term;
        eprintln!("{role:?} {id} is slow: progress after {took:.1?}, {terms} elections");
        drop(injection);
    }
    let names = cluster.names();
    let all = names.iter().map(|id| SyscallFault::slow(&cluster, id, LOG_WRITES, SLOW));
    let all: Vec<SyscallFault> = all.collect();
    all.iter().for_each(|injection| injection.wait_triggered(3));
    let (took, terms) = (load.wait_for_more(), cluster.term(&names[0]));
    eprintln!("all are slow: progress after {took:.1?}, in term {terms:?}");
    drop(all);
    assert!(names.iter().all(|id| cluster.own_status(id).unwrap()["state"] == "open"));
    load.stop_and_verify(&cluster);
}

#[test]
#[ignore = "long: a further fault"]
fn a_disk_that_hangs_comes_back_without_a_person() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(NODES);
    let names = cluster.names();
    let ids: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut disks = cluster.move_to_disks(&ids);
    let load = Load::start(&cluster);
    let hang = Duration::from_secs(faults::count(HANG_SECS.0, HANG_SECS.1));
    for role in ROLES {
        let id = node_as(&cluster, role);
        let disk = &mut disks[names.iter().position(|name| *name == id).unwrap()];
        let began = Instant::now();
        disk.freeze().unwrap();
        wait_for("a thread to hang on the disk", LONG, || {
            thread_states(cluster.pid(&id)).contains(&'D').then_some(())
        });
        // The healthy nodes do not wait for the hanging node.
        let took = load.wait_for_more();
        eprintln!("{role:?} {id} hangs: progress after {took:.1?}");
        assert!(began.elapsed() < hang, "everybody waited for {id}");
        std::thread::sleep(hang.saturating_sub(began.elapsed()));
        assert!(thread_states(cluster.pid(&id)).contains(&'D'), "it does not hang any more");
        disk.heal().unwrap();
        load.wait_for_more();
        // The node is open without any operator action.
        cluster.wait_state(&id, "open");
    }
    load.stop_and_verify(&cluster);
}

#[test]
#[ignore = "long: a further fault"]
fn a_node_with_a_full_disk_resumes_when_space_is_free() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start_with(NODES, &["--snapshot-entries", "100"]);
    let names = cluster.names();
    let ids: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut disks = cluster.move_to_disks(&ids);
    let created = json(cluster.cli().args(["--output", "json", "key", "create"])).unwrap();
    let key = created["key_id"].as_str().unwrap().to_owned();
    let load = Load::start(&cluster);
    for role in ROLES {
        let id = node_as(&cluster, role);
        let disk = &mut disks[names.iter().position(|name| *name == id).unwrap()];
        let pid = cluster.pid(&id);
        disk.fill().unwrap();
        // The node first uses up the log segments that it has already: 16 MiB each.
        let others: Vec<&str> = ids.iter().copied().filter(|other| *other != id).collect();
        wait_for("the full disk to be felt", 10 * LONG, || {
            // Take the reserve too, and the segments that the node purges.
            disk.fill().unwrap();
            add_large_entries(&cluster, &key, &others, 200);
            load.wait_for_more();
            let detail = cluster.own_status(&id)?["detail"].as_str()?.to_owned();
            detail.contains("its disk is").then_some(())
        });
        let took = load.wait_for_more();
        eprintln!("{role:?} {id} is full: progress after {took:.1?}");
        disk.heal().unwrap();
        load.wait_for_more();
        cluster.wait_state(&id, "open");
        assert_eq!(cluster.pid(&id), pid, "{id} was started again");
        assert!(!cluster.has_exited(&id), "{id} did not wait for room");
    }
    load.stop_and_verify(&cluster);
}
