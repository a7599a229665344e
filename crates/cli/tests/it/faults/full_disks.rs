//! Full disks: the reserve, the restricted service, the way out, and the forecast.

use std::fs;
use std::process::Command;
use std::time::Duration;

use conclave_faults::Disk;
use conclave_proto::v1::{DisableKeyRequest, EncryptRequest};
use futures::future::try_join_all;
use regex::Regex;
use serde_json::Value;

use crate::harness::faults::clock::restart_with_fake_clocks;
use crate::harness::faults::{self, tool};
use crate::harness::keys::{audited, key};
use crate::harness::load::{client, client_as};
use crate::harness::observer::{doctor, document, problems};
use crate::harness::tls::Metrics;
use crate::harness::traffic::{SEGMENT_ENTRIES, add_large_entries, encrypt_often};
use crate::harness::{Cluster, LONG, binary, json, run, wait_for};

const ALL: [&str; 3] = ["n1", "n2", "n3"];
/// A client retries a refusal for its whole timeout.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(3);

#[test]
#[ignore = "long: a further fault"]
fn three_full_nodes_return_to_service_by_the_guide_without_more_space() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let _disks = cluster.move_to_disks(&ALL);
    let [used, leaked] = [(); 2].map(|()| new_key(&cluster));
    run(cluster.cli().args(["backup", "create", "--to"]).arg(cluster.dir.path().join("backups")));
    add_large_entries(&cluster, &used, &ALL, 5 * SEGMENT_ENTRIES);
    ALL.iter().for_each(|id| leave_mib(&cluster, id, 20));
    wait_for("the refusal", 5 * LONG, || flood(&cluster, &used).find(" are full"));
    ALL.iter().for_each(|id| wait_for_finding(&cluster, id, "service-restricted"));
    key(&cluster, &["disable", &leaked]).unwrap();
    wait_for_spare_voters(&cluster, 0);

    let [diagnose, export, back_up, check, setting, archive, verify] = steps_of_the_guide();
    let report = shell(&cluster, "operator", &diagnose).output().unwrap();
    let text = String::from_utf8(report.stdout).unwrap();
    assert!(text.contains("FAIL  disks: n1 refuses ordinary requests: the disks of n"), "{text}");
    assert_eq!(report.status.code(), Some(1));
    run(&mut shell(&cluster, "auditor", &export));
    run(&mut shell(&cluster, "operator", &back_up));
    let limit = String::from_utf8(run(&mut shell(&cluster, "operator", &check))).unwrap();
    assert!(limit.contains("too young for audit.retention_days_min = 90"), "{limit}");
    for id in ALL {
        edit_config(&cluster, id, |config| format!("{config}\n{setting}"));
        restart(&mut cluster, id);
    }
    let refusal = flood(&cluster, &used);
    assert!(refusal.contains("are full, so the cluster refuses Encrypt"), "{refusal}");
    archive_once_verified(&cluster, &archive);

    encrypt_often(&cluster, &used, &ALL, 3, 3);
    ALL.iter().for_each(|id| wait_for_reserve(&cluster, id));
    run(&mut shell(&cluster, "auditor", &verify));
    assert_eq!(state_of(&cluster, &leaked), "Disabled");
    assert!(audited(&cluster, "AddAuditKey").is_empty(), "a segment has brought an entry key");
}

/// Here the audit log alone frees too little, and no new entries push the old ones out of the Raft
/// log.
#[test]
#[ignore = "long: a further fault"]
fn archiving_on_a_full_disk_also_frees_the_raft_log() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    edit_config(&cluster, "n1", |config| format!("{config}\n[audit]\nretention_days_min = 0\n"));
    let _disks = cluster.move_to_disks(&["n1"]);
    let used = new_key(&cluster);
    add_large_entries(&cluster, &used, &["n1"], 3 * SEGMENT_ENTRIES + 100);
    leave_mib(&cluster, "n1", 12);
    wait_for_finding(&cluster, "n1", "service-restricted");
    leave_mib(&cluster, "n1", 60);

    let [_, export, back_up, _, _, archive, _] = steps_of_the_guide();
    run(&mut shell(&cluster, "auditor", &export));
    run(&mut shell(&cluster, "operator", &back_up));
    assert!(flood(&cluster, &used).contains("the disk of n1 is full"));
    archive_once_verified(&cluster, &archive);
    wait_for_reserve(&cluster, "n1");
    encrypt_often(&cluster, &used, &["n1"], 1, 1);
}

