//! Random histories of one key in three domains, with cuts, delayed and repeated messages,
//! restores, removed links and promotions. The histories run the real operations on real stores.
//!
//! [`Seeds`] has the variables that choose other seeds.

mod domain;
mod invariants;
mod steps;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use conclave_proto::Feature;
use conclave_seeds::{Levels, Seeds};

use self::domain::Domain;
use self::steps::FIRST_FOCUSED_SEED;
use self::world::{Counts, World};
use crate::model::replication::Bug;

const RARE_SEEDS: &[u64] = &[
    3130,          // A late message lists a destroyed replica again.
    3953,          // A late message hides the loss of the primary.
    27213,         // A replica uses a new version before the primary does.
    66444,         // After two restores, each copy takes the other for the primary.
    3_782_289_796, // The target of a hand-over is restored, and forgets a replica.
];

#[test]
fn histories_keep_the_invariants_and_heal() {
    let usual = (0..40).chain(FIRST_FOCUSED_SEED..FIRST_FOCUSED_SEED + 40);
    let levels = Levels::having(Feature::Links);
    let seeds =
        Seeds::from_env(usual.chain(RARE_SEEDS.iter().copied()).chain(levels.older_seeds()));
    let threads = std::thread::available_parallelism().unwrap().get();
    let run_share = || {
        let (mut by_level, mut counts, mut failed) = (BTreeMap::new(), Counts::new(), Vec::new());
        for seed in seeds.iter() {
            let level = levels.draw(seed);
            let domains = by_level.entry(level).or_insert_with(|| Domain::linked_three(level));
            let mut world = World::new(domains, seed);
            let ended = catch_unwind(AssertUnwindSafe(|| world.run()));
            if seeds.is_single() {
                println!("{}", world.log.join("\n"));
            }
            if ended.is_err() {
                println!("CONCLAVE_SEED={seed} prints this history, at feature level {level}");
                failed.push(seed);
            }
            world.counts.into_iter().for_each(|(what, n)| *counts.entry(what).or_default() += n);
        }
        (counts, failed)
    };
    let (mut counts, mut failed) = (Counts::new(), BTreeSet::new());
    std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(run_share)).collect();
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
    for event in events.iter().filter(|_| seeds.expects_coverage()) {
        assert!(counts.contains_key(*event), "no history had the event {event}");
    }
}

#[test]
fn the_model_finds_a_planted_bug_in_each_invariant() {
    let domains = Domain::linked_three(Feature::LEVEL_MAX);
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
