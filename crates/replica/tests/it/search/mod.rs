//! A random search for faults of whole replicas, in real time.
//!
//! Each seed has a [`plan`] of rounds. A round stacks a few faults under a light [`load`], and ends
//! with a *quiet check*: the links heal, the load stops, and every member must commit and apply the
//! whole log. Under load, the next snapshot would free a follower that is stuck. At the end, every
//! audit chain must have each acknowledged transaction exactly once. Each one must also be synced
//! on a majority of the disks at the moment of its acknowledgement.
//!
//! [`Seeds`] has the variables that choose other seeds. A seed repeats its steps but not their
//! timing, so turn each find into a scripted test.

mod load;
mod members;
mod plan;
mod run;
mod trace;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use conclave_seeds::{Levels, Seeds};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

use self::plan::Plan;
use self::run::Run;
use self::trace::{RareState, Trace};

/// Between them, these seeds have every kind of step in their first [`FIXED_ROUNDS`].
const FIXED_SEEDS: [u64; 3] = [1, 4, 26];
const FIXED_ROUNDS: usize = 3;
const ROUNDS: usize = 8;
/// Each node has 100 MB of files.
const SEEDS_AT_ONCE_MAX: usize = 20;
/// The time over which the use of the processors is measured.
const LOAD_WINDOW: Duration = Duration::from_secs(2);

#[test]
fn replicas_recover_from_random_faults_and_apply_each_txn_once() {
    // Many clusters need more than the usual 1,024 descriptors.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();

    let seeds = Seeds::from_env(FIXED_SEEDS);
    let rounds = if seeds.is_fixed() { FIXED_ROUNDS } else { ROUNDS };
    let levels = Levels::all();
    let mut search = Search::default();
    for seed in seeds.iter() {
        search.start(seed, Plan::new(seed, rounds, levels.draw(seed)));
        while search.failed.is_empty() && !search.has_room() {
            search.collect(seeds.is_single());
        }
        if !search.failed.is_empty() {
            break;
        }
    }
    while !search.running.is_empty() {
        std::thread::sleep(Duration::from_millis(100));
        search.collect(seeds.is_single());
    }
    let Search { counts, failed, .. } = search;
    println!("{counts:?}");
    assert!(failed.is_empty(), "the seeds {failed:?} have failed");
    // The rare states depend on timing, so even the fixed seeds may miss one.
    if seeds.expects_coverage() && !seeds.is_fixed() {
        let missing = Vec::from_iter(RareState::ALL.iter().filter(|it| !counts.contains_key(it)));
        assert!(missing.is_empty(), "no seed has reached {missing:?}");
    }
}

#[derive(Default)]
struct Search {
    running: Vec<(u64, Arc<Trace>, JoinHandle<()>)>,
    /// The number of seeds that have reached each state.
    counts: BTreeMap<RareState, u64>,
    failed: Vec<u64>,
}

impl Search {
    /// Gives the seed a runtime of its own, so that the tasks of a failed seed end with it.
    fn start(&mut self, seed: u64, plan: Plan) {
        let trace = Arc::new(Trace::new());
        let own_trace = trace.clone();
        let thread = std::thread::Builder::new().name(format!("seed {seed}")).spawn(move || {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.worker_threads(1).thread_name(format!("seed {seed}")).enable_all();
            builder.build().unwrap().block_on(Run::execute(plan, own_trace));
        });
        self.running.push((seed, trace, thread.unwrap()));
    }

    /// Watches the running seeds for a while. They mostly wait, so another fits as long as they
    /// leave half of the processors idle.
    fn has_room(&self) -> bool {
        let used = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap();
        let (began, used_before) = (Instant::now(), used());
        std::thread::sleep(LOAD_WINDOW);
        let busy = (used() - used_before).div_duration_f64(began.elapsed());
        let processors = std::thread::available_parallelism().unwrap().get() as f64;
        self.running.is_empty()
            || (busy < processors / 2.0 && self.running.len() < SEEDS_AT_ONCE_MAX)
    }

    /// Takes the results of the seeds that have ended.
    #[expect(clippy::print_stdout, reason = "the output of a test")]
    fn collect(&mut self, prints_all: bool) {
        for (seed, trace, thread) in self.running.extract_if(.., |(.., it)| it.is_finished()) {
            let has_failed = thread.join().is_err();
            if has_failed || prints_all {
                println!("CONCLAVE_SEED={seed} repeats these steps:\n{}", trace.lines());
            }
            self.failed.extend(has_failed.then_some(seed));
            for state in trace.states() {
                *self.counts.entry(state).or_default() += 1;
            }
        }
    }
}
