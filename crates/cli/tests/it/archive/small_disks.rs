//! Disks that the log would soon fill.

use std::collections::HashSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use conclave_client::RequestId;
use conclave_faults::Disk;
use conclave_proto::v1::EncryptRequest;
use conclave_store::limits::MAX_OUTCOMES_PER_SESSION;
use futures::{StreamExt, stream};

use super::site::{ALL, ArchiveSite};
use crate::faults::full_disks::{flood, leave_mib, wait_for_finding, wait_for_reserve};
use crate::harness::faults::{self, count};
use crate::harness::load::client;
use crate::harness::traffic::{SEGMENT_ENTRIES, encrypt_often};
use crate::harness::{LONG, json, run, wait_for};

/// The free space of a new node, beside its reserve and its first files.
const FREE_MIB: u64 = 224;

fn shrink_disks(site: &mut ArchiveSite) -> Vec<Disk> {
    let disks = site.cluster.move_to_disks(&ALL);
    for id in ALL {
        wait_for_reserve(&site.cluster, id);
        leave_mib(&site.cluster, id, FREE_MIB);
    }
    disks
}

/// The KiB of the data directory, of the anonymous memory and of the records.
fn measure(site: &ArchiveSite, id: &str) -> [u64; 3] {
    let number = |text: &str| text.split_whitespace().next().unwrap().parse().unwrap();
    let status = fs::read_to_string(format!("/proc/{}/status", site.cluster.pid(id))).unwrap();
    let snapshots = fs::read_dir(site.cluster.domain_dir(id).join("snapshot")).unwrap();
    let records = snapshots.filter_map(|file| Some(file.ok()?.metadata().ok()?.len() >> 10)).max();
    [
        used_kib(&site.cluster.node(id).data_dir),
        number(status.split_once("RssAnon:").unwrap().1),
        records.unwrap_or(0),
    ]
}

/// Each node's last outcomes are in the memory and the snapshots of all nodes. Until that bounded
/// table is full, it would look like a leak.
fn fill_sessions(site: &ArchiveSite) {
    for id in ALL {
        let end = site.size() + MAX_OUTCOMES_PER_SESSION as u64;
        while site.size() < end {
            let load = "--clients 2 --batch 100 --size 1 --seconds 2".split(' ');
            run(site.cluster.cli_at(id).args(["bench", &site.key]).args(load));
        }
    }
}

