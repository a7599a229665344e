//! The ways to open a domain again, and the single losses that remove all ways.

use conclave_input::time::DAY_MS;
use conclave_proto::record::ShareCheckResult::{self, Damaged, HsmFailed, Unwrapped};
use conclave_proto::record::{
    Backups, NodeShareCheck, OperatorShareProof, ShareProofs, VerifiedBackup,
};
use conclave_proto::v1::BackupState;
use conclave_seal::membership::LastRecovery;
use conclave_seal::restart_readiness::{Evidence, assess};
use conclave_seal::{OperatorGeneration, OperatorSplit, RaftId, SealKind};

const NOW_MS: u64 = 1_000 * DAY_MS;

/// Operator shares 3 of 5, of which the first `proved` were proved now. A node with a result has an
/// HSM.
fn evidence(proved: u32, nodes: &[Option<ShareCheckResult>]) -> Evidence {
    let proof = |share| OperatorShareProof { generation: 2, share, signed_ms: NOW_MS };
    let mut proofs = ShareProofs { operators: (1..=proved).map(proof).collect(), nodes: vec![] };
    let mut holders = Vec::new();
    for (raft_id, result) in (1..).zip(nodes) {
        let seal = result.map_or(SealKind::Operator, |_| SealKind::Pkcs11);
        holders.push((RaftId(raft_id), format!("n{raft_id}"), seal));
        let check = |result| NodeShareCheck { raft_id, checked_ms: NOW_MS, result: result as i32 };
        proofs.nodes.extend(result.map(check));
    }
    Evidence {
        now_ms: NOW_MS,
        proof_age_ms_max: 90 * DAY_MS,
        backup_age_ms_max: 2 * DAY_MS,
        generation: OperatorGeneration(2),
        split: OperatorSplit::new(3, 5).unwrap(),
        holders,
        nodes_needed: nodes.len() / 2 + 1,
        proofs,
        backups: Backups::default(),
        last_recovery: LastRecovery::default(),
        key_version_after: None,
    }
}

fn with_backup(evidence: Evidence) -> Evidence {
    let backup = VerifiedBackup { time_ms: NOW_MS, operator_generation: 2, ..Default::default() };
    Evidence { backups: Backups { backups: vec![backup], ..Backups::default() }, ..evidence }
}

/// The ways, a slash, and the single losses.
fn answer(evidence: &Evidence) -> String {
    let readiness = assess(evidence);
    format!("{} / {}", readiness.ways.join(", "), readiness.single_losses.join(", "))
}

#[test]
fn each_way_needs_its_threshold_and_the_last_way_names_its_single_losses() {
    let (good, bad, damaged) = (Some(Unwrapped), Some(HsmFailed), Some(Damaged));
    let each_of_three = "operator share 1, operator share 2, operator share 3";
    for (evidence, expected) in [
        (evidence(0, &[None; 3]), " / "),
        (with_backup(evidence(2, &[None; 3])), " / "),
        (evidence(3, &[None; 3]), &format!("operators / {each_of_three}")),
        // Both ways need the same people.
        (with_backup(evidence(3, &[None; 3])), &format!("operators, backup / {each_of_three}")),
        (evidence(4, &[None; 3]), "operators / "),
        (evidence(4, &[None]), "operators / node n1"),
        (with_backup(evidence(4, &[None])), "operators, backup / "),
        (with_backup(evidence(4, &[damaged; 3])), "backup / the backup"),
        (evidence(0, &[good; 3]), "hsm / "),
        (evidence(2, &[good, bad, good]), "hsm / node n1, node n3"),
        (evidence(3, &[good, bad, good]), "hsm, operators / "),
        (evidence(2, &[good, None, damaged]), " / "),
        (evidence(4, &[bad; 3]), "operators / "),
    ] {
        assert_eq!(answer(&evidence), expected, "{evidence:?}");
    }
}

#[test]
fn a_backup_on_a_data_disk_is_lost_with_that_disk() {
    let backup = |node: &str, time_ms| VerifiedBackup {
        time_ms,
        operator_generation: 2,
        data_disk_of: node.to_owned(),
        ..Default::default()
    };
    let local = || backup("n1", NOW_MS);
    for (nodes, backups, losses, disks) in [
        (1, vec![local()], "node n1", "n1"),
        (1, vec![backup("", NOW_MS - 3 * DAY_MS), local()], "node n1", "n1"),
        (1, vec![backup("", NOW_MS - DAY_MS), local()], "", ""),
        (3, vec![local()], "", "n1"),
    ] {
        let backups = Backups { backups, ..Backups::default() };
        let readiness = assess(&Evidence { backups, ..evidence(4, &[None; 3][..nodes]) });
        assert_eq!(readiness.single_losses.join(", "), losses);
        assert_eq!(readiness.backup_data_disks.join(", "), disks);
    }
}

#[test]
fn evidence_expires_and_does_not_count_ahead_of_its_time() {
    let all = with_backup(evidence(5, &[Some(Unwrapped); 3]));
    for (now_ms, expected) in [
        (NOW_MS - DAY_MS, " / "),
        (NOW_MS + DAY_MS, "hsm, operators, backup / "),
        (NOW_MS + DAY_MS + 1, "operators, backup / "),
        (NOW_MS + 2 * DAY_MS + 1, "operators / "),
        (NOW_MS + 90 * DAY_MS + 1, " / "),
    ] {
        assert_eq!(answer(&Evidence { now_ms, ..all.clone() }), expected);
    }
}

#[test]
fn new_operator_shares_void_the_proofs_and_the_backups() {
    let mut dealt = with_backup(evidence(5, &[None; 3]));
    dealt.generation = OperatorGeneration(3);
    assert_eq!(answer(&dealt), " / ");
    dealt.proofs.operators.iter_mut().for_each(|proof| proof.generation = 3);
    assert_eq!(answer(&dealt), "operators / ");
}

#[test]
fn after_a_recovery_only_a_backup_of_the_new_history_counts() {
    let mut recovered = with_backup(evidence(5, &[None; 3]));
    recovered.last_recovery = LastRecovery { time_ms: NOW_MS - 9, log_index: 1_000 };
    assert_eq!(assess(&recovered).backup(), BackupState::BeforeRecovery);
    assert_eq!(answer(&recovered), "operators / ");

    // The backup of the old group is the later one.
    let old_group = recovered.backups.backups[0].clone();
    let own = VerifiedBackup { time_ms: NOW_MS - 5, log_index: 1_003, ..old_group };
    recovered.backups.backups.push(own);
    let readiness = assess(&recovered);
    assert_eq!((readiness.backup(), readiness.backup_ms), (BackupState::Fresh, NOW_MS - 5));
}

#[test]
fn a_backup_from_before_the_newest_key_version_is_named_and_still_a_way_to_open() {
    let lacks = |evidence: &Evidence, after: Option<u64>| {
        let key_version_after = after.map(conclave_store::LogIndex);
        let readiness = assess(&Evidence { key_version_after, ..evidence.clone() });
        (readiness.backup_lacks_key_version, readiness.ways.contains(&"backup".to_owned()))
    };
    let without_backup = evidence(5, &[None]);
    assert_eq!(lacks(&without_backup, Some(7)), (false, false));
    let mut evidence = with_backup(without_backup);
    evidence.backups.backups[0].log_index = 7;
    assert_eq!(lacks(&evidence, None), (false, true));
    assert_eq!(lacks(&evidence, Some(6)), (false, true));
    assert_eq!(lacks(&evidence, Some(7)), (true, true));
}
