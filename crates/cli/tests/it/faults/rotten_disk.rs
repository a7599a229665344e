//! Bit rot and disk rollbacks, on a follower and on the leader. The damage must be detected, or
//! repaired from the peers, and must never cause a wrong response or a shorter log.

use std::path::PathBuf;

use crate::harness::faults::rot::{FileKind, flip_near, flip_somewhere, replace_with_copy};
use crate::harness::faults::{self, SeededRng, StartOutcome};
use crate::harness::load::AuditLog;
use crate::harness::steady::Load;
use crate::harness::{self, Cluster, json};

const NODES: usize = 3;
/// The number of cases in [`ALL`] to try. The soak test tries all.
const DAMAGES: (&str, u64) = ("CONCLAVE_DAMAGES", 6);
/// The number of bits of a log entry to flip in turn. The soak test flips all.
const BITS: (&str, u64) = ("CONCLAVE_ENTRY_BITS", 4);
/// A length that certainly lies within a log entry: a commitment and the start of the encrypted
/// audit entry.
const ENTRY_BYTES: u64 = 200;

/// Where a bit changes while the node is down.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Damage {
    FirstEntry,
    MiddleEntry,
    LastEntry,
    Snapshot,
    Audit,
    Index,
}

use Damage::{Audit, FirstEntry, Index, LastEntry, MiddleEntry, Snapshot};

/// The cases: the damage, and whether the victim is the leader.
const ALL: [(Damage, bool); 12] = [
    (LastEntry, true),
    (Snapshot, false),
    (Index, true),
    (FirstEntry, false),
    (Audit, true),
    (MiddleEntry, false),
    (LastEntry, false),
    (Snapshot, true),
    (Index, false),
    (FirstEntry, true),
    (Audit, false),
    (MiddleEntry, true),
];

#[test]
#[ignore = "long: a further fault"]
fn a_changed_bit_is_detected_or_repaired() {
    if !faults::ready() {
        return;
    }
    let mut rng = SeededRng::new();
    let mut cluster = Cluster::start_with(NODES, &["--snapshot-entries", "150"]);
    let load = Load::start(&cluster);
    let damages = usize::try_from(faults::count(DAMAGES.0, DAMAGES.1)).unwrap();
    for (damage, leads) in ALL.into_iter().take(damages) {
        let id = pick(&cluster, leads);
        wait_for_snapshot(&cluster, &id, &load);
        cluster.kill(&id);
        while !do_damage(&cluster, &id, damage, &mut rng) {
            eprintln!("the log of {id} is empty: once more");
            cluster.restart(&id);
            cluster.unseal_all(&[&id]);
            load.wait_for_more();
            cluster.kill(&id);
        }
        match cluster.try_restart(&id) {
            StartOutcome::Serving => {
                eprintln!("{damage:?} of {id}, which led: {leads}: it serves");
                let may_serve = matches!(damage, Index | Audit);
                assert!(may_serve, "{id} did not see the damage to its {damage:?}");
                cluster.unseal_all(&[&id]);
            }
            StartOutcome::Refused(words) => {
                let why = refusal(&words);
                eprintln!("{damage:?} of {id}, which led: {leads}: {why}");
                assert_ne!(damage, Index, "what can be rebuilt stops nobody");
                cluster.rejoin(&id);
            }
        }
        load.wait_for_more();
    }
    load.stop_and_verify(&cluster);
}

#[test]
#[ignore = "long: a further fault"]
fn every_bit_of_a_log_entry_counts() {
    if !faults::ready() {
        return;
    }
    let mut rng = SeededRng::new();
    let mut cluster = Cluster::start(NODES);
    let load = Load::start(&cluster);
    let id = pick(&cluster, false);
    cluster.kill(&id);
    load.wait_for_more();
    // The node refuses to start before contacting any peer, so more load would add no coverage.
    let result = load.stop();
    let log = AuditLog::export(&cluster);
    let kept = cluster.retained_entries(&id, &log);
    let entry = kept[kept.len() / 2];
    let files = cluster.files_of(&id, FileKind::Log);
    let images: Vec<PathBuf> = files.iter().map(|file| file.with_extension("image")).collect();
    files.iter().zip(&images).for_each(|(file, image)| replace_with_copy(file, image));

    let all = ENTRY_BYTES * 8;
    let wanted = faults::count(BITS.0, BITS.1).min(all);
    let first = rng.below(all);
    for number in 0..wanted {
        let bit = (first + number * all / wanted) % all;
        let (distance, bit) = (usize::try_from(bit / 8).unwrap(), u8::try_from(bit % 8).unwrap());
        flip_near(&files, &entry, distance, bit);
        let words = cluster.try_restart(&id).refusal();
        refusal(&words);
        files.iter().zip(&images).for_each(|(file, image)| replace_with_copy(image, file));
        if number % 100 == 99 {
            eprintln!("{} bits refused", number + 1);
        }
    }
    eprintln!("{wanted} of {all} bits: refused each time");
    images.iter().for_each(|image| std::fs::remove_file(image).unwrap());
    assert!(matches!(cluster.try_restart(&id), StartOutcome::Serving), "as it was, it is sound");
    cluster.unseal_all(&[&id]);
    result.verify_history(&cluster);
}

