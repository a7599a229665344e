//! When a round begins, whose turn it is, and which reports erase a key.

use conclave_kms::erasure::{ROUND_GAP_MS, erased_by_ms, kind_name};
use conclave_store::limits::MAX_DECISION_SKEW_MS;

use super::*;

const DESTROYED_MS: u64 = NOW_MS;
const VOTERS: [u64; 3] = [1, 2, 3];

/// The time that many days after the destruction.
fn day(number: u64) -> u64 {
    DESTROYED_MS + number * DAY_MS
}

/// The sweeps after complete and clean rounds at these times.
fn swept_at(times_ms: &[u64]) -> Sweeps {
    let mut sweeps = Sweeps::default();
    for &time_ms in times_ms {
        complete_round(&mut sweeps, &VOTERS, &Survey::CLEAN, time_ms);
    }
    sweeps
}

fn is_erased(sweeps: &Sweeps) -> bool {
    sweeps.is_erased(DESTROYED_MS, &VOTERS, false)
}

/// The kind, the member and the file of each obstacle.
fn obstacles(sweeps: &Sweeps, learners: &[record::Member], now_ms: u64) -> Vec<String> {
    let found = sweeps.find_obstacles(DESTROYED_MS, &VOTERS.map(member), learners, now_ms);
    let lines = found.iter().map(|it| format!("{} {} {}", kind_name(it.kind), it.member, it.name));
    lines.map(|line| line.trim_end().to_owned()).collect()
}

#[test]
fn a_key_needs_two_rounds_that_begin_after_its_destruction() {
    // Both times are those of decisions, so each may be off by the skew.
    let doubtful_ms = DESTROYED_MS + 2 * MAX_DECISION_SKEW_MS;
    assert!(!is_erased(&swept_at(&[])));
    assert!(!is_erased(&swept_at(&[day(1)])));
    assert!(!is_erased(&swept_at(&[DESTROYED_MS - DAY_MS, day(1)])));
    assert!(!is_erased(&swept_at(&[doubtful_ms, day(1)])));
    assert!(is_erased(&swept_at(&[doubtful_ms + 1, day(1)])));
}

#[test]
fn a_repeated_report_is_no_second_round_and_a_late_one_counts_for_nothing() {
    let mut sweeps = swept_at(&[day(1)]);
    assert!(sweeps.report(&VOTERS, 3, 1, &Survey::CLEAN, day(2)));
    assert!(!is_erased(&sweeps));
    sweeps.start_round(&VOTERS, false, day(2));
    let before = sweeps.clone();
    assert!(!sweeps.report(&VOTERS, 3, 1, &Survey::CLEAN, day(2)));
    assert_eq!(sweeps, before);
}

#[test]
fn a_round_is_due_a_day_after_the_last_start_and_not_right_after_the_last_report() {
    let mut sweeps = Sweeps::default();
    assert!(!sweeps.is_round_due(DESTROYED_MS, DESTROYED_MS), "it would not count");
    assert!(sweeps.is_round_due(DESTROYED_MS, DESTROYED_MS + HOUR_MS));
    sweeps.start_round(&[1], false, day(1));
    let due = |sweeps: &Sweeps, at_ms: u64| {
        [at_ms - 1, at_ms].map(|now_ms| sweeps.is_round_due(DESTROYED_MS, now_ms))
    };
    assert_eq!(due(&sweeps, day(2)), [false, true]);
    sweeps.report(&[1], 1, 1, &Survey::CLEAN, day(2));
    assert_eq!(due(&sweeps, day(2) + ROUND_GAP_MS), [false, true]);
}

#[test]
fn the_members_take_turns_and_a_silent_one_holds_up_nobody_for_long() {
    let turns = |sweeps: &Sweeps, now_ms| VOTERS.map(|voter| sweeps.find_turn(voter, now_ms));
    let mut sweeps = Sweeps::default();
    assert_eq!(turns(&sweeps, day(1)), [None; 3]);
    sweeps.start_round(&VOTERS, false, day(1));
    assert_eq!(turns(&sweeps, day(1)), [Some(1), None, None]);
    sweeps.report(&VOTERS, 1, 1, &Survey::CLEAN, day(1));
    assert_eq!(turns(&sweeps, day(1)), [None, Some(1), None]);
    assert_eq!(turns(&sweeps, day(1) + HOUR_MS), [None, Some(1), Some(1)]);
}

#[test]
fn the_removal_of_a_silent_member_completes_no_earlier_round() {
    let remaining = [1, 2];
    let mut sweeps = Sweeps::default();
    for number in 1..=2 {
        sweeps.start_round(&VOTERS, false, day(number));
        for voter in remaining {
            sweeps.report(&VOTERS, voter, number, &Survey::CLEAN, day(number));
        }
    }
    assert_eq!(obstacles(&sweeps, &[], day(2)), ["silent-member node-3"]);
    sweeps.report(&remaining, 2, 2, &Survey::CLEAN, day(2));
    for number in 3..=4 {
        assert!(!sweeps.is_erased(DESTROYED_MS, &remaining, false), "before day {number}");
        complete_round(&mut sweeps, &remaining, &Survey::CLEAN, day(number));
    }
    assert!(sweeps.is_erased(DESTROYED_MS, &remaining, false));
    assert!(sweeps.member(3).is_none());
}

