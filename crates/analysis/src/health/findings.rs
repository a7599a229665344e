//! The problems that the nodes report about themselves, with their severity and their remedy.

use conclave_kms::calendar::{ENABLE_NEXT_CA, REPLACE_XKS_FILES};
use conclave_proto::v1::{Finding, FindingKind, StatusResponse};

use super::advice::FENCE_ADVICE;
use super::calendar::Calendar;
use super::key_stores;
use super::problem::{Problem, Severity, runbook};

/// The check of the links to other domains.
pub(super) const LINKS: &str = "links";
/// The check of the residency rules, and of the copies of multi-region keys.
pub(super) const KEYS: &str = "keys";
/// The check of the key journal.
pub(super) const JOURNAL: &str = "key journal";
/// The check of the erasure of destroyed keys.
pub(super) const ERASURE: &str = "erasure";

const ISSUER_FETCH_ADVICE: &str = "check that all nodes reach this URL, that it has the key set, and \
    that the approved CA has signed its server's certificate. A new URL or CA needs k operators and \
    `conclave issuer set-keys`";

const FULL_DISK_ADVICE: &str =
    "enlarge the disk, or export and archive the audit log; see docs/guides/full-disks.md";

/// The findings of all nodes that belong to `check`, except those that `calendar` has too.
pub(super) fn problems_of(
    check: &str,
    status: &StatusResponse,
    calendar: &Calendar,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    for node in &status.nodes {
        for finding @ Finding { subject, detail, .. } in &node.findings {
            let meaning = meaning(finding.kind());
            if meaning.check != check || calendar.covers(&node.id, finding) {
                continue;
            }
            // The detail of an obstacle names its member already.
            let named = if check == ERASURE { "" } else { subject.as_str() };
            let parts =
                [meaning.summary, named, detail.as_str()].into_iter().filter(|it| !it.is_empty());
            // The leader reports on links, keys, erasures and the journal, and a new leader does not
            // make a problem new.
            let owner = match check {
                LINKS => "link",
                KEYS => "keys",
                ERASURE => "erasure",
                JOURNAL if finding.kind() != FindingKind::JournalRepositoryDiffers => "journal",
                _ => node.id.as_str(),
            };
            let next_step = match calendar.advise_node(&node.id) {
                Some(remedy) if finding.kind() == FindingKind::RenewalFailing => {
                    format!("{}: {remedy}", meaning.next_step)
                }
                _ => meaning.next_step.to_owned(),
            };
            let code = finding.kind().code();
            problems.push(Problem {
                runbook: runbook(&code),
                code,
                subject: format!("{owner} {subject}").trim_end().to_owned(),
                severity: meaning.severity,
                message: format!("{} {}", node.id, parts.collect::<Vec<_>>().join(": ")),
                next_step,
            });
        }
    }
    problems
}

struct Meaning {
    check: &'static str,
    severity: Severity,
    /// Follows the name of the node.
    summary: &'static str,
    next_step: &'static str,
}