#[test]
#[ignore = "long: a further fault"]
fn what_rots_under_a_running_node_is_never_served() {
    if !faults::ready() {
        return;
    }
    let mut rng = SeededRng::new();
    let mut cluster = Cluster::start_with(NODES, &["--snapshot-entries", "150"]);
    let load = Load::start(&cluster);
    for leads in [false, true] {
        let id = pick(&cluster, leads);
        wait_for_snapshot(&cluster, &id, &load);
        let from = cluster.log_of(&id).len();
        for part in [FileKind::Index, FileKind::Audit, FileKind::Snapshot] {
            flip_somewhere(|| cluster.files_of(&id, part), &mut rng);
        }
        load.wait_for_more();
        // The damaged node must refuse the export or return a valid log.
        let out = cluster.dir.path().join("rotten.jsonl");
        let mut export = cluster.cli_at(&id);
        let result =
            export.args(["--timeout", "20", "audit", "export", "--out"]).arg(&out).output();
        let result = result.unwrap();
        if result.status.success() {
            let mut verify = cluster.cli();
            verify.args(["--output", "json", "audit", "verify", "--in"]).arg(&out);
            assert_eq!(json(&mut verify).unwrap()["verified"], true);
        }
        eprintln!("{id}, which led: {leads}: {}", String::from_utf8_lossy(&result.stderr).trim());
        load.wait_for_more();
        if cluster.has_exited(&id) {
            eprintln!("it stopped: {}", refusal(&cluster.log_of(&id)[from..]));
        } else {
            cluster.kill(&id);
        }
        match cluster.try_restart(&id) {
            StartOutcome::Serving => cluster.unseal_all(&[&id]),
            StartOutcome::Refused(words) => {
                eprintln!("started again: {}", refusal(&words));
                cluster.rejoin(&id);
            }
        }
        load.wait_for_more();
    }
    load.stop_and_verify(&cluster);
}

#[test]
#[ignore = "long: a further fault"]
fn a_rolled_back_index_is_rebuilt() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start_with(NODES, &["--snapshot-entries", "150"]);
    let load = Load::start(&cluster);
    for (leads, cleanly) in [(false, true), (true, true), (true, false)] {
        let id = pick(&cluster, leads);
        let image = cluster.dir.path().join("index-image");
        // A clean shutdown would delete the index.
        cluster.kill(&id);
        let dir = cluster.files_of(&id, FileKind::Index)[0].parent().unwrap().to_owned();
        replace_with_copy(&dir, &image);
        cluster.restart(&id);
        cluster.unseal_all(&[&id]);
        load.wait_for_more();
        if cleanly {
            cluster.terminate(&id);
        } else {
            cluster.kill(&id);
        }
        replace_with_copy(&image, &dir);
        match cluster.try_restart(&id) {
            StartOutcome::Serving => cluster.unseal_all(&[&id]),
            StartOutcome::Refused(words) => panic!("what can be rebuilt stops nobody: {words}"),
        }
        load.wait_for_more();
    }
    load.stop_and_verify(&cluster);
}

#[test]
#[ignore = "long: a further fault"]
fn a_rolled_back_disk_stops_the_leader() {
    roll_back_disk(true);
}

#[test]
#[ignore = "long: a further fault"]
fn a_rolled_back_disk_stops_a_follower() {
    roll_back_disk(false);
}

