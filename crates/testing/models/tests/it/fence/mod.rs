//! The fence, `standby resume` and `standby promote`. docs/design/recovery.md has the invariants,
//! the assumptions and the bounds.
//!
//! The rules know no sites, and any message may be lost. So three nodes cover 2+1, four cover 2+2,
//! and five cover 3+2, each with every cut, and with promotions at any two nodes.

mod ending;
mod rules;
mod statement;
mod steps;
mod world;

use conclave_models::{Report, has_full_bounds, search};
use conclave_planted_bugs::{Bug, with_bug};

use self::ending::CIRCLE;
use self::statement::{REPLAYED, StatementModel};
use self::steps::{FenceModel, TWO_GROUPS, UNWARNED};
use self::world::{Bounds, LogChange, Mistake};

const CHANGES: [LogChange; 5] =
    [LogChange::Write, LogChange::Add, LogChange::Remove, LogChange::BeginGoal, LogChange::EndGoal];

fn group(nodes: usize, change: LogChange) -> Bounds {
    Bounds { nodes, change, has_slow_survey: false, mistake: None }
}

fn with_slow_survey(nodes: usize, change: LogChange) -> Bounds {
    Bounds { has_slow_survey: true, ..group(nodes, change) }
}

fn search_group(bounds: Bounds) -> Report {
    search(&FenceModel::new(bounds))
}

fn assert_holds(bounds: Bounds) {
    search_group(bounds).assert_holds(bounds);
}

#[test]
fn one_or_two_voters_recover_from_every_state() {
    assert_holds(group(1, LogChange::Write));
    assert_holds(with_slow_survey(2, LogChange::Write));
}

#[test]
fn three_nodes_keep_the_invariants() {
    for change in CHANGES {
        assert_holds(with_slow_survey(3, change));
    }
}

#[test]
fn four_nodes_keep_the_invariants() {
    if has_full_bounds() {
        CHANGES.into_iter().for_each(|change| assert_holds(with_slow_survey(4, change)));
    } else {
        assert_holds(with_slow_survey(4, LogChange::Write));
    }
}

#[test]
fn five_and_six_voters_keep_the_invariants() {
    if has_full_bounds() {
        for change in [LogChange::Write, LogChange::BeginGoal, LogChange::EndGoal] {
            assert_holds(with_slow_survey(5, change));
        }
        assert_holds(group(5, LogChange::Remove));
        assert_holds(with_slow_survey(6, LogChange::Nothing));
    } else {
        assert_holds(with_slow_survey(5, LogChange::Nothing));
        assert_holds(group(5, LogChange::BeginGoal));
        assert_holds(group(6, LogChange::Nothing));
    }
}

#[test]
fn a_statement_lifts_only_the_fence_for_which_it_was_signed() {
    let steps = if has_full_bounds() { 8 } else { 6 };
    search(&StatementModel(steps)).assert_holds(format_args!("{steps} steps of one node"));
}

#[test]
fn each_known_gap_lets_two_groups_serve() {
    for (nodes, change, mistake) in [
        (3, LogChange::Nothing, Mistake::FalseResume),
        (3, LogChange::Nothing, Mistake::FalseSwitchedOff),
        (3, LogChange::Remove, Mistake::FormerStandby),
        (3, LogChange::EndGoal, Mistake::FormerStandby),
    ] {
        let bounds = Bounds { mistake: Some(mistake), ..group(nodes, change) };
        search_group(bounds).assert_finds(TWO_GROUPS);
    }
}

#[test]
fn only_a_recovery_helps_if_the_newest_log_has_its_own_removal() {
    let bounds = Bounds { mistake: Some(Mistake::AnotherStandby), ..group(4, LogChange::Remove) };
    search_group(bounds).assert_finds(CIRCLE);
}

#[test]
fn a_planted_promise_despite_a_silent_site_is_found() {
    let search = || search_group(group(4, LogChange::Nothing));
    with_bug(Bug::SilentSiteCalledLossless, search).assert_finds(UNWARNED);
}

#[test]
fn a_planted_statement_that_survives_the_survey_is_found() {
    with_bug(Bug::ResumeSurvivesSurvey, || {
        search_group(group(3, LogChange::Nothing)).assert_finds(TWO_GROUPS);
        search(&StatementModel(2)).assert_finds(REPLAYED);
    });
}
