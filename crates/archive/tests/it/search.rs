//! Runs seeded histories, and a crash at each step of a trim. [`Seeds`] has the variables for other seeds.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use conclave_audit::archive::HOUR_MS;
use conclave_planted_bugs::{Bug, with_bug};
use conclave_seeds::Seeds;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::node::{Node, ROUNDS, Round};
use crate::rules::{check_ending, settle};
use crate::store::{ALTERATIONS, Alteration};
use crate::world::{ARCHIVE, DAY_MS, RULE_DAYS, Shared, World};

const SEEDS: u64 = 300;
const STEPS: usize = 120;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    TouchEntries(Alteration),
    TouchSummary(Alteration),
    /// With or without the identity.
    Empty(bool),
    Throttle,
    Unmount,
    Expire,
    /// An older version leads, and drops the identity.
    OlderLeader,
    /// The operators forget the archive, archive by hand, and turn it on again.
    ByHand,
}

fn all_faults() -> Vec<Fault> {
    let touches =
        ALTERATIONS.into_iter().flat_map(|it| [Fault::TouchEntries(it), Fault::TouchSummary(it)]);
    let others =
        [Fault::Throttle, Fault::Unmount, Fault::Expire, Fault::OlderLeader, Fault::ByHand];
    touches.chain([false, true].map(Fault::Empty)).chain(others).collect()
}

impl World {
    fn inject(&mut self, fault: Fault) {
        self.note(format!("{fault:?}").split('(').next().unwrap(), "");
        match fault {
            Fault::TouchEntries(touch) => self.touch_any("entries", touch),
            Fault::TouchSummary(touch) => self.touch_any("summaries", touch),
            Fault::Empty(keeps_identity) => {
                for path in self
                    .paths("")
                    .iter()
                    .filter(|it| !(keeps_identity && it.starts_with("identity")))
                {
                    self.touch(path, Alteration::Remove);
                }
            }
            Fault::Throttle => self.failure_odds = [0, 1, 4, 12][self.pick(4)],
            Fault::Unmount if self.cursor().takes_any_location() => {}
            Fault::Unmount => {
                let node = self.pick(self.voters);
                self.mounts[node] = if self.mounts[node] == ARCHIVE { node + 1 } else { ARCHIVE };
            }
            Fault::Expire => {
                self.now_ms += u64::from(RULE_DAYS) * DAY_MS / (1 + self.pick(2) as u64);
                let has_versions = self.pick(2) == 0;
                self.apply_rule(has_versions);
            }
            Fault::OlderLeader => self.record.archive.iter_mut().for_each(|it| it.identity.clear()),
            Fault::ByHand => {
                self.record.archive.iter_mut().for_each(|it| it.is_forgotten = true);
                self.add_entries(5);
                let first = self.newest_segment();
                self.truth.by_hand.push(self.start.head.size..first);
                self.start = self.start_at(first);
                self.mounts.fill(ARCHIVE);
            }
        }
    }

    fn touch_any(&mut self, folder: &str, touch: Alteration) {
        let paths = self.paths(folder);
        if !paths.is_empty() {
            let path = &paths[self.pick(paths.len())];
            self.touch(path, touch);
        }
    }
}

/// Runs `history` and the ending. Returns the kinds of events, or the failure with its trace.
fn check(world: World, history: impl FnOnce(&Shared)) -> Result<BTreeSet<String>, String> {
    let shared = Arc::new(Mutex::new(world));
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        history(&shared);
        check_ending(&shared);
    }));
    let truth = shared.lock().truth.clone();
    outcome.map(|()| truth.reached).map_err(|panic| {
        let message = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or(panic.downcast_ref::<&str>().copied());
        format!("{}\n{}", truth.trace.join("\n"), message.unwrap_or_default())
    })
}

