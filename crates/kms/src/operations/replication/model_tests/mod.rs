//! Random histories of one key in three domains, with cuts, delayed and repeated messages,
//! restores, removed links and promotions. The histories run the real operations on real stores.
//!
//! `CONCLAVE_HISTORIES=100000` runs the long form, and `CONCLAVE_SEED=N` prints one history.

mod domain;
mod invariants;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use self::domain::Domain;
use self::world::{Counts, World};
use crate::model::replication::Bug;

fn number_from(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap())
}

#[test]
fn histories_keep_the_invariants_and_heal() {
    let seeds = match number_from("CONCLAVE_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number_from("CONCLAVE_HISTORIES").unwrap_or(60),
    };
    let threads = std::thread::available_parallelism().unwrap().get();
    let run_share = |thread| {
        let (domains, mut counts) = (Domain::linked_three(), Counts::new());
        for seed in seeds.clone().skip(thread).step_by(threads) {
            let mut world = World::new(&domains, seed);
            let ended = catch_unwind(AssertUnwindSafe(|| world.run()));
            if ended.is_err() || seeds.end - seeds.start == 1 {
                println!("{}", world.log.join("\n"));
            }
            assert!(ended.is_ok(), "the history with the seed {seed} has failed");
            world.counts.into_iter().for_each(|(what, n)| *counts.entry(what).or_default() += n);
        }
        counts
    };
    let mut counts = Counts::new();
    std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|n| scope.spawn(move || run_share(n))).collect();
        for (what, n) in running.into_iter().flat_map(|thread| thread.join().unwrap()) {
            *counts.entry(what).or_default() += n;
        }
    });
    println!("{counts:#?}");
    // Histories that never reach these events would prove little.
    let events = [
        "Created",
        "NewVersion",
        "PromotedOver",
        "Dropped",
        "Detached",
        "extra version",
        "RotationAfterMerge",
    ];
    for event in events.iter().filter(|_| seeds.end - seeds.start > 1) {
        assert!(counts.contains_key(*event), "no history had the event {event}");
    }
}

#[test]
fn the_model_finds_a_planted_bug_in_each_invariant() {
    let domains = Domain::linked_three();
    for (bug, expected) in [
        (Bug::LoserVersionsDropped, "invariant 1"),
        (Bug::SuspendedCopySkipped, "invariant 2"),
        (Bug::MaterialForUnlistedCopy, "invariant 3"),
        (Bug::PinIgnored, "invariant 3"),
        (Bug::RetiredVersionUsed, "invariant 5"),
        (Bug::NoRotationAfterMerge, "invariant 5"),
    ] {
        bug.plant();
        let run = |seed| catch_unwind(AssertUnwindSafe(|| World::new(&domains, seed).run())).err();
        let (seed, panic) = (0..500).find_map(|seed| Some((seed, run(seed)?))).expect("not found");
        let message = panic.downcast_ref::<String>().unwrap();
        assert!(message.starts_with(expected), "{bug:?}: {message}");
        println!("{bug:?}: found with the seed {seed}");
    }
}
