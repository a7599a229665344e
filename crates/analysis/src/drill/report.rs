//! The report of a drill. The serialized form is the JSON report.

#![expect(missing_docs, reason = "the other names are self-explanatory")]

use std::collections::BTreeMap;

use conclave_proto::DrillVerdict;
use conclave_proto::record::{DrillResult, DrillTarget};
use conclave_proto::v1::{ListDrillsResponse, PreflightCheck};
use serde::Serialize;

use crate::text::utc;

/// The interval of [`Report::slowest_calls_ms`].
pub(super) const SAMPLE_MS: u64 = 100;

/// The outcome of a drill. Of several findings, the later variant decides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub enum Verdict {
    #[default]
    Succeeded,
    Blocked,
    Interrupted,
    Failed,
}

impl Verdict {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => DrillVerdict::Succeeded.as_str(),
            Self::Blocked => DrillVerdict::Blocked.as_str(),
            Self::Interrupted => DrillVerdict::Interrupted.as_str(),
            Self::Failed => DrillVerdict::Failed.as_str(),
        }
    }
}

/// Times within a drill are in milliseconds since its start.
#[derive(Default, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Report {
    pub id: String,
    pub kind: &'static str,
    /// The name of the zone or the region that the drill takes away.
    pub scope: Option<String>,
    /// The URL of the load balancer through which the canary has called.
    pub balancer: Option<String>,
    #[serde(flatten)]
    pub origin: Origin,
    pub time: String,
    pub verdict: Verdict,
    /// The reasons for any verdict but `Succeeded`.
    pub findings: Vec<String>,
    pub targets: Vec<Target>,
    pub backup: Option<String>,
    /// The region in which a restore has opened the backup, as the caller has named the region.
    pub region: Option<String>,
    pub rto_ms: Option<u64>,
    pub rto_target_ms: u64,
    pub acknowledged_writes: Option<u64>,
    pub lost_writes: Option<u64>,
    pub backup_age_ms: Option<u64>,
    /// The time up to which a restore has returned every change.
    pub restorable_until: Option<String>,
    /// The last completed drill of the same kind.
    pub previous: Option<Summary>,
    pub checks: Vec<Check>,
    pub latency: Vec<Latency>,
    pub events: Vec<Event>,
    pub spans: Vec<Span>,
    /// The start of each interval, and the latency of the slowest call that began in the interval.
    pub slowest_calls_ms: Vec<(u64, u64)>,
    /// Extends the audited digest of the JSON report to the HTML report.
    pub html_sha256: String,
}

/// Who has run a drill, on which domain, and with which software.
#[derive(Clone, Default, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Origin {
    pub principal: String,
    pub domain: String,
    /// The id that clients pin, in hexadecimal.
    pub domain_id: String,
    /// The versions of the nodes, with commas between them during an upgrade.
    pub version: String,
    pub command_version: String,
}

#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Target {
    pub name: String,
    pub fault: String,
}

#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Check {
    pub name: String,
    pub passed: bool,
    pub detail: String,
}

/// The canary's calls before, during or after the fault.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Latency {
    pub phase: &'static str,
    pub calls: usize,
    pub failed: usize,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub max_ms: f64,
}

#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "DrillEvent"))]
pub struct Event {
    pub at_ms: u64,
    pub text: String,
}

/// An outage of a target, or a step of a restore.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS))]
pub struct Span {
    pub label: String,
    pub from_ms: u64,
    pub to_ms: u64,
}

/// The result of a drill, as the cluster keeps it.
#[derive(Clone, Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "Drill"))]
pub struct Summary {
    pub id: String,
    pub kind: String,
    pub time: String,
    pub verdict: String,
    pub rto_ms: Option<u64>,
    lost_writes: Option<u64>,
    backup_age_ms: Option<u64>,
    pub report_sha256: String,
    /// Empty if an older version has recorded the drill.
    pub principal: String,
    /// Of the node that has recorded the drill. Empty for an older version.
    pub version: String,
}

impl Report {
    pub const CHECK_COLUMNS: [&str; 3] = ["CHECK", "RESULT", "DETAIL"];
    pub const LATENCY_COLUMNS: [&str; 6] =
        ["PHASE", "CALLS", "FAILED", "P50 MS", "P99 MS", "MAX MS"];

    pub fn add_finding(&mut self, verdict: Verdict, finding: String) {
        self.verdict = self.verdict.max(verdict);
        self.findings.push(finding);
    }

    /// Returns whether a check of the preflight has failed.
    pub fn block_on_failed_checks(&mut self) -> bool {
        for finding in self.failed_checks() {
            self.add_finding(Verdict::Blocked, finding);
        }
        self.verdict == Verdict::Blocked
    }

    pub fn failed_checks(&self) -> Vec<String> {
        let failed = self.checks.iter().filter(|check| !check.passed);
        failed.map(|check| format!("{}: {}", check.name, check.detail)).collect()
    }

    pub fn check_rto(&mut self) {
        if self.rto_ms.is_none_or(|rto_ms| rto_ms > self.rto_target_ms) {
            let (rto, target) = (format_ms(self.rto_ms), format_ms(Some(self.rto_target_ms)));
            self.add_finding(
                Verdict::Failed,
                format!("the RTO is {rto}, and the target is {target}"),
            );
        }
    }