/// Each seed has only a few kinds of faults, so that one kind does not excuse the effects of another.
fn run_history(seed: u64) -> Result<BTreeSet<String>, String> {
    let stated_days = (seed / 2).is_multiple_of(2).then_some(RULE_DAYS);
    let mut world = World::new(seed, [1, 3][seed as usize % 2], stated_days);
    let all = all_faults();
    let mut faults = Vec::from_iter((0..2).map(|_| all[world.pick(all.len())]));
    faults.push([Fault::Throttle, Fault::Unmount, Fault::Expire][world.pick(3)]);
    world.add_entries(3);
    check(world, |shared| {
        let mut tasks = Vec::<BoxFuture<'static, _>>::new();
        let mut leader = 0;
        for _ in 0..STEPS {
            let mut world = shared.lock();
            world.step += 1;
            let (choice, any) = (world.pick(20), world.pick(1 << 16));
            match choice {
                0 | 1 => world.add_entries(1 + any % 3),
                2 => world.now_ms += HOUR_MS,
                3 | 4 => {
                    let fault = faults[any % faults.len()];
                    world.inject(fault);
                    // A change of the configuration takes a restart.
                    tasks.retain(|_| fault != Fault::ByHand);
                }
                // The loops of a deposed leader may go on.
                5 => leader = any % world.voters,
                6 => tasks.truncate(any % 2),
                _ => {
                    drop(world);
                    if tasks.len() <= any % 3 {
                        tasks.push(Node::new(shared, leader).run(ROUNDS[any / 3 % 5 % 3]).boxed());
                    }
                    let at = any / 15 % tasks.len();
                    if (0..1 + any / 45 % 24).any(|_| tasks[at].as_mut().now_or_never().is_some()) {
                        drop(tasks.swap_remove(at));
                    }
                }
            }
        }
    })
}

#[test]
fn no_archive_loses_an_entry_without_naming_it() {
    let seeds = Seeds::from_env(0..SEEDS);
    let mut reached = BTreeSet::new();
    for seed in seeds.iter() {
        reached
            .extend(run_history(seed).unwrap_or_else(|failure| panic!("seed {seed}:\n{failure}")));
    }
    let repairs = [
        "repaired",
        "rewound",
        "renewed",
        "trimmed expired",
        "adopted",
        "adopted by hand",
        "restored by hand",
    ];
    let causes =
        ["Missing", "Expired", "ExpiredOrMissing", "Cold", "Linked", "Unpacked", "Unlinked"];
    for kind in repairs.map(str::to_owned).into_iter().chain(causes.map(|it| format!("named {it}")))
    {
        assert!(reached.contains(&kind) || !seeds.expects_coverage(), "no seed reaches {kind}");
    }
}

#[test]
fn a_trim_may_crash_at_each_step_after_each_fault() {
    for (voters, stated_days) in [(1, None), (3, Some(RULE_DAYS))] {
        let base = Arc::new(Mutex::new(World::new(1, voters, stated_days)));
        base.lock().add_entries(6);
        settle(&base, false);
        for fault in all_faults() {
            let mut world = base.lock().clone();
            world.inject(fault);
            world.step += 1;
            let mut has_ended = false;
            for steps in 0.. {
                let crash = |shared: &Shared| {
                    let mut trim = Node::new(shared, 0).run(Round::Trim).boxed();
                    has_ended = (0..steps).any(|_| trim.as_mut().now_or_never().is_some());
                };
                check(world.clone(), crash)
                    .unwrap_or_else(|failure| panic!("step {steps}:\n{failure}"));
                if has_ended {
                    break;
                }
            }
        }
    }
}

#[test]
fn the_search_finds_each_planted_bug() {
    for (bug, words) in [
        (Bug::UnreadFileTrimmed, "is trimmed unread"),
        (Bug::OutageTakenForLoss, "nobody has harmed the archive"),
        (Bug::EmptyLocationFilled, "nobody has harmed the archive"),
        (Bug::YoungFileExpires, "is trimmed unread"),
        (Bug::ExpiredFileRenewed, "is back after its expiry"),
    ] {
        let finds = |seed| run_history(seed).is_err_and(|failure| failure.contains(words));
        assert!(with_bug(bug, || (0..SEEDS).any(finds)), "{bug:?}");
    }
}
