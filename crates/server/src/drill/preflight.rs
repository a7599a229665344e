//! The checks before a drill. The called node runs the checks at the start, and each target runs
//! the checks again just before the fault, with the target's own settings.

use conclave_api::error::{RequestError, unavailable};
use conclave_proto::record::{Drill, Member};
use conclave_proto::v1::PreflightCheck;
use conclave_replica::FENCE_TIMEOUT;
use conclave_seal::RaftId;
use conclave_seal::keyring::rotation::DomainKeyEpochs;
use conclave_store::public;
use time::UtcDateTime;

use crate::config::drill::DrillSettings;
use crate::hosted::HostedDomain;

/// The longest fault for a target that may not renew the lease of its fence. Leaves 10 s of that
/// lease to rejoin.
const UNRENEWED_FAULT_SECS: u64 = FENCE_TIMEOUT.as_secs() - 10;

/// The state of the domain, as far as the checks need it.
pub(super) struct Preflight<'a> {
    settings: &'a DrillSettings,
    now_ms: u64,
    voters: Vec<Voter>,
    share_threshold: usize,
    takes_region: bool,
    /// The description of an unfinished change.
    change: Option<&'static str>,
    /// The time of the newest verified backup for the current operator shares.
    backup_ms: Option<u64>,
}

struct Voter {
    name: String,
    is_healthy: bool,
    is_target: bool,
    has_share: bool,
}

impl<'a> Preflight<'a> {
    /// Reads the applied records.
    pub(super) fn read(
        hosted: &HostedDomain,
        settings: &'a DrillSettings,
        drill: &Drill,
        is_healthy: impl Fn(&Member) -> bool,
    ) -> Result<Self, RequestError> {
        let known = (hosted.known_roster()?, hosted.share_epochs()?, hosted.operator_key()?);
        let ((Some(members), Some(epochs), Some(operators)), Some(now_ms)) =
            (known, hosted.replica.now_ms())
        else {
            return Err(unavailable("the domain's records are not known here yet"));
        };
        let voters = members.voters().iter().map(|member| Voter {
            name: member.name.clone(),
            is_healthy: is_healthy(member),
            is_target: drill.targets.iter().any(|target| target.name == member.name),
            has_share: epochs.complete.holder(RaftId(member.raft_id)).is_some(),
        });
        let domain_keys = DomainKeyEpochs::read(&hosted.replica.view())?;
        let change = if hosted.replica.status().is_joint
            || !hosted.admissions()?.admissions.is_empty()
        {
            Some("a change of the members")
        } else if epochs.pending.is_some() {
            Some("a rotation of the root key")
        } else if epochs.domain_key_due || domain_keys.is_none_or(|keys| !keys.older.is_empty()) {
            Some("the rotation of the domain key")
        } else {
            None
        };
        let backups = hosted.public_record(&public::VERIFIED_BACKUPS)?.unwrap_or_default().backups;
        let backups = backups.iter().filter(|it| {
            it.operator_generation == operators.generation.0
                && hosted.is_in_own_history(it.log_index)
        });
        Ok(Self {
            settings,
            now_ms,
            voters: voters.collect(),
            share_threshold: epochs.complete.threshold.into(),
            takes_region: drill.kind == "region",
            change,
            backup_ms: backups.map(|backup| backup.time_ms).max(),
        })
    }

    pub(super) fn checks(&self) -> Vec<PreflightCheck> {
        vec![
            to_check("nodes", self.check_nodes()),
            to_check("margin", self.check_margin()),
            to_check("shares", self.check_shares()),
            to_check("changes", self.check_changes()),
            to_check("backup", self.check_backup()),
            to_check("date", self.check_date()),
        ]
    }

