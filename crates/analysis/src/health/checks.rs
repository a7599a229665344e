//! The checks of `conclave doctor`: pure functions from the status to a list of problems.
//!
//! The limits equal the limits in `docs/monitoring/alerts.yml`. An impostor can write any text into
//! the status of a sealed node, so no next step contains text from the status.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use conclave_kms::calendar::{Facts, OwnCertificate, PROVE_SHARE, Records};
use conclave_proto::v1::{
    BackupState, FindingKind, NodeShareState, NodeStatus, RestartReadiness, StatusResponse,
};
use conclave_seal::SealKind;

use super::advice::{explain_no_quorum, find_outdated_reporter};
use super::calendar::{CERTIFICATES, Calendar, SHARES};
use super::clocks::check_clocks;
use super::code::Code;
use super::findings;
use super::journal;
use super::key_stores::{self, check_key_stores};
use super::kms_seals::{check_kms_seals, kms_failure};
use super::nodes::check_nodes;
use super::placement::check_placement;
use super::problem::Problem;
use super::quotas::check_quotas;
use super::recovery_key::check_recovery_key;
use super::restart_readiness::{NEEDED_NODES_REMEDY, describe_needed_nodes};
use super::status::{EMPTY_NODE_ADVICE, has_quorum};
use super::versions::{self, check_versions};
use crate::account::CallerAccount;
use crate::text::utc;

const DISK_FREE_PERCENT_MIN: u64 = 10;

/// Everything that the checks look at.
pub struct Observation {
    /// Of all nodes.
    pub status: StatusResponse,
    /// Whether a domain id is given, and the answering node has not proved the id.
    pub is_unproven: bool,
    /// This machine's clock before and after the request for the status, as Unix time.
    pub time_ms: RangeInclusive<u64>,
    /// The ends of the caller's own certificate and of its CAs.
    pub client_expiry: Option<OwnCertificate>,
}

impl Observation {
    /// Everything that ends, in the status, in the caller's files and in `records`.
    pub fn to_calendar(&self, records: Records) -> Calendar {
        Calendar::new(&Facts {
            now_ms: *self.time_ms.end(),
            status: self.status.clone(),
            own: self.client_expiry.clone(),
            listener: None,
            records,
        })
    }

    /// Why a cluster that has a quorum would refuse to list records.
    pub fn find_obstacle(&self) -> Option<&'static str> {
        let mut findings = self.status.nodes.iter().flat_map(|node| &node.findings);
        if findings.any(|finding| finding.kind() == FindingKind::ServiceRestricted) {
            return Some("the disks are full");
        }
        self.status.caller_account_suspended_ms.map(|_| "of the suspension")
    }
}

const QUORUM: &str = "quorum";
const PLACEMENT: &str = "placement";
const BACKUP: &str = "backup";
const RESTART_READINESS: &str = "restart readiness";
/// The checks that judge the group by the records of the answering node.
const CHECKS_OF_RECORDS: [&str; 5] =
    [PLACEMENT, SHARES, BACKUP, findings::JOURNAL, RESTART_READINESS];
/// The status of a further account has the facts for these checks only.
const CHECKS_OF_ACCOUNTS: [&str; 2] = [QUORUM, CERTIFICATES];

type Check = fn(&Observation, &mut Vec<Problem>);

/// The name and the function of each check. The nodes' findings and the calendar's rows belong to
/// these names too.
const CHECKS: [(&str, Check); 14] = [
    (QUORUM, check_quorum),
    ("nodes", |seen, problems| check_nodes(&seen.status, problems)),
    (PLACEMENT, |seen, problems| problems.extend(check_placement(&seen.status))),
    ("replicas", check_replicas),
    (versions::CHECK, |seen, problems| problems.extend(check_versions(&seen.status))),
    (CERTIFICATES, |_, _| {}),
    ("disks", check_disks),
    ("clocks", |seen, problems| problems.extend(check_clocks(&seen.status, &seen.time_ms))),
    (SHARES, check_shares),
    (BACKUP, check_backup),
    (RESTART_READINESS, check_restart_readiness),
    ("jobs", |_, _| {}),
    ("settings", |_, _| {}),
    ("audit shipping", |_, _| {}),
];

/// The name and the problems of each check, for a caller who has read no records.
pub fn run_checks(seen: &Observation) -> Vec<(&'static str, Vec<Problem>)> {
    run_checks_with(seen, &seen.to_calendar(Records::default()))
}