/// The log keeps a number of entries behind the snapshot, however large they are.
#[test]
#[ignore = "long: a further fault"]
fn old_entries_of_the_raft_log_go_before_the_reserve_does() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start_with(1, &["--snapshot-entries", "1500"]);
    let _disks = cluster.move_to_disks(&["n1"]);
    let used = new_key(&cluster);
    add_large_entries(&cluster, &used, &["n1"], SEGMENT_ENTRIES + 100);
    let snapshots = || Metrics::of(&cluster, "n1").value("conclave_replica_snapshots_built_total");
    let before = snapshots();
    wait_for("a snapshot", 5 * LONG, || {
        encrypt_often(&cluster, &used, &["n1"], 100, 1);
        (snapshots() > before).then_some(())
    });
    let first_segment = cluster.domain_dir("n1").join("raft/00000001.seg");
    assert!(first_segment.exists(), "the log keeps nothing for lagging followers");

    leave_mib(&cluster, "n1", 100);
    wait_for("the purge", LONG, || (!first_segment.exists()).then_some(()));
    assert!(!cluster.log_of("n1").contains("released its reserve"));
}

#[test]
fn a_full_disk_stops_uses_and_rations_denials_but_a_key_can_be_disabled() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    let mut disks = cluster.move_to_disks(&["n1"]);
    let [used, leaked] = [(); 2].map(|()| new_key(&cluster));
    cluster.terminate("n1");
    disks[0].fill().unwrap();
    cluster.restart("n1");
    cluster.unseal_all(&["n1"]);
    wait_for_finding(&cluster, "n1", "disk-reserve-released");
    let refusal = flood(&cluster, &used);
    assert!(refusal.contains("the disk of n1 is full"), "{refusal}");
    assert!(audited(&cluster, "Encrypt").is_empty());

    // The administrator's own failures use up the ration, which a success does not need.
    let failures = block_on(async {
        let client = client_as(&cluster, "key-administrator", 0, REFUSAL_TIMEOUT);
        let disable = |key: &str| client.disable_key(DisableKeyRequest { key_id: key.to_owned() });
        let unknown = "00000000-0000-4000-8000-000000000000";
        let mut failures = 0;
        while !disable(unknown).await.unwrap_err().to_string().contains("rationed") {
            failures += 1;
            assert!(failures < 200, "failures are not rationed");
        }
        disable(&leaked).await.unwrap();
        failures
    });
    assert!(failures >= 100, "{failures}");
    assert_eq!(audited(&cluster, "DisableKey"), [(leaked, 1)].into());

    disks[0].heal().unwrap();
    wait_for_reserve(&cluster, "n1");
    encrypt_often(&cluster, &used, &["n1"], 1, 1);
}

#[test]
#[ignore = "long: a further fault"]
fn one_full_disk_restricts_the_service_only_while_the_quorum_needs_it() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let _disks = cluster.move_to_disks(&["n3"]);
    let used = new_key(&cluster);
    wait_for_spare_voters(&cluster, 1);
    leave_mib(&cluster, "n3", 8);
    wait_for_finding(&cluster, "n3", "disk-reserve-released");
    wait_for_spare_voters(&cluster, 0);
    add_large_entries(&cluster, &used, &ALL, SEGMENT_ENTRIES + 100);

    let first_segment = cluster.domain_dir("n3").join("raft/00000001.seg");
    leave_mib(&cluster, "n3", 24);
    wait_for("the early purge", LONG, || (!first_segment.exists()).then_some(()));

    cluster.kill("n1");
    for id in ["n2", "n3"] {
        wait_for_finding(&cluster, id, "service-restricted");
    }
    cluster.restart("n1");
    cluster.unseal_all(&["n1"]);
    encrypt_often(&cluster, &used, &ALL, 3, 3);
}