    /// Keeps drills apart, so a series of drills cannot keep a node down.
    pub(super) fn check_pause(&self, running: Option<&Drill>, last_end_ms: u64) -> PreflightCheck {
        let next_ms = last_end_ms.saturating_add(self.settings.pause_secs * 1000);
        let outcome = match (running, next_ms.saturating_sub(self.now_ms).div_ceil(1000)) {
            (Some(Drill { id, .. }), _) => {
                Err(format!("drill {id} is running; wait, or run `conclave drill abort`"))
            }
            (None, 0) => Ok("no other drill is running".to_owned()),
            (None, secs) => Err(format!("the pause after the last drill ends in {secs} s")),
        };
        to_check("drills", outcome)
    }

    fn survivors(&self) -> impl Iterator<Item = &Voter> {
        self.voters.iter().filter(|voter| voter.is_healthy && !voter.is_target)
    }

    /// A drill must never be the second fault.
    fn check_nodes(&self) -> Result<String, String> {
        let unhealthy = self.voters.iter().filter(|voter| !voter.is_healthy);
        match unhealthy.map(|voter| voter.name.as_str()).collect::<Vec<_>>().join(", ").as_str() {
            "" => Ok("all nodes serve and are up to date".to_owned()),
            names => Err(format!("not healthy: {names}; see `conclave status`")),
        }
    }

    fn check_margin(&self) -> Result<String, String> {
        let (left, total) = (self.survivors().count() as u64, self.voters.len() as u64);
        let (quorum, spare) = (total / 2 + 1, self.settings.spare_voters_min);
        let text = format!("{left} of {total} voters remain; the quorum is {quorum}");
        if left < quorum && self.takes_region {
            Err(format!(
                "{text}, so the domain would stop; rehearse this loss with `conclave drill restore` at another site"
            ))
        } else if left < quorum {
            Err(format!("{text}, so the domain would stop"))
        } else if left < quorum + spare {
            Err(format!("{text}, and drill.spare_voters_min demands {spare} more"))
        } else {
            Ok(text)
        }
    }

    fn check_shares(&self) -> Result<String, String> {
        let left = self.survivors().filter(|voter| voter.has_share).count();
        let needed = self.share_threshold;
        let text = format!("{left} shares of the root key remain; a node needs {needed} to open");
        if left >= needed { Ok(text) } else { Err(text) }
    }

    fn check_changes(&self) -> Result<String, String> {
        match self.change {
            Some(change) => Err(format!("{change} is not finished; see `conclave status`")),
            None => Ok("no change of members or keys is in progress".to_owned()),
        }
    }

    fn check_backup(&self) -> Result<String, String> {
        const REMEDY: &str = "run `conclave backup create --to DIR`";
        let Some(backup_ms) = self.backup_ms else {
            return Err(format!(
                "no verified backup was made with the current operator shares; {REMEDY}"
            ));
        };
        let minutes = self.now_ms.saturating_sub(backup_ms) / 60_000;
        let text = format!("the newest verified backup is {minutes} min old");
        match self.settings.backup_hours_max {
            hours if minutes < hours * 60 => Ok(text),
            hours => Err(format!("{text}, and the limit is {hours} h; {REMEDY}")),
        }
    }

    fn check_date(&self) -> Result<String, String> {
        let now = UtcDateTime::from_unix_timestamp((self.now_ms / 1000).cast_signed());
        let today = now.map_err(|error| error.to_string())?.date();
        match self.settings.blocked_dates.iter().any(|dates| dates.contains(&today)) {
            true => Err(format!("{today} is in drill.blocked_dates")),
            false => Ok(format!("{today} is not blocked")),
        }
    }
}

/// The check for the goal `standby`. A target of an earlier release fences itself during a long
/// fault. `other_builds` names the nodes whose program differs from this node's.
pub(super) fn check_fence<'a>(
    drill: &Drill,
    mut other_builds: impl Iterator<Item = &'a str>,
) -> PreflightCheck {
    let target = other_builds.find(|name| drill.targets.iter().any(|it| it.name == *name));
    let outcome = match target.filter(|_| drill.lease_ms > UNRENEWED_FAULT_SECS * 1000) {
        Some(name) => Err(format!(
            "{name} runs another version, and may fence itself; finish the upgrade, or pass --duration {UNRENEWED_FAULT_SECS}s"
        )),
        None => Ok("no target fences itself".to_owned()),
    };
    to_check("fence", outcome)
}