    /// The targets with their faults, or the backup.
    pub fn subject(&self) -> String {
        let targets = self.targets.iter().map(|it| format!("{} {}", it.fault, it.name));
        let place = self.region.as_ref().map(|it| format!(" in {it}")).unwrap_or_default();
        let backup = self.backup.iter().map(|id| format!("backup {id}{place}"));
        targets.chain(backup).collect::<Vec<_>>().join(", ")
    }

    /// The main results, as names and values.
    pub fn facts(&self) -> [(&'static str, String); 9] {
        let target = format_ms(Some(self.rto_target_ms));
        let mut rpo = format_rpo(self.lost_writes, self.backup_age_ms);
        rpo.extend(self.acknowledged_writes.map(|writes| format!(" of {writes} acknowledged")));
        rpo.extend(
            self.restorable_until
                .as_ref()
                .map(|time| format!(" since the backup; restorable until {time}")),
        );
        let scope = self.scope.as_ref().map(|name| format!(" {name}")).unwrap_or_default();
        let route = self.balancer.as_ref().map(|url| format!(", through the load balancer {url}"));
        let route = route.unwrap_or_default();
        let Origin { principal, domain, domain_id, version, command_version } = &self.origin;
        [
            ("drill", format!("{} ({}{scope}: {}){route}", self.id, self.kind, self.subject())),
            ("time", self.time.clone()),
            ("run by", principal.clone()),
            ("domain", format!("{domain} ({domain_id})")),
            ("version", format!("{version} (command line: {command_version})")),
            ("verdict", self.verdict.as_str().to_owned()),
            ("RTO", format!("{} (target: {target})", format_ms(self.rto_ms))),
            ("RPO", rpo),
            ("last drill", self.comparison()),
        ]
    }

    pub fn check_rows(&self) -> impl Iterator<Item = [String; 3]> {
        self.checks.iter().map(|check| {
            let result = if check.passed { "ok" } else { "BLOCKS" };
            [check.name.clone(), result.to_owned(), check.detail.clone()]
        })
    }

    pub fn latency_rows(&self) -> impl Iterator<Item = [String; 6]> {
        self.latency.iter().map(|it| {
            let [p50, p99, max] = [it.p50_ms, it.p99_ms, it.max_ms].map(|ms| format!("{ms:.1}"));
            [it.phase.to_owned(), it.calls.to_string(), it.failed.to_string(), p50, p99, max]
        })
    }

    fn comparison(&self) -> String {
        let Some(last) = &self.previous else { return "none of this kind".to_owned() };
        let (rto, rpo) = (format_ms(last.rto_ms), last.rpo());
        let text = format!("{} at {}, RTO {rto}, RPO {rpo}", last.verdict, last.time);
        match self.rto_ms.zip(last.rto_ms) {
            Some((now, then)) if now > then => format!("{text}; now {} ms slower", now - then),
            Some((now, then)) => format!("{text}; now {} ms faster", then - now),
            None => text,
        }
    }
}

impl Summary {
    /// The recorded drills, oldest first, and then the running drill.
    pub fn list(listed: ListDrillsResponse) -> Vec<Self> {
        let ListDrillsResponse { running, results, principals } = listed;
        let running = running.map(|drill| DrillResult {
            id: drill.id,
            kind: drill.kind,
            verdict: "running".to_owned(),
            time_ms: drill.fault_ms,
            version: drill.version,
            ..DrillResult::default()
        });
        let drills = results.into_iter().chain(running);
        drills.map(|result| Self::new(result, &principals)).collect()
    }

    /// `principals` has the names of the principals, by the id of the drill.
    pub fn new(result: DrillResult, principals: &BTreeMap<String, String>) -> Self {
        Self {
            principal: principals.get(&result.id).cloned().unwrap_or_default(),
            id: result.id,
            kind: result.kind,
            time: utc(result.time_ms),
            verdict: result.verdict,
            rto_ms: result.rto_ms,
            lost_writes: result.lost_writes,
            backup_age_ms: result.backup_age_ms,
            report_sha256: hex::encode(result.report_sha256),
            version: result.version,
        }
    }

    pub fn rpo(&self) -> String {
        format_rpo(self.lost_writes, self.backup_age_ms)
    }
}

impl From<DrillTarget> for Target {
    fn from(DrillTarget { name, fault, .. }: DrillTarget) -> Self {
        Self { name, fault }
    }
}

impl From<PreflightCheck> for Check {
    fn from(PreflightCheck { name, passed, detail }: PreflightCheck) -> Self {
        Self { name, passed, detail }
    }
}

/// Formats a duration in a readable unit, or as a dash.
pub fn format_ms(ms: Option<u64>) -> String {
    match ms {
        None => "-".to_owned(),
        Some(ms @ ..10_000) => format!("{ms} ms"),
        Some(ms @ ..600_000) => format!("{} s", ms / 1000),
        Some(ms) => format!("{} min", ms / 60_000),
    }
}

fn format_rpo(lost_writes: Option<u64>, backup_age_ms: Option<u64>) -> String {
    lost_writes.map_or_else(|| format_ms(backup_age_ms), |lost| format!("{lost} writes lost"))
}