/// Like [`run_checks`]. The caller adds the [calendar's own check](super::calendar::CHECK).
pub fn run_checks_with(
    seen: &Observation,
    calendar: &Calendar,
) -> Vec<(&'static str, Vec<Problem>)> {
    let is_outdated = find_outdated_reporter(&seen.status).is_some();
    let run = |(name, check): (&'static str, Check)| {
        let mut problems = Vec::new();
        if !(is_outdated && CHECKS_OF_RECORDS.contains(&name)) {
            check(seen, &mut problems);
            problems.extend(calendar.problems_of(name));
        }
        problems.extend(findings::problems_of(name, &seen.status, calendar));
        (name, problems)
    };
    if CallerAccount::of(&seen.status).is_further() {
        let known = CHECKS.into_iter().filter(|(name, _)| CHECKS_OF_ACCOUNTS.contains(name));
        let suspension = seen.status.caller_account_suspended_ms.map(|since_ms| {
            let message = format!("your account has been suspended since {}", utc(since_ms));
            let next =
                "revoke any stolen credentials, and ask the first account's operators to resume it";
            ("account", vec![Problem::failure(Code::AccountSuspended, "", message, next)])
        });
        return known.map(run).chain(suspension).chain(check_quotas(&seen.status)).collect();
    }
    // The status does not tell whether links, rules or destroyed keys exist, so only a problem shows
    // these checks.
    let optional =
        [findings::LINKS, findings::KEYS, findings::ERASURE].map(|name| run((name, |_, _| {})));
    let optional = optional.into_iter().filter(|(_, found)| !found.is_empty());
    let is_journal_on = journal::of(&seen.status).is_some_and(journal::is_on);
    let of_journal = Some(run((findings::JOURNAL, check_journal)));
    let of_journal = of_journal.filter(|(_, found)| is_journal_on || !found.is_empty());
    let of_stores =
        run((key_stores::CHECK, |seen, all| all.extend(check_key_stores(&seen.status))));
    let shows_stores = key_stores::is_in_use(&seen.status) || !of_stores.1.is_empty();
    CHECKS
        .map(run)
        .into_iter()
        .chain(of_journal)
        .chain(shows_stores.then_some(of_stores))
        .chain(optional)
        .chain(check_quotas(&seen.status))
        .collect()
}

fn check_quorum(seen: &Observation, problems: &mut Vec<Problem>) {
    let status = &seen.status;
    if !status.initialized {
        let message = "the answering node belongs to no initialized domain".to_owned();
        problems.push(Problem::failure(Code::NotInitialized, "", message, EMPTY_NODE_ADVICE));
    } else if !has_quorum(status) || find_outdated_reporter(status).is_some() {
        let message = "no quorum: the domain serves no request".to_owned();
        problems.push(Problem::failure(Code::NoQuorum, "", message, &explain_no_quorum(status)));
    }
    if seen.is_unproven {
        let message = "no endpoint has proved to be an open node, so this report may come from another machine".to_owned();
        let next = "check the endpoints and the domain id. Delete nothing because of this report";
        problems.push(Problem::failure(Code::ReportUnproven, "", message, next));
    }
}

/// Nodes at the same position must have the same hashes.
fn check_replicas(Observation { status, .. }: &Observation, problems: &mut Vec<Problem>) {
    let mut hashes: BTreeMap<_, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for node in &status.nodes {
        for (what, position, hash) in [
            ("records", node.checkpoint_index, &node.state_digest),
            ("audit logs", node.audit_size, &node.audit_head),
        ] {
            if position != 0 && !hash.is_empty() {
                hashes.entry((what, position)).or_default().entry(hash).or_default().push(&node.id);
            }
        }
    }
    for ((what, position), groups) in hashes.iter().filter(|(_, groups)| groups.len() > 1) {
        let groups: Vec<String> = groups.values().map(|names| names.join(", ")).collect();
        let message =
            format!("the {what} differ at position {position}: {}", groups.join(" against "));
        let next =
            "keep all disks, and run `conclave audit verify`. Replace the nodes of the minority";
        problems.push(Problem::failure(Code::ReplicasDiffer, what, message, next));
    }
}

fn check_disks(Observation { status, .. }: &Observation, problems: &mut Vec<Problem>) {
    for NodeStatus { id, disk_free_bytes: free, disk_size_bytes: size, .. } in &status.nodes {
        if *free < size / 100 * DISK_FREE_PERCENT_MIN {
            let message = format!(
                "the disk of {id} is nearly full: {} of {} MiB are free",
                free >> 20,
                size >> 20
            );
            let next = "enlarge the disk, or free space outside the data directory";
            problems.push(Problem::warning(Code::DiskNearlyFull, id, message, next));
        }
    }
}