/// `CONCLAVE_ARCHIVE_DISKS` is the size of the whole log, as a multiple of a disk. The test needs
/// the release build of `scripts/soak archive`.
#[test]
#[ignore = "long: sustained load"]
fn small_disks_serve_a_multiple_of_their_capacity_through_killed_leaders_and_backups() {
    if !faults::ready() {
        return;
    }
    let mut site = ArchiveSite::start_with(3, |_, it| {
        it.replace("[audit]", "every = '20s'\nkeep = 2\n[audit]")
    });
    let _disks = shrink_disks(&mut site);
    let capacity_mib = FREE_MIB + (measure(&site, "n1")[0] >> 10);
    let segments = (count("CONCLAVE_ARCHIVE_DISKS", 1) * capacity_mib).div_ceil(16);
    fill_sessions(&site);
    let context = [("filler".to_owned(), "x".repeat(8_000))];
    let request = EncryptRequest {
        key_id: site.key.clone(),
        plaintext: vec![1],
        encryption_context: context.into(),
        ..Default::default()
    };
    let mut acknowledged = HashSet::new();
    let mut samples = Vec::new();
    for round in 0..segments {
        let client = site.runtime.block_on(async { client(&site.cluster, round as usize, LONG) });
        let calls =
            stream::repeat(request.clone()).take(SEGMENT_ENTRIES as usize).map(move |request| {
                let id = RequestId::random();
                let client = client.with_request_id(id.clone());
                async move { client.encrypt(request).await.map(|_| id.to_string()).unwrap() }
            });
        let load = site.runtime.spawn(calls.buffer_unordered(16).collect::<Vec<_>>());
        // Only the last third has restarts, which would hide a growth of the memory.
        if round % 7 == 3 && round > segments * 2 / 3 {
            let leader = site.cluster.leader();
            site.cluster.kill(&leader);
            site.cluster.restart(&leader);
            site.cluster.unseal_all(&[&leader]);
        }
        acknowledged.extend(site.runtime.block_on(load).unwrap());
        // The clients stay below the archive's rate, which the benchmark measures.
        site.wait_until_trimmed(site.size().saturating_sub(3 * SEGMENT_ENTRIES));
        samples.extend(ALL.map(|id| measure(&site, id)));
        eprintln!("segment {round}: {:?}", &samples[samples.len() - ALL.len()..]);
    }

    let (early, late) = samples.split_at(samples.len() / 3);
    for (at, name) in ["disk", "memory", "records"].into_iter().enumerate() {
        let [early, late] =
            [early, late].map(|half| half.iter().map(|sample| sample[at]).max().unwrap());
        eprintln!(
            "{name}: at most {early} KiB, and then {late}; {segments} segments on {capacity_mib} MiB"
        );
        assert!(late <= early * 5 / 4 + 16, "the {name} grew from {early} to {late} KiB");
    }
    ALL.iter().for_each(|id| assert!(!site.cluster.log_of(id).contains("released its reserve")));
    site.wait_until_archived(site.fill_segment());
    assert!(site.assert_whole()["other_histories"][0].is_null());
    for path in site.list("entries") {
        fs::write(site.path("file.gz"), site.get(&path)).unwrap();
        let ids = run(Command::new("zgrep")
            .args(["-o", r#""request_id":"[^"]*"#])
            .arg(site.path("file.gz")));
        for line in String::from_utf8(ids).unwrap().lines() {
            acknowledged.remove(line.rsplit('"').next().unwrap());
        }
    }
    assert_eq!(acknowledged.len(), 0);
    wait_for("a moment without a retention", LONG, || {
        site.command("backup verify backups", &[]).output().unwrap().status.success().then_some(())
    });
}

#[test]
#[ignore = "long: a further fault"]
fn a_long_outage_of_the_archive_ends_in_the_reserve_and_the_cluster_resumes_by_itself() {
    if !faults::ready() {
        return;
    }
    let mut site = ArchiveSite::start(3);
    let _disks = shrink_disks(&mut site);
    site.call("key create --alias leaked");
    site.set_outage(true);
    wait_for("the refusal", 10 * LONG, || flood(&site.cluster, &site.key).find(" are full"));
    site.wait_for_problem("shipping-stalled", &site.location);
    site.call("key disable leaked");
    let leader = site.cluster.leader();
    site.cluster.terminate(&leader);
    site.cluster.restart(&leader);
    site.cluster.unseal_all(&[&leader]);
    wait_for_finding(&site.cluster, &leader, "service-restricted");
    assert_eq!(site.call("audit status")["first"], 0);

    site.set_outage(false);
    site.wait_until_trimmed(site.size() - 2 * SEGMENT_ENTRIES);
    ALL.iter().for_each(|id| wait_for_reserve(&site.cluster, id));
    encrypt_often(&site.cluster, &site.key, &ALL, 3, 3);
    assert_eq!(site.call("key describe leaked")["state"], "Disabled");
    site.assert_whole();
}

#[test]
#[ignore = "long: sustained load"]
fn a_node_returns_after_any_part_of_the_window_and_needs_no_more_disk_than_the_others() {
    const WINDOW_SEGMENTS: u64 = 8;
    if !faults::ready() {
        return;
    }
    let mut site =
        ArchiveSite::start_with(3, |_, it| it.replace("local_gib = 0.01", "local_gib = 0.125"));
    let _disks = site.cluster.move_to_disks(&ALL);
    for id in ALL {
        wait_for_reserve(&site.cluster, id);
        // The planning guide gives twice the window and 2 GiB, of which this leaves a sixteenth.
        leave_mib(&site.cluster, id, 2 * 16 * WINDOW_SEGMENTS + 128);
    }
    let fill = |site: &ArchiveSite, segments| {
        for _ in 0..segments {
            site.fill_segment();
            site.wait_until_trimmed(
                site.size().saturating_sub((WINDOW_SEGMENTS + 2) * SEGMENT_ENTRIES),
            );
        }
    };
    fill(&site, WINDOW_SEGMENTS);
    for segments in [WINDOW_SEGMENTS / 4, WINDOW_SEGMENTS * 3 / 4, 2 * WINDOW_SEGMENTS] {
        let leader = site.cluster.leader();
        let away = ALL.into_iter().find(|id| *id != leader).unwrap();
        let running_kib = AtomicU64::new(used_kib(&site.cluster.node(away).data_dir));
        site.cluster.kill(away);
        site.cluster.set_endpoints(&Vec::from_iter(ALL.into_iter().filter(|id| *id != away)));
        watch_disk(&site, &leader, &running_kib, || fill(&site, segments));
        site.cluster.restart(away);
        let returning_kib = AtomicU64::new(0);
        watch_disk(&site, away, &returning_kib, || {
            site.cluster.unseal_all(&[away]);
            encrypt_often(&site.cluster, &site.key, &[away], 3, 1);
            // Only a node with the whole window answers a search.
            wait_for("the history", 3 * LONG, || {
                json(
                    site.cluster
                        .cli_at(away)
                        .args("--output json audit list --limit 1 --timeout 1".split(' ')),
                )
                .ok()
            });
        });
        let [running, returning] = [running_kib, returning_kib].map(|kib| kib.into_inner() >> 10);
        eprintln!(
            "after {segments} segments: at most {returning} MiB, and {running} MiB while running"
        );
        // The newest segment is on the disk twice, beside the old window.
        assert!(returning <= running + 2 * 16);
    }
    ALL.iter().for_each(|id| assert!(!site.cluster.log_of(id).contains("released its reserve")));
}

/// Raises `peak_kib` to the size of the node's data directory while `work` runs.
fn watch_disk(site: &ArchiveSite, id: &str, peak_kib: &AtomicU64, work: impl FnOnce()) {
    let dir = site.cluster.node(id).data_dir.clone();
    let (stop, stopped) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(50))
                == Err(mpsc::RecvTimeoutError::Timeout)
            {
                peak_kib.fetch_max(used_kib(&dir), Ordering::Relaxed);
            }
        });
        let _stop = stop;
        work();
    });
}

fn used_kib(dir: &Path) -> u64 {
    // A file may vanish meanwhile, so the exit code does not count.
    let listed = Command::new("du").arg("-sk").arg(dir).output().unwrap().stdout;
    str::from_utf8(&listed).unwrap().split_whitespace().next().unwrap().parse().unwrap()
}