#[test]
fn a_learner_blocks_the_erasure_and_spoils_each_round_that_begins_with_it() {
    assert!(!swept_at(&[day(1), day(2)]).is_erased(DESTROYED_MS, &VOTERS, true));
    let mut sweeps = swept_at(&[day(1)]);
    let number = sweeps.start_round(&VOTERS, true, day(2));
    for voter in VOTERS {
        sweeps.report(&VOTERS, voter, number, &Survey::CLEAN, day(2));
    }
    assert!(!is_erased(&sweeps));
    assert_eq!(obstacles(&sweeps, &[member(4)], day(2)), ["joining-member node-4"]);
    let recent = record::Member { added_ms: day(2), ..member(4) };
    assert!(obstacles(&sweeps, &[recent], day(2)).is_empty());
}

#[test]
fn a_new_voter_blocks_the_erasure_until_it_has_swept() {
    let mut sweeps = swept_at(&[day(1), day(2)]);
    let voters = [1, 2, 3, 4];
    assert!(!sweeps.is_erased(DESTROYED_MS, &voters, false));
    let number = sweeps.find_turn(4, day(2)).unwrap();
    sweeps.report(&voters, 4, number, &Survey::CLEAN, day(2));
    assert!(sweeps.is_erased(DESTROYED_MS, &voters, false));
}

#[test]
fn a_backup_from_before_the_destruction_blocks_without_being_an_obstacle() {
    let mut sweeps = swept_at(&[day(1), day(2)]);
    let doubtful_ms = DESTROYED_MS + MAX_DECISION_SKEW_MS;
    for (oldest_ms, expected) in [(0, false), (doubtful_ms, false), (doubtful_ms + 1, true)] {
        sweeps.report(&VOTERS, 2, 2, &Survey { oldest_ms, obstacle: None }, day(2));
        assert_eq!(is_erased(&sweeps), expected, "{oldest_ms}");
        assert!(obstacles(&sweeps, &[], day(3)).is_empty());
    }
}

#[test]
fn another_repository_blocks_the_erasure_until_a_survey_has_seen_it() {
    let mut sweeps = swept_at(&[day(1), day(2)]);
    for id in [1, 2] {
        sweeps.note_repository(2, repository(id, false), day(2));
        assert!(!is_erased(&sweeps));
        sweeps.report(&VOTERS, 2, 2, &Survey::CLEAN, day(2));
        sweeps.note_repository(2, repository(id, false), day(2));
        assert!(is_erased(&sweeps));
    }
}

#[test]
fn the_journal_needs_no_note_only_for_a_repository_that_the_record_knows() {
    let mut sweeps = swept_at(&[day(1)]);
    let knows = |sweeps: &Sweeps, raft_id| {
        [1, 2].map(|id| sweeps.knows_repository(raft_id, &repository(id, false).unwrap()))
    };
    sweeps.note_repository(1, repository(1, false), day(1));
    assert_eq!(knows(&sweeps, 2), [true, false]);
    sweeps.note_repository(2, repository(2, false), day(1));
    assert_eq!(knows(&sweeps, 2), [false, true]);
}

#[test]
fn an_obstacle_is_named_at_once_unless_it_may_be_running_work() {
    let mut sweeps = Sweeps::default();
    sweeps.start_round(&VOTERS, false, day(1));
    let abandoned = Survey::doubt(ObstacleKind::AbandonedBackup, "a");
    let unproven = Survey::doubt(ObstacleKind::UnprovenFile, "b");
    sweeps.report(&VOTERS, 1, 1, &abandoned, day(1));
    sweeps.report(&VOTERS, 2, 1, &unproven, day(1));
    assert_eq!(obstacles(&sweeps, &[], day(1)), ["abandoned-backup node-1 a"]);
    // A repeated report does not restart the wait.
    sweeps.report(&VOTERS, 2, 1, &unproven, day(1) + HOUR_MS);
    assert_eq!(
        obstacles(&sweeps, &[], day(1) + HOUR_MS),
        ["abandoned-backup node-1 a", "unproven-file node-2 b", "silent-member node-3"]
    );
}

#[test]
fn an_overdue_backup_is_no_obstacle_to_a_key_that_it_lacks() {
    let mut sweeps = swept_at(&[day(1), day(2)]);
    let obstacle = Some((ObstacleKind::OverdueBackup, "a".to_owned()));
    sweeps.report(&VOTERS, 1, 2, &Survey { oldest_ms: day(1), obstacle }, day(2));
    assert!(is_erased(&sweeps) && obstacles(&sweeps, &[], day(3)).is_empty());
}

#[test]
fn a_long_file_name_is_cut_between_characters() {
    let name = format!("a{}", "ü".repeat(40_000));
    let mut sweeps = Sweeps::default();
    complete_round(&mut sweeps, &[1], &Survey::doubt(ObstacleKind::OldFiles, &name), day(1));
    let kept = &sweeps.member(1).unwrap().obstacle.as_ref().unwrap().name;
    assert!((100..1_000).contains(&kept.len()) && name.starts_with(kept.as_str()));
}

#[test]
fn the_date_adds_the_retention_of_at_least_a_day_and_two_days() {
    let dates = [0, HOUR_MS, 7 * DAY_MS].map(|retention_ms| erased_by_ms(day(0), retention_ms));
    assert_eq!(dates, [day(3), day(3), day(9)]);
    assert_eq!(erased_by_ms(day(0), u64::MAX), u64::MAX);
}