fn check_shares(Observation { status, .. }: &Observation, problems: &mut Vec<Problem>) {
    problems.extend(check_kms_seals(status));
    problems.extend(check_recovery_key(status));
    if status.pending_epoch != 0 {
        let (epoch, missing) = (status.pending_epoch, status.pending_missing.join(", "));
        let message = format!("root key {epoch} is pending, and waits for {missing}");
        let next = "start and unseal these nodes, or run `conclave node remove`";
        problems.push(Problem::warning(Code::DealingPending, "", message, next));
    }
    let Some(readiness) = &status.restart_readiness else { return };
    if let Some(message) = describe_needed_nodes(readiness) {
        problems.push(Problem::warning(Code::RestartNeedsNodes, "", message, NEEDED_NODES_REMEDY));
    }
    // The calendar has the proofs that have ended.
    for share in readiness.operator_shares.iter().filter(|it| !it.is_proved && it.proved_ms == 0) {
        let subject = format!("operator share {}", share.share);
        let message = format!("{subject} was never proved");
        problems.push(Problem::warning(Code::ShareNotProved, &subject, message, PROVE_SHARE));
    }
    for share in &readiness.node_shares {
        let (id, since) = (&share.node, utc(share.checked_ms));
        let node = status.nodes.iter().find(|it| it.id == *id);
        let kind = node.and_then(|it| SealKind::parse(&it.seal)).filter(|it| it.is_automatic());
        let with_kms = node.filter(|_| kind == Some(SealKind::Kms));
        if let Some(node) = with_kms.filter(|_| share.state() == NodeShareState::HsmFailed) {
            problems.push(kms_failure(node, &since));
            continue;
        }
        let seal = kind.map_or("HSM", SealKind::noun);
        problems.push(match share.state() {
            NodeShareState::HsmFailed if kind == Some(SealKind::File) => Problem::failure(
                Code::KeyFileFailed,
                id,
                format!("the key file of {id} does not unwrap the node's share, since {since}"),
                "keep the node running, read the reason in its log, and put the file back. If the key is lost, write a new one, and run `conclave operator rotate-root` while the node is open; replace a sealed node",
            ),
            NodeShareState::HsmFailed => Problem::failure(
                Code::HsmFailed,
                id,
                format!("the HSM of {id} does not unwrap the node's share, since {since}"),
                "keep the node running, and read the reason in its log. Repair the HSM. If the HSM has lost the node's key, run `conclave operator rotate-root` while the node is open; replace a sealed node",
            ),
            NodeShareState::Damaged => Problem::failure(
                Code::ShareFileDamaged,
                id,
                format!("the share file of {id} is missing or changed, since {since}"),
                "keep the node running, and check its disk. `conclave operator rotate-root` writes a new file",
            ),
            NodeShareState::Unchecked => Problem::warning(
                Code::HsmUnchecked,
                id,
                format!("the {seal} of {id} has passed no check in the last 24 hours"),
                &format!("open the node; an open node with a quorum checks its {seal} at once"),
            ),
            _ => continue,
        });
    }
}

fn check_backup(Observation { status, .. }: &Observation, problems: &mut Vec<Problem>) {
    let Some(readiness) = &status.restart_readiness else { return };
    if let Some(id) = find_only_disk(readiness) {
        let message = format!(
            "the data and all recent backups are on one disk of {id}, so the loss of {id} loses every key"
        );
        let next = "set `to` under `[backup]` to a bucket or to a directory on another machine, and restart the node";
        problems.push(Problem::warning(Code::BackupOnDataDisk, id, message, next));
    }
    let time = utc(readiness.backup_ms);
    let (code, message) = match readiness.backup() {
        BackupState::Fresh if readiness.backup_lacks_key_version => (
            Code::BackupLacksKey,
            format!(
                "the newest verified backup, from {time}, lacks a key or a key version: data under that key would be lost with the cluster"
            ),
        ),
        BackupState::Fresh => return,
        BackupState::Old => (Code::BackupOld, format!("the newest verified backup is from {time}")),
        BackupState::SharesReplaced => (
            Code::BackupOld,
            format!(
                "the newest verified backup, from {time}, needs operator shares that were replaced"
            ),
        ),
        BackupState::BeforeRecovery => (
            Code::BackupOld,
            "the domain has no verified backup since its last recovery, restore or promotion"
                .to_owned(),
        ),
        _ => (Code::BackupMissing, "the domain has no verified backup".to_owned()),
    };
    let next = "run `conclave backup create --to DIR`, and check `[backup]` in the configuration";
    problems.push(Problem::warning(code, "", message, next));
}

