//! The erasure holds through crashes, and through a member that writes the key again.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use conclave_input::time::DAY_MS;

use super::scene::{SWEPT, Scene};
use super::search::{KeySearch, LocationKind};
use crate::harness::faults::proxy::Proxy;
use crate::harness::faults::{self, SeededRng};
use crate::harness::{Cluster, LONG, address, json, run, wait_for};

/// A sweep creates or deletes files at more moments than this.
const SWEEP_STEPS: u64 = 6;
/// Short enough to see most of those moments apart.
const WATCH_PAUSE: Duration = Duration::from_millis(2);

#[test]
#[ignore = "long: a further fault"]
fn a_key_is_erased_once_though_leaders_die_and_each_member_crashes_in_each_sweep() {
    if !faults::ready() {
        return;
    }
    let mut rng = SeededRng::new();
    let mut cluster = Cluster::start(3);
    let mut scene = Scene::new(&mut cluster, None);
    let survivor = scene.create_key("");
    let key = scene.schedule_deletion(&scene.create_key(""));
    let search = KeySearch::new(&scene, &key.id);
    scene.approach(&key);
    search.assert_in_files(&scene, &[LocationKind::RaftSegment, LocationKind::CacheDatabase]);
    scene.destroy(&key);

    let members = scene.members.clone();
    let mut interrupted = 0;
    for round in 1..=2 {
        let earlier: Vec<usize> = members.iter().map(|id| count_sweeps(&scene, id)).collect();
        if round == 1 {
            crash_leader(&mut scene);
            scene.skip_to_first_round();
        } else {
            scene.pass(DAY_MS);
        }
        for (id, earlier) in members.iter().zip(earlier) {
            let step = 1 + rng.below(SWEEP_STEPS);
            wait_for_sweep_step(&scene, id, step, earlier);
            scene.cluster.kill(id);
            let is_interrupted = count_sweeps(&scene, id) == earlier;
            eprintln!("round {round}: {id} killed at step {step}, interrupted: {is_interrupted}");
            interrupted += usize::from(is_interrupted);
            scene.start_member(id);
        }
        scene.wait_for_round(&key);
    }
    assert!(interrupted > 0, "every crash came after its sweep");
    crash_leader(&mut scene);

    scene.assert_erased(&key, &[]);
    search.assert_nowhere(&scene);
    scene.use_key(&survivor);
    scene.cluster.assert_consistent();
}

/// The stale member gets no entries, but its own calls still reach the leader. Its transaction has
/// no effect, and yet brings the key's record into a log that was swept already.
#[test]
#[ignore = "long: a further fault"]
fn a_stale_cancellation_puts_the_key_into_the_logs_again_and_the_second_round_removes_it() {
    if !faults::ready() {
        return;
    }
    let mut cluster = Cluster::start(3);
    let mut scene = Scene::new(&mut cluster, None);
    // A leader would wait for the stale member before its report, so a follower sweeps first.
    let [first, leader, stale] = <[String; 3]>::try_from(scene.members.clone()).unwrap();
    let inbound = move_behind_proxy(&mut scene, &stale);
    let key = scene.schedule_deletion(&scene.create_key(""));
    let search = KeySearch::new(&scene, &key.id);
    scene.approach(&key);
    scene.cluster.accept_clock_as(&leader, true);
    run(scene.cluster.cli_at(&stale).args(["--timeout", "60", "key", "describe", &key.id]));

    inbound.set_cut(true);
    scene.cluster.set_endpoints(&[&first, &leader]);
    scene.destroy(&key);
    scene.skip_to_first_round();
    scene.wait_for_reports(&key, &[&first]);
    let search_first = |scene: &Scene<'_>| {
        Vec::from_iter(search.search_files(scene).into_iter().filter(|it| it.node == first))
    };
    let is_in_log = |scene: &Scene<'_>| {
        search_first(scene).iter().any(|it| it.kind == LocationKind::RaftSegment)
    };
    assert!(!is_in_log(&scene), "{:#?}", search_first(&scene));
    wait_for("the stale transaction in the swept log", LONG, || {
        let mut cancel = scene.cluster.cli_at(&stale);
        cancel.args(["--timeout", "3", "--output", "json", "key", "cancel-deletion", &key.id]);
        eprintln!("the stale member answers: {}", json(&mut cancel).unwrap_err());
        is_in_log(&scene).then_some(())
    });

    inbound.set_cut(false);
    scene.wait_for_round(&key);
    assert!(is_in_log(&scene), "{:#?}", search_first(&scene));
    scene.assert_erasure_waits(&key);

    scene.pass(DAY_MS);
    scene.assert_erased(&key, &[]);
    search.assert_nowhere(&scene);
}

fn crash_leader(scene: &mut Scene<'_>) {
    let leader = scene.cluster.leader();
    scene.crash(&leader);
}

fn count_sweeps(scene: &Scene<'_>, id: &str) -> usize {
    scene.cluster.log_of(id).matches(SWEPT).count()
}

/// Returns once the files that a sweep replaces have changed `step` times, or once the node has
/// ended more than `earlier` sweeps.
fn wait_for_sweep_step(scene: &Scene<'_>, id: &str, step: u64, earlier: usize) {
    let list = || -> BTreeSet<PathBuf> {
        let is_swept = |file: &PathBuf| {
            ["/raft/", "/snapshot/", "/cache/"].iter().any(|it| file.to_string_lossy().contains(it))
        };
        scene.list_files_of(id).into_iter().filter(is_swept).collect()
    };
    let began = Instant::now();
    let mut files = list();
    let mut changes = 0;
    while changes < step && count_sweeps(scene, id) == earlier {
        assert!(began.elapsed() < LONG, "{id} has not swept, and has {files:#?}");
        std::thread::sleep(WATCH_PAUSE);
        let current = list();
        changes += u64::from(current != files);
        files = current;
    }
}

/// Puts a proxy on a member's peer address. The member also gets a long election timeout, so that
/// it keeps following a leader whose entries do not arrive.
fn move_behind_proxy(scene: &mut Scene<'_>, id: &str) -> Proxy {
    scene.stop_member(id);
    let node = scene.cluster.node(id).clone();
    let hidden = address();
    let config = fs::read_to_string(&node.config).unwrap();
    let listener = format!("listen = \"{}\"", node.peer);
    assert!(config.contains(&listener), "{config}");
    let moved = format!("listen = \"{hidden}\"\nadvertise = \"{}\"", node.peer);
    let raft = "\n[raft]\nelection_ms_min = 45000\nelection_ms_max = 46000\n";
    fs::write(&node.config, config.replace(&listener, &moved) + raft).unwrap();
    let proxy = Proxy::at(node.peer, &hidden);
    scene.start_member(id);
    proxy
}