#[test]
#[ignore = "long: a further fault"]
fn nodes_without_a_reserve_name_their_full_disks_and_stop_and_start() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let mut disks = cluster.move_to_disks(&ALL);
    let used = new_key(&cluster);
    for id in ALL {
        leave_mib(&cluster, id, 32);
        fs::remove_file(cluster.domain_dir(id).join("reserve")).unwrap();
        wait_for_finding(&cluster, id, "disk-reserve-missing");
        // A start would otherwise free the space of the cache.
        edit_config(&cluster, id, |it| it.replace("cache_dir = \"disk/", "cache_dir = \""));
    }
    disks.iter_mut().try_for_each(Disk::fill).unwrap();
    encrypt_often(&cluster, &used, &ALL, 3, 3);
    wait_for("the logs to wait", 5 * LONG, || {
        let transfers = ALL.map(|id| cluster.log_of(id).matches("leadership transferred").count());
        assert!(transfers.iter().all(|count| *count < 5), "the leadership circles: {transfers:?}");
        flood(&cluster, &used);
        let details =
            ALL.iter().filter_map(|id| Some(cluster.own_status(id)?["detail"].to_string()));
        (details.filter(|it| it.contains("waits for free space")).count() >= 2).then_some(())
    });
    let found = problems(&doctor(cluster.cli(), &["--timeout", "5"]).1);
    assert!(ALL.iter().all(|id| found.contains(&format!("disk-full {id}"))), "{found:?}");

    // Without the first node, the others have votes to write.
    cluster.terminate("n1");
    let advice = wait_for("the loss of the quorum", LONG, || {
        let output = cluster.cli().arg("status").output().unwrap();
        (output.status.code() == Some(6)).then(|| String::from_utf8(output.stderr).unwrap())
    });
    assert!(advice.contains("full disks") && !advice.contains("peer connections"), "{advice}");
    ["n2", "n3"].iter().for_each(|id| cluster.terminate(id));

    ALL.iter().for_each(|id| cluster.restart(id));
    disks.iter_mut().try_for_each(Disk::fill).unwrap();
    for id in ALL {
        cluster.enter_shares(id, &[1, 2, 3]);
    }
    for id in ALL {
        wait_for("the node to take part in Raft", LONG, || {
            let status = cluster.own_status(id)?;
            let is_checking = status["detail"].as_str()?.contains("majority of voters");
            (is_checking || status["state"] == "open").then_some(())
        });
    }
    disks.iter_mut().try_for_each(Disk::heal).unwrap();
    ALL.iter().for_each(|id| cluster.wait_state(id, "open"));
    encrypt_often(&cluster, &used, &ALL, 3, 3);
    cluster.assert_consistent();
}

#[test]
#[ignore = "long: a further fault"]
fn doctor_foresees_the_full_disk_and_no_key_is_destroyed_on_it() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(1);
    let _disks = cluster.move_to_disks(&["n1"]);
    let clocks = restart_with_fake_clocks(&mut cluster);
    let [used, saved, doomed] = [(); 3].map(|()| new_key(&cluster));
    for id in [&saved, &doomed] {
        key(&cluster, &["schedule-deletion", id, "--days", "7"]).unwrap();
    }
    key(&cluster, &["rotation", "enable", &used, "--days", "90"]).unwrap();
    add_large_entries(&cluster, &used, &["n1"], SEGMENT_ENTRIES / 4);
    let restart_on_day = |cluster: &mut Cluster, day: i64| {
        cluster.terminate("n1");
        clocks[0].shift(day * 86_400).unwrap();
        cluster.launch("n1", &clocks[0].env());
        cluster.unseal_all(&["n1"]);
    };
    let days_left = |cluster: &Cluster| doctor(cluster.cli(), &[]).1["disk_days_left"].as_u64();
    assert_eq!(days_left(&cluster), None);

    // The log has grown by a little over 4 MiB in two days, and 20 MiB are usable.
    restart_on_day(&mut cluster, 2);
    assert!(wait_for("the forecast", LONG, || days_left(&cluster)) > 300);
    leave_mib(&cluster, "n1", 16 + 20);
    wait_for_finding(&cluster, "n1", "disk-filling");
    assert_eq!(days_left(&cluster), Some(9));

    // The scheduler reaches the rotation only after it has passed over both deletions.
    // A restart can free a blank segment, so the node must notice the full disk first.
    leave_mib(&cluster, "n1", 8);
    wait_for("the full disk", LONG, || cluster.log_of("n1").find("has released its reserve"));
    restart_on_day(&mut cluster, 91);
    wait_for("the rotation", LONG, || cluster.log_of("n1").find("RotateKey"));
    assert_eq!(state_of(&cluster, &doomed), "PendingDeletion");
    key(&cluster, &["cancel-deletion", &saved]).unwrap();
    fs::remove_file(cluster.dir.path().join("n1/disk/filler")).unwrap();
    wait_for("the destruction", LONG, || audited(&cluster, "DestroyKey").remove(&doomed));
    assert_eq!(state_of(&cluster, &saved), "Disabled");
}