/// The only node, if its data disk also holds all recent backups.
fn find_only_disk(readiness: &RestartReadiness) -> Option<&str> {
    match (&readiness.node_shares[..], &readiness.backup_data_disks[..]) {
        ([share], [node]) if share.node == *node => Some(node.as_str()),
        _ => None,
    }
}

fn check_journal(seen: &Observation, problems: &mut Vec<Problem>) {
    problems.extend(journal::check_mode(&seen.status));
    problems.extend(journal::check_backlog(&seen.status, *seen.time_ms.start()));
}

fn check_restart_readiness(Observation { status, .. }: &Observation, problems: &mut Vec<Problem>) {
    let Some(readiness) = &status.restart_readiness else { return };
    let proved = readiness.operator_shares.iter().filter(|share| share.is_proved).count();
    let needed = status.operator_threshold;
    let counts = format!("{proved} operator shares are proved, and {needed} are needed");
    let next = "have all holders run `conclave operator prove`";
    if readiness.ways.is_empty() {
        let message = format!("no proved way to open again after a restart: {counts}");
        let next = format!("keep the nodes running, and {next}");
        problems.push(Problem::failure(Code::NoWayToReopen, "", message, &next));
    } else if proved < needed as usize {
        let message = format!(
            "only the nodes' own seals can open the domain, and no backup can be restored: {counts}"
        );
        problems.push(Problem::warning(Code::TooFewOperators, "", message, next));
    }
    // A single share is a choice, and a backup on the only disk has a problem of its own.
    let only_share = (status.operator_shares == 1).then(|| "operator share 1".to_owned());
    let stated = [only_share, find_only_disk(readiness).map(|id| format!("node {id}"))];
    let mut losses = readiness.single_losses.clone();
    losses.retain(|loss| !stated.iter().flatten().any(|it| it == loss));
    if !losses.is_empty() {
        let losses = losses.join(" or ");
        let message = format!("the domain could not open again after the loss of {losses}");
        let next = "add a margin: prove more operator shares, repair the seals, and make a backup";
        problems.push(Problem::warning(Code::SingleLoss, "", message, next));
    }
}

#[cfg(test)]
mod tests {
    use conclave_kms::calendar::to_end_date;
    use conclave_pki::Lifetime;
    use conclave_proto::v1::EndDateKind;

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn own_certificate(lifetime: Lifetime) -> Option<OwnCertificate> {
        Some(OwnCertificate {
            name: "alice".to_owned(),
            serial: "01".to_owned(),
            issuer: String::new(),
            end_dates: vec![to_end_date(EndDateKind::Certificate, lifetime)],
        })
    }

    /// The code and the subject of each problem, after a change to a healthy cluster.
    fn problems_after(change: impl FnOnce(&mut Observation)) -> Vec<String> {
        let node = |id: &str| NodeStatus {
            id: id.to_owned(),
            zone: id.to_owned(),
            role: "voter".to_owned(),
            state: "open".to_owned(),
            version: "1.0.0".to_owned(),
            has_quorum: true,
            applied_index: 50_000,
            checkpoint_index: 40_000,
            state_digest: "aa".to_owned(),
            audit_size: 90_000,
            audit_head: "bb".to_owned(),
            clock_ms: NOW_MS,
            ..NodeStatus::default()
        };
        let nodes = ["n1", "n2", "n3"].map(node).to_vec();
        let mut seen = Observation {
            status: StatusResponse { initialized: true, nodes, ..StatusResponse::default() },
            is_unproven: false,
            time_ms: NOW_MS..=NOW_MS,
            client_expiry: None,
        };
        change(&mut seen);
        let problems = run_checks(&seen).into_iter().flat_map(|(_, problems)| problems);
        problems.map(|it| format!("{} {}", it.code, it.subject).trim().to_owned()).collect()
    }

