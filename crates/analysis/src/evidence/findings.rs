//! Completes the findings from single entries with those from the whole period and from the present.

use std::collections::BTreeSet;

use conclave_audit::residency::Verdict;
use conclave_proto::DrillVerdict;

use super::attention::{Concern, Finding};
use super::html::{Chapter, describe_cuts, title};
use super::log::LogEvidence;
use super::sections::Evidence;
use crate::health::restart_readiness;
use crate::usage::unusual_use;

impl Evidence<'_> {
    /// What needs attention, the gravest finding first. `chapters` are all chapters of the report.
    pub fn findings(&self, chapters: &[Chapter]) -> Vec<Finding> {
        let LogEvidence { usage, since_ms, backups, failed_backups, drills, .. } = self.log;
        let mut attention = self.log.attention.clone();
        for chapter in chapters {
            for cut in describe_cuts(std::slice::from_ref(chapter)) {
                attention.add_in(chapter.title, Concern::Incomplete, cut);
            }
        }
        for gap in self.log.coverage.notes(*since_ms) {
            attention.add(Concern::Incomplete, gap);
        }
        for gap in self.inventory.notes() {
            attention.add_in(title::KEYS, Concern::Incomplete, gap);
        }
        match self.residency {
            Verdict::Ok => {}
            Verdict::Incomplete => attention.add(Concern::ResidencyIncomplete, String::new()),
            Verdict::Violated => attention.add(Concern::ResidencyViolated, String::new()),
        }
        if let Some(readiness) =
            self.status.restart_readiness.as_ref().filter(|it| it.ways.is_empty())
        {
            attention
                .add(Concern::NoRestart, restart_readiness::summary(readiness, &self.status.nodes));
        }
        for it in unusual_use(usage, *since_ms, self.model.now_ms).findings {
            attention.add(
                Concern::UnusualUse,
                format!("{} of {} on {}", it.kind.name(), it.principal, it.day),
            );
        }
        if backups.is_empty() && !self.model.account.is_further() {
            attention.add(Concern::NoBackup, String::new());
        }
        for [time, ..] in failed_backups {
            attention.add(Concern::FailedBackup, time.clone());
        }
        for [time, kind, verdict, ..] in BTreeSet::from_iter(drills.values()) {
            if verdict != DrillVerdict::Succeeded.as_str() {
                attention.add(Concern::FailedDrill, format!("{kind} at {time}: {verdict}"));
            }
        }
        attention.finish()
    }
}