fn roll_back_disk(leads: bool) {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start_with(NODES, &["--snapshot-entries", "150"]);
    let load = Load::start(&cluster);
    let id = pick(&cluster, leads);
    let image = cluster.dir.path().join("image");
    cluster.terminate(&id);
    replace_with_copy(&cluster.node(&id).data_dir, &image);
    cluster.restart(&id);
    cluster.unseal_all(&[&id]);
    load.wait_for_more();
    cluster.kill(&id);
    replace_with_copy(&image, &cluster.node(&id).data_dir);
    // Once open, the node asks its peers, detects the rollback and stops.
    let from = cluster.log_of(&id).len();
    cluster.launch(&id, &[]);
    harness::wait_for("the node to take the shares", harness::LONG, || {
        cluster.enter_shares(&id, &[1, 2, 3]).status.success().then_some(())
    });
    let words = cluster.wait_exited(&id, from);
    eprintln!("{id}, which led: {leads}: {}", refusal(&words));
    cluster.rejoin(&id);
    load.wait_for_more();
    load.stop_and_verify(&cluster);
}

/// The disk of a single node is the last copy of the domain.
#[test]
#[ignore = "long: a further fault"]
fn a_node_with_missing_folders_refuses_to_start_until_they_are_back() {
    let mut cluster = Cluster::start(1);
    cluster.kill("n1");
    let (domain, aside) = (cluster.domain_dir("n1"), tempfile::tempdir_in(&cluster.dir).unwrap());
    for lost in [&["shares"][..], &["raft", "snapshot", "audit"]] {
        for name in lost {
            std::fs::rename(domain.join(name), aside.path().join(name)).unwrap();
        }
        let words = cluster.try_restart("n1").refusal();
        assert!(refusal(&words).contains(&format!("{} is missing", lost[0])), "{words}");
        for name in lost {
            assert!(!domain.join(name).exists(), "the start has created {name}");
            std::fs::rename(aside.path().join(name), domain.join(name)).unwrap();
        }
    }
    cluster.restart("n1");
    cluster.unseal_all(&["n1"]);
}

/// The leader, or else a follower.
fn pick(cluster: &Cluster, leads: bool) -> String {
    if leads { cluster.leader() } else { cluster.follower() }
}

/// Waits until the node has written a snapshot, under continuing load.
fn wait_for_snapshot(cluster: &Cluster, id: &str, load: &Load) {
    let domains = cluster.node(id).data_dir.join("domains");
    harness::wait_for("a snapshot", harness::LONG, || {
        load.wait_for_more();
        let domain = std::fs::read_dir(&domains).unwrap().next()?.unwrap().path();
        let mut files = std::fs::read_dir(domain.join("snapshot")).ok()?;
        files
            .any(|file| file.unwrap().path().extension().is_some_and(|end| end == "snap"))
            .then_some(())
    });
}

/// Flips a bit. Returns `false` if there is no suitable target right now.
fn do_damage(cluster: &Cluster, id: &str, damage: Damage, rng: &mut SeededRng) -> bool {
    let part = match damage {
        FirstEntry | MiddleEntry | LastEntry => {
            let kept = cluster.retained_entries(id, &AuditLog::export(cluster));
            if kept.is_empty() {
                return false;
            }
            let number = match damage {
                FirstEntry => 0,
                MiddleEntry => kept.len() / 2,
                _ => kept.len() - 1,
            };
            let distance = usize::try_from(rng.below(ENTRY_BYTES)).unwrap();
            eprintln!("entry {number} of the {} kept, byte {distance}", kept.len());
            flip_near(&cluster.files_of(id, FileKind::Log), &kept[number], distance, 3);
            return true;
        }
        Snapshot => FileKind::Snapshot,
        Audit => FileKind::Audit,
        Index => FileKind::Index,
    };
    // Take the largest file, because the rest may be almost empty.
    let files = cluster.files_of(id, part);
    let largest = files.iter().max_by_key(|file| file.metadata().unwrap().len()).unwrap();
    flip_somewhere(|| vec![largest.clone()], rng);
    true
}

/// Finds the log line that reports the disk damage, and asserts that the line names the next step.
fn refusal(words: &str) -> &str {
    let line = words.lines().rev().find(|line| line.contains("error: ") || line.contains("ERROR"));
    let line = line.unwrap_or_else(|| panic!("it says nothing: {words}"));
    let says = ["rejoin", "rebuild this node", "add it anew", "node replace"];
    assert!(says.iter().any(|what| line.contains(what)), "it does not say what to do: {line}");
    line
}