/// Joins the details of the failed checks. `None` if all checks have passed.
pub(super) fn failures(checks: &[PreflightCheck]) -> Option<String> {
    let failed = checks.iter().filter(|check| !check.passed);
    let details: Vec<_> = failed.map(|check| format!("{}: {}", check.name, check.detail)).collect();
    (!details.is_empty()).then(|| details.join(". "))
}

fn to_check(name: &str, outcome: Result<String, String>) -> PreflightCheck {
    let passed = outcome.is_ok();
    PreflightCheck { name: name.to_owned(), passed, detail: outcome.unwrap_or_else(|text| text) }
}

#[cfg(test)]
mod tests {
    use conclave_input::time::HOUR_MS;

    use conclave_proto::record::DrillTarget;

    use super::*;

    static SETTINGS: DrillSettings = DrillSettings {
        spare_voters_min: 0,
        backup_hours_max: 24,
        pause_secs: 60,
        blocked_dates: Vec::new(),
    };

    /// A letter for each voter: healthy (h), target (t) or down (d).
    fn domain(voters: &str) -> Preflight<'static> {
        let voter = |letter: char| Voter {
            name: letter.to_string(),
            is_healthy: letter != 'd',
            is_target: letter == 't',
            has_share: true,
        };
        Preflight {
            settings: &SETTINGS,
            now_ms: 100 * HOUR_MS,
            voters: voters.chars().map(voter).collect(),
            share_threshold: voters.len() / 2 + 1,
            takes_region: false,
            change: None,
            backup_ms: Some(99 * HOUR_MS),
        }
    }

    fn failed(preflight: &Preflight<'_>) -> String {
        let failed = preflight.checks().into_iter().filter(|check| !check.passed);
        failed.map(|check| check.name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_drill_keeps_the_quorum_and_is_never_the_second_fault() {
        for (voters, expected) in [
            ("hht", ""),
            ("hhhtt", ""),
            ("t", "margin shares"),
            ("ht", "margin shares"),
            ("hhtt", "margin shares"),
            ("hdt", "nodes margin shares"),
            ("hhhdt", "nodes"),
        ] {
            assert_eq!(failed(&domain(voters)), expected, "{voters}");
        }
    }

    #[test]
    fn a_target_of_another_version_gets_only_a_fault_that_ends_before_its_fence() {
        let passes = |lease_ms, other_build| {
            let targets = vec![DrillTarget { name: "n3".to_owned(), ..Default::default() }];
            let drill = Drill { targets, lease_ms, ..Default::default() };
            check_fence(&drill, [other_build].into_iter()).passed
        };
        assert!(passes(20_000, "n3") && passes(60_000, "n1"));
        assert!(!passes(20_001, "n3"));
    }

    #[test]
    fn each_condition_blocks_a_drill() {
        let strict = DrillSettings { spare_voters_min: 1, ..SETTINGS.clone() };
        assert_eq!(failed(&Preflight { settings: &strict, ..domain("hht") }), "margin");
        assert_eq!(failed(&Preflight { settings: &strict, ..domain("hhhht") }), "");
        assert_eq!(failed(&Preflight { share_threshold: 3, ..domain("hht") }), "shares");
        assert_eq!(failed(&Preflight { change: Some("a change"), ..domain("hht") }), "changes");
        for backup_ms in [None, Some(76 * HOUR_MS)] {
            assert_eq!(failed(&Preflight { backup_ms, ..domain("hht") }), "backup");
        }
        let preflight = domain("hht");
        assert!(preflight.check_pause(None, preflight.now_ms - 60_000).passed);
        assert!(!preflight.check_pause(None, preflight.now_ms - 59_999).passed);
        assert!(!preflight.check_pause(Some(&Drill::default()), 0).passed);
    }
}