    #[test]
    fn each_fault_of_a_node_causes_exactly_one_problem() {
        type Fault = fn(&mut NodeStatus);
        let faults: [(Fault, &str); 12] = [
            (|node| node.zone = "n1".to_owned(), "zone-loss-stops-domain"),
            (|node| node.applied_index = 100, "node-lagging n3"),
            (|node| node.has_quorum = false, "node-cut-off n3"),
            (|node| node.drained = true, "node-drained n3"),
            (|node| node.state = "unproven".to_owned(), "node-unproven n3"),
            (|node| node.role = "admitted".to_owned(), "node-not-voter n3"),
            (|node| node.version = "1.1.0".to_owned(), "mixed-versions"),
            (|node| node.commit = "0123456789".to_owned(), "mixed-versions"),
            (|node| node.state_digest = "cc".to_owned(), "replicas-differ records"),
            (|node| node.audit_head = "cc".to_owned(), "replicas-differ audit logs"),
            (|node| node.ca_not_after = 1, "ca-expiry n3"),
            (|node| node.clock_ms -= 11_000, "clock-wrong n3"),
        ];
        for (fault, expected) in faults {
            assert_eq!(problems_after(|seen| fault(&mut seen.status.nodes[2])), [expected]);
        }
        let expired = problems_after(|seen| {
            seen.client_expiry = own_certificate(Lifetime { start: 0, end: 1 })
        });
        assert_eq!(expired, ["client-certificate-expiry"]);
        assert_eq!(problems_after(|seen| seen.status.pending_epoch = 2), ["dealing-pending"]);
    }

    #[test]
    fn each_kind_of_finding_is_a_problem_of_its_node_or_its_link() {
        let unknown = (99, "unspecified".to_owned());
        let kinds = conclave_proto::v1::FindingKind::all().map(|kind| (kind.into(), kind.code()));
        for (kind, code) in kinds.chain([unknown]) {
            let finding = conclave_proto::v1::Finding { kind, ..Default::default() };
            let problems = problems_after(|seen| seen.status.nodes[1].findings.push(finding));
            let of_keys = ["residency-", "primary-", "replica-", "copy-", "rotation-"];
            let owner = match of_keys.iter().any(|prefix| code.starts_with(prefix)) {
                true => "keys",
                false if code.starts_with("link-") => "link",
                false if code == "erasure-delayed" => "erasure",
                false
                    if ["journal-damaged", "journal-failing", "journal-objects-kept"]
                        .contains(&&*code) =>
                {
                    "journal"
                }
                false => "n2",
            };
            assert_eq!(problems, [format!("{code} {owner}")]);
        }
    }

    #[test]
    fn a_delayed_erasure_names_its_member_once_and_is_the_same_problem_under_a_new_leader() {
        for leader in ["n1", "n2"] {
            let finding = conclave_proto::v1::Finding {
                kind: FindingKind::ErasureDelayed.into(),
                subject: "n3".to_owned(),
                detail: "n3 has not swept its files".to_owned(),
                ..Default::default()
            };
            let node =
                NodeStatus { id: leader.to_owned(), findings: vec![finding], ..Default::default() };
            let status = StatusResponse { nodes: vec![node], ..StatusResponse::default() };
            let seen =
                Observation { status, is_unproven: false, time_ms: 0..=0, client_expiry: None };
            let checks = BTreeMap::from_iter(run_checks(&seen));
            let problem = &checks[findings::ERASURE][0];
            assert_eq!(problem.subject, "erasure n3");
            assert_eq!(
                problem.message,
                format!(
                    "{leader} reports that the erasure of destroyed keys is delayed: n3 has not swept its files"
                )
            );
        }
    }

    #[test]
    fn a_certificate_of_a_day_warns_only_in_its_last_hours() {
        let with_hours_left = |hours: i64| {
            let end = i64::try_from(NOW_MS / 1000).unwrap() + hours * 3_600;
            let lifetime = Lifetime { start: end - 86_400, end };
            let expiry = lifetime.expiry();
            problems_after(|seen| {
                let node = &mut seen.status.nodes[0];
                node.certificate_not_after = expiry.not_after;
                node.certificate_renew_after = expiry.renew_after;
                seen.client_expiry = own_certificate(lifetime);
            })
        };
        assert_eq!(with_hours_left(8), [""; 0]);
        assert_eq!(with_hours_left(5), ["certificate-expiry n1", "client-certificate-expiry"]);
    }

    #[test]
    fn a_busy_cluster_and_a_slow_status_are_no_problems() {
        let problems = problems_after(|seen| {
            seen.time_ms = NOW_MS - 30_000..=NOW_MS + 30_000;
            let node = &mut seen.status.nodes[2];
            (node.applied_index, node.audit_size) = (49_000, 89_000);
            node.audit_head = "cc".to_owned();
        });
        assert_eq!(problems, [""; 0]);
    }
}
