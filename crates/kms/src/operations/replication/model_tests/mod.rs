//! Random histories of one key in three domains, with cuts, delayed and repeated messages,
//! restores, removed links and promotions. The histories run the real operations on real stores.
//!
//! `CONCLAVE_HISTORIES=100000` runs the long form, and `CONCLAVE_SEED=N` prints one history.

mod domain;
mod invariants;
mod world;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use self::domain::Domain;
use self::world::{Counts, World};
use crate::model::replication::Bug;

const RARE_SEEDS: &[u64] = &[
    3130,  // A late message lists a destroyed replica again.
    3953,  // A late message hides the loss of the primary.
    27213, // A replica uses a new version before the primary does.
    66444, // After two restores, each copy takes the other for the primary.
];

fn number_from(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap())
}

#[test]
fn histories_keep_the_invariants_and_heal() {
    let seeds: BTreeSet<_> = match number_from("CONCLAVE_SEED") {
        Some(seed) => [seed].into(),
        None => (0..number_from("CONCLAVE_HISTORIES").unwrap_or(60))
            .chain(RARE_SEEDS.iter().copied())
            .collect(),
    };
    let threads = std::thread::available_parallelism().unwrap().get();
    let run_share = |thread| {
        let (domains, mut counts, mut failed) = (Domain::linked_three(), Counts::new(), Vec::new());
        for &seed in seeds.iter().skip(thread).step_by(threads) {
            let mut world = World::new(&domains, seed);
            let ended = catch_unwind(AssertUnwindSafe(|| world.run()));
            if seeds.len() == 1 {
                println!("{}", world.log.join("\n"));
            }
            if ended.is_err() {
                println!("CONCLAVE_SEED={seed} prints this history");
                failed.push(seed);
            }
            world.counts.into_iter().for_each(|(what, n)| *counts.entry(what).or_default() += n);
        }
        (counts, failed)
    };
    let (mut counts, mut failed) = (Counts::new(), BTreeSet::new());
    std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|n| scope.spawn(move || run_share(n))).collect();
        for (its_counts, its_failed) in running.into_iter().map(|thread| thread.join().unwrap()) {
            its_counts.into_iter().for_each(|(what, n)| *counts.entry(what).or_default() += n);
            failed.extend(its_failed);
        }
    });
    println!("{counts:#?}");
    assert!(failed.is_empty(), "the histories with the seeds {failed:?} have failed");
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
    for event in events.iter().filter(|_| seeds.len() > 1) {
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