/// The guide's blocks of commands and settings.
fn steps_of_the_guide() -> [String; 7] {
    let guide = fs::read_to_string(document("guides/full-disks.md")).unwrap();
    let block = Regex::new("```(?:sh|toml)\n([^`]*)```").unwrap();
    Vec::from_iter(block.captures_iter(&guide).map(|it| it[1].to_owned())).try_into().unwrap()
}

fn archive_once_verified(cluster: &Cluster, archive: &str) {
    wait_for("the archiving", 5 * LONG, || {
        let output = shell(cluster, "operator", archive).output().unwrap();
        let is_early = String::from_utf8_lossy(&output.stderr).contains("yet to verify");
        assert!(output.status.success() || is_early, "{output:?}");
        output.status.success().then_some(())
    });
}

fn shell(cluster: &Cluster, role: &str, script: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.arg("-ec").arg(format!("conclave() {{ \"$0\" \"$@\"; }}\n{script}")).arg(binary());
    shell.envs(cluster.cli_as(role).get_envs().filter_map(|(name, value)| Some((name, value?))));
    shell.current_dir(cluster.dir.path());
    shell
}

/// Grows the filler of the node's disk until at most `mib` are free. Unlike [`Disk::fill`], it
/// does not take a reserve that is released meanwhile.
pub fn leave_mib(cluster: &Cluster, id: &str, mib: u64) {
    let mount = cluster.dir.path().join(id).join("disk");
    let disk = rustix::fs::statvfs(&mount).unwrap();
    let filler = mount.join("filler");
    let surplus = (disk.f_bavail * disk.f_frsize).saturating_sub(mib << 20);
    let bytes = filler.metadata().map_or(0, |file| file.len()) + surplus;
    tool("fallocate", &["-l", &bytes.to_string(), filler.to_str().unwrap()]);
}

/// Sends up to 8 MB of Encrypt requests. Returns the first error, or an empty text.
pub fn flood(cluster: &Cluster, key: &str) -> String {
    let request = &EncryptRequest {
        key_id: key.to_owned(),
        plaintext: vec![1],
        encryption_context: [("filler".to_owned(), "x".repeat(8_000))].into(),
        ..EncryptRequest::default()
    };
    let sent = block_on(try_join_all((0..8).map(|worker| async move {
        let client = client(cluster, worker, REFUSAL_TIMEOUT);
        for _ in 0..125 {
            client.encrypt(request.clone()).await.map_err(|error| error.to_string())?;
        }
        Ok::<(), String>(())
    })));
    sent.err().unwrap_or_default()
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

pub fn wait_for_finding(cluster: &Cluster, id: &str, kind: &str) {
    wait_for(&format!("{kind} on {id}"), LONG, || {
        let is_wanted = |finding: &Value| finding["kind"] == kind;
        cluster.own_status(id)?["findings"].as_array()?.iter().any(is_wanted).then_some(())
    });
}

fn wait_for_spare_voters(cluster: &Cluster, count: u32) {
    wait_for(&format!("{count} spare voters"), LONG, || {
        (cluster.status()?["spare_voters"] == count).then_some(())
    });
}

pub fn wait_for_reserve(cluster: &Cluster, id: &str) {
    wait_for("the reserve", LONG, || {
        (Metrics::of(cluster, id).value("conclave_disk_reserve_bytes") >= 64 << 20).then_some(())
    });
}

fn new_key(cluster: &Cluster) -> String {
    key(cluster, &["create"]).unwrap()["key_id"].as_str().unwrap().to_owned()
}

fn state_of(cluster: &Cluster, id: &str) -> Value {
    json(cluster.cli().args(["--output", "json", "key", "describe", id])).unwrap()["state"].take()
}

fn edit_config(cluster: &Cluster, id: &str, edit: impl FnOnce(String) -> String) {
    let path = &cluster.node(id).config;
    fs::write(path, edit(fs::read_to_string(path).unwrap())).unwrap();
}

fn restart(cluster: &mut Cluster, id: &str) {
    cluster.terminate(id);
    cluster.restart(id);
    cluster.unseal_all(&[id]);
}