fn meaning(kind: FindingKind) -> Meaning {
    let failure = |check, summary, next_step| Meaning {
        check,
        severity: Severity::Failure,
        summary,
        next_step,
    };
    let warning = |check, summary, next_step| Meaning {
        severity: Severity::Warning,
        ..failure(check, summary, next_step)
    };
    match kind {
        FindingKind::TaskFailed => failure(
            "jobs",
            "has a broken background task",
            "search the node's log for \"panicked\", and report the bug",
        ),
        FindingKind::JobFailing => {
            failure("jobs", "has a job that keeps failing", "read the reason in the node's log")
        }
        FindingKind::NeighbourHanging => failure(
            "jobs",
            "waits for a file system that hangs",
            "repair that mount or its server, and do not restart the node meanwhile. It catches up by itself",
        ),
        FindingKind::LogLinesDropped => warning(
            "jobs",
            "cannot write its log",
            "repair the program that reads the node's standard error, or free the disk of its log file. The audit log is not affected",
        ),
        FindingKind::RecordUnreadable => failure(
            "nodes",
            "cannot read a record",
            "check the disk of `cache_dir`, and restart the node, which rebuilds its cache",
        ),
        FindingKind::BackupFailing => warning(
            "backup",
            "has a failing backup job",
            "read the reason in the node's log, and check the destination in `[backup]`",
        ),
        FindingKind::BackupSuperseded => failure(
            "backup",
            "shares its repository with a later history, which a restore would take",
            "if the domain was restored or promoted on purpose, stop this cluster for good. Otherwise stop the restored copy, and remove its backups; see docs/guides/troubleshooting.md",
        ),
        FindingKind::JournalFailing => failure(
            JOURNAL,
            "cannot save changes and new key versions",
            "read the reason in the node's log, and repair the repository in `[backup]`. Under the mode `require`, `conclave backup journal set follow` releases the waiting keys",
        ),
        FindingKind::JournalRepositoryDiffers => warning(
            JOURNAL,
            "does not share the repository of the key journal",
            "check the mount on this node, and give all nodes the same bucket or shared directory in `[backup]`. Only if the repository has moved or is lost, run `conclave backup journal set MODE --adopt`",
        ),
        FindingKind::JournalDamaged => failure(
            JOURNAL,
            "could not restore all keys from its repository",
            "the leader makes a new backup by itself; if this stays, read its log. Check the storage, and who can write there",
        ),
        FindingKind::JournalObjectsKept => warning(
            JOURNAL,
            "keeps journal objects of another history",
            "they may have the only copy of a key. Add their keys with `conclave backup import-keys`, or move them out of the repository if you need none",
        ),
        FindingKind::ErasureDelayed => warning(
            ERASURE,
            "reports that the erasure of destroyed keys is delayed",
            "remove any obstacle, and the erasure goes on by itself. `conclave key tombstone KEY` shows the date and the obstacles of a key",
        ),
        FindingKind::KeyStoreFailing => failure(
            key_stores::CHECK,
            "cannot use a key store",
            "repair the HSM, the way to it, or the node's section in `[key_stores]`. After a change of the PIN, run `conclave hsm connect NAME --pin-file FILE`. Other keys are not affected",
        ),
        FindingKind::KeyStoreObjectUnusable => failure(
            key_stores::CHECK,
            "cannot use some objects of a key store",
            "`conclave status` names them. Copy each from an HSM that has it, or from the HSM's backup; a new object with the same label does not help",
        ),
        FindingKind::KeyStoreObjectWeak => warning(
            key_stores::CHECK,
            "has modifiable or extractable objects in a key store",
            "restrict them with the vendor's tool, or move the keys to objects from `conclave hsm create-key`",
        ),
        FindingKind::KeyStoreEntangled => warning(
            key_stores::CHECK,
            "has a key store that is not independent of this domain",
            "keep the store's token apart from the node's seal, and use no domain as a store that needs this one; see docs/guides/hsm-keys.md",
        ),
        FindingKind::TlsFilesRefused => failure(
            "certificates",
            "has refused the TLS files on its disk",
            "keep the node running, and correct the certificate, the key or the CA bundle",
        ),
        FindingKind::ConfigRefused => failure(
            "settings",
            "would not start again with its configuration",
            "keep the node running, and run `conclave server --check` on its machine",
        ),
        FindingKind::SettingIgnored => warning(
            "settings",
            "has a setting that does not do what it says",
            "correct the setting, and restart the node",
        ),
        FindingKind::SecretsUnlocked => warning(
            "settings",
            "cannot lock its secrets in memory",
            "raise LimitMEMLOCK, and restart the node",
        ),
        FindingKind::ProcessLimit => warning(
            "settings",
            "has a process limit that will stop it",
            "remove the limit from the unit or the container, and restart the node",
        ),
        FindingKind::RegionMismatch => failure(
            "certificates",
            "has a certificate of another region",
            "give the node a certificate of its recorded region; see docs/guides/regions.md",
        ),
        FindingKind::ShippingStalled => failure(
            "audit shipping",
            "gets no acknowledgement from a target",
            "read the reason in the leader's log, and repair the target. The nodes keep the events",
        ),
        FindingKind::ArchiveUnreachable => warning(
            "audit shipping",
            "does not see the audit archive",
            "give all nodes the same bucket or shared directory in audit.archive_to, and check this node's mount or credentials",
        ),
        FindingKind::ArchiveBlocked => warning(
            "disks",
            "keeps more of the audit log than audit.local_gib",
            "remove the cause before the disks are full; no entry is lost. See docs/guides/audit-archive.md",
        ),
        FindingKind::ArchiveDamaged => warning(
            "audit shipping",
            "knows of damage in the audit archive",
            "check the storage, and run `conclave audit verify --audit-archive LOCATION`. This warning ends after a day",
        ),
        FindingKind::ArchiveExpiryUnknown => warning(
            "audit shipping",
            "knows that the leader has written old files of the audit archive again, because they were gone",
            "if a lifecycle rule expires them, state its age in audit.archive_expires_days on all nodes. Otherwise check the storage, and run `conclave audit verify --audit-archive LOCATION`. This warning ends after a week",
        ),
        FindingKind::ArchiveWindowTooLarge => warning(
            "disks",
            "has too small a disk for audit.local_gib",
            "lower audit.local_gib on all nodes, or enlarge the disk",
        ),
        FindingKind::RootKeyMissing => warning(
            "nodes",
            "lacks one of two root keys",
            "if it needs operator shares, run `conclave operator unseal` at this node with that generation, and with the previous domain id if it refuses the new one. If it needs node shares, start and unseal the other nodes, or run `conclave operator recover` at this node with the newest operator shares",
        ),
        FindingKind::AuditHistoryPartial => warning(
            "nodes",
            "has a partial audit history, and answers no search and makes no backup",
            "wait, and keep the disks of the other nodes. The number falls after each 16 MiB, at the pace of audit.fetch_kib_per_second; a failing fetch is a separate problem",
        ),
        FindingKind::NameUnresolved => warning(
            "nodes",
            "cannot look up a name",
            "keep the node running, and repair the DNS record or the name servers in its /etc/resolv.conf",
        ),
        FindingKind::IssuerFetchFailing => {
            warning("jobs", "cannot fetch the keys of an issuer", ISSUER_FETCH_ADVICE)
        }
        FindingKind::IssuerKeysExpired => {
            failure("jobs", "has no current keys of an issuer", ISSUER_FETCH_ADVICE)
        }
        FindingKind::IssuerUnfollowed => warning(
            "jobs",
            "no longer follows the keys of an issuer",
            "have k operators approve new terms or fixed keys with `conclave issuer set-keys`, or run `conclave issuer remove`",
        ),
        FindingKind::IssuerKeyUnknown => warning(
            "jobs",
            "has refused tokens with an unknown key of an issuer",
            "anybody can forge such tokens, so compare `conclave issuer list` with the issuer's key set. If it has a new key, run `conclave issuer set-keys`, preferably with --keys-url",
        ),
        FindingKind::CacheDiskNearlyFull => warning(
            "disks",
            "has little space for its cache_dir",
            "enlarge the disk, or free space outside cache_dir. A full disk stops the node",
        ),
        FindingKind::DiskFilling => warning(
            "disks",
            "will soon have a full disk",
            "enlarge the disk, or archive the audit log; see docs/guides/audit.md",
        ),
        FindingKind::DiskReserveMissing => warning(
            "disks",
            "has no disk reserve",
            "free some space now. Without a reserve, only a larger disk helps once this one is full",
        ),
        FindingKind::DiskReserveReleased => {
            failure("disks", "lives on its disk reserve", FULL_DISK_ADVICE)
        }
        FindingKind::ServiceRestricted => {
            failure("disks", "refuses ordinary requests", FULL_DISK_ADVICE)
        }
        FindingKind::DiskFull => failure(
            "disks",
            "has no space for its Raft log",
            "enlarge the disk, or free space outside the data directory; see docs/guides/full-disks.md",
        ),
        FindingKind::Fenced => failure("nodes", "is fenced", FENCE_ADVICE),
        FindingKind::SecondPromotion => failure(
            "nodes",
            "has found a second group that serves this domain",
            "if the other group is only a trial restore, stop it. Otherwise keep the group that was promoted later, and keep clients away from the other. Save its keys before you stop it; see docs/guides/lose-a-region.md",
        ),
        FindingKind::ClientsHeld => failure(
            "nodes",
            "keeps clients out",
            "repair the changes that the recovery has undone, and then run `conclave recover admit-clients`",
        ),
        FindingKind::LinkBroken => failure(
            LINKS,
            "has a link that carries no keys",
            "run `conclave link status` in both domains. Keys keep working, but their rotations wait; for a lost domain, see docs/guides/lose-a-domain.md",
        ),
        FindingKind::LinkBehind => warning(
            LINKS,
            "has old changes that wait for a link",
            "run `conclave link status NAME`, which names the keys and the errors",
        ),
        FindingKind::ResidencyViolated => warning(
            KEYS,
            "reports keys that violate a residency rule",
            "`conclave apply --plan` lists all these keys and their copies. Give the other domain the same rule, or delete the key or its copy beyond the border; see docs/guides/pin-keys.md",
        ),
        FindingKind::PrimaryLost => warning(
            KEYS,
            "reports replicas that have lost their primary in another domain",
            "if the link was removed by mistake, add it again; otherwise run `conclave key promote --all` in one domain; see docs/guides/lose-a-domain.md",
        ),
        FindingKind::ReplicaLost => warning(
            KEYS,
            "reports keys that have lost their replica in another domain",
            "`conclave key list` marks all these keys, and `conclave key describe KEY` has the next step; see docs/guides/lose-a-domain.md",
        ),
        FindingKind::CopyDetached => warning(
            KEYS,
            "reports copies that get no new versions from their primary in another domain",
            "`conclave key list` marks all these keys. Replicate them from that domain again, or delete the copies here",
        ),
        FindingKind::CopyCutOff => warning(
            KEYS,
            "reports keys that are cut off from their copy in another domain",
            "run `conclave link status` in both domains. If the other domain has promoted its replicas, the keys have two primaries until the link works",
        ),
        FindingKind::RotationUndone => warning(
            KEYS,
            "reports keys that lack a rotation since a merge with the primary in a domain",
            "`conclave key list` marks all these keys, and `conclave key describe KEY` has the next step",
        ),
        FindingKind::CertificatesExpiring => warning(
            "certificates",
            "reports client certificates that are in use and near their end",
            "let an operator or an auditor run `conclave doctor`, which names each certificate with its next step",
        ),
        FindingKind::RenewalFailing => failure(
            "certificates",
            "cannot renew its certificate",
            "remove the cause before the certificate ends",
        ),
        FindingKind::IssuingCaEnding => {
            warning("certificates", "reports that renewals end", ENABLE_NEXT_CA)
        }
        FindingKind::XksCertificate => warning(
            "certificates",
            "needs a new certificate for the XKS listener",
            REPLACE_XKS_FILES,
        ),
        FindingKind::Unspecified => warning(
            "nodes",
            "reports a problem that this program does not know",
            "run `conclave doctor` of the node's version",
        ),
    }
}
