//! Golden bytes of the records of erasure. A failure means that a node misreads the records of
//! another version, or of a backup.

use conclave_kms::erasure::manual_backup_at;
use conclave_store::Write;
use prost::Message;

use super::*;

#[track_caller]
fn check(message: &impl Message, golden: &str) {
    assert_eq!(hex::encode(message.encode_to_vec()), golden);
}

#[track_caller]
fn check_write(write: &Write, number: u64, golden: &str) {
    assert_eq!((write.record.kind().byte(), write.record.number()), (18, Some(number)));
    assert_eq!(hex::encode(write.blob().unwrap()), golden);
}

#[test]
fn golden_sweeps() {
    let obstacle = record::SweepObstacle {
        kind: ObstacleKind::OldFiles.into(),
        name: "a".to_owned(),
        since_ms: 3,
    };
    let repository = ScheduledRepository {
        id: vec![1],
        location_sha256: vec![2],
        retention_ms: 3,
        keeps_versions: true,
    };
    let member = record::MemberSweep {
        emptied_ms: 0,
        raft_id: 1,
        round: 2,
        swept_ms: 3,
        asked_ms: 4,
        oldest_ms: 5,
        obstacle: Some(obstacle),
        repository: Some(repository),
    };
    let sweeps = record::Sweeps {
        history: 1,
        round: Some(record::SweepRound { number: 1, started_ms: 2, awaited: vec![3, 0] }),
        complete_round: 3,
        completed_ms: 4,
        swept_once_ms: 5,
        swept_twice_ms: 6,
        members: vec![member],
        former_repository_ms: 8,
        former_versions_ms: 9,
    };
    let golden = [
        "0a39",
        "0801",
        "1208080110021a020300",
        "1803200428053006",
        "3a1f08011002180320042805",
        "320708031201611803",
        "3a0a0a010112010218032001",
        "40084809",
    ];
    check_write(&Sweeps::new(sweeps, 1).to_write(), 0, &golden.concat());
}

#[test]
fn golden_kinds_of_obstacles() {
    let kinds = (1..=10_i32).map(|number| ObstacleKind::try_from(number).unwrap());
    assert_eq!(
        Vec::from_iter(kinds.map(conclave_kms::erasure::kind_name)).join(" "),
        "silent-member joining-member old-files unreadable-repository abandoned-backup \
         unproven-file overdue-backup unsaved-changes feature-level emptied-repository"
    );
}

#[test]
fn golden_times_of_copies() {
    check_write(&unwatched_until(0), 1, "1000");
    check_write(&manual_backup_at(5), 2, "1005");
    check(&record::Members { departure_ms: 5, ..Default::default() }, "4005");
}

#[test]
fn golden_erased_tombstone() {
    let erased =
        record::Erased { time_ms: 1, request_id: "r".to_owned(), outside: vec!["o".to_owned()] };
    let tombstone = record::Tombstone {
        created_ms: Some(0),
        was_replicated: true,
        was_imported: true,
        erased: Some(erased),
        ..Default::default()
    };
    check(&tombstone, "3000380140014a0808011201721a016f");
}
