//! Surveys all keys on the leader, and reports violated residency rules and faults of copies.
//!
//! The status and the metrics read only the last result, so a scrape decrypts nothing.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use conclave_api::error::RequestError;
use conclave_kms::KeyId;
use conclave_kms::links::{KeyFinding, survey_keys};
use tokio::time::sleep;

use super::leader::is_open_leader;
use crate::execute::decide::look_up;
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::domain_host::DomainHost;
use crate::node::link_table::{AffectedKeys, KeySurvey};
use crate::tasks::{Job, JobFailure};

const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The pause after a survey, in multiples of its work. So surveys take at most 2 % of a core.
const PAUSE_PER_WORK: u32 = 50;
/// A page holds up the applying of entries, so requests get this time between two pages.
const PAGE_PAUSE: Duration = Duration::from_millis(10);
/// The keys of a finding that get a series in the metrics.
const KEYS_IN_METRICS_MAX: usize = 100;
/// The ids that fit into the detail of a finding.
const KEYS_IN_DETAIL_MAX: usize = 8;

pub(crate) struct KeySurveyor {
    host: DomainHost,
    /// The log index and the broken links at the start of the last complete survey.
    surveyed: Option<(u64, BTreeSet<String>)>,
}

impl KeySurveyor {
    pub(crate) fn new(host: DomainHost) -> Self {
        Self { host, surveyed: None }
    }
}

impl Job for KeySurveyor {
    const NAME: &'static str = "survey of keys";
    const RETRY_AFTER: Duration = Duration::from_secs(10);

    async fn run_round(&mut self) -> Result<Duration, JobFailure> {
        let DomainHost { node, hosted } = &self.host;
        if !is_open_leader(hosted) {
            self.surveyed = None;
            publish(node, KeySurvey::new());
            return Ok(INTERVAL_MIN);
        }
        let applied = *hosted.replica.applied_watch().borrow();
        let inputs = (applied, node.findings.subjects(FindingKind::LinkBroken));
        let mut work = Duration::ZERO;
        if self.surveyed.as_ref() != Some(&inputs) {
            publish(node, survey(hosted, &inputs.1, &mut work).await?);
            self.surveyed = Some(inputs);
        }
        Ok(INTERVAL_MIN.max(work * PAUSE_PER_WORK))
    }
}

/// Adds the time of its lookups to `work`.
async fn survey(
    hosted: &HostedDomain,
    broken: &BTreeSet<String>,
    work: &mut Duration,
) -> Result<KeySurvey, RequestError> {
    let mut found = KeySurvey::new();
    let mut after = None;
    loop {
        let began = Instant::now();
        let page = look_up(hosted, |ctx| survey_keys(ctx, broken, after.as_ref()))?;
        *work += began.elapsed();
        for KeyFinding { kind, subject, key } in page.findings {
            let affected = found.entry((kind, subject)).or_default();
            affected.count += 1;
            if affected.first.len() < KEYS_IN_METRICS_MAX {
                affected.first.push(key);
            }
        }
        after = page.next;
        if after.is_none() {
            return Ok(found);
        }
        sleep(PAGE_PAUSE).await;
    }
}

fn publish(node: &Node, found: KeySurvey) {
    let before = node.links.survey();
    for (kind, subject) in before.keys().filter(|finding| !found.contains_key(*finding)) {
        node.findings.clear(*kind, subject);
    }
    for ((kind, subject), affected) in &found {
        node.findings.raise(*kind, subject, describe(affected));
    }
    node.links.set_survey(found);
}

fn describe(affected: &AffectedKeys) -> String {
    let named = affected.first.iter().take(KEYS_IN_DETAIL_MAX);
    let named: Vec<_> = named.map(KeyId::to_string).collect();
    match affected.count - named.len() {
        0 => named.join(", "),
        more => format!("{}, and {more} more", named.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::Findings;

    #[test]
    fn a_finding_has_room_for_its_keys_and_the_number_of_the_others() {
        let key = KeyId::parse(&format!("mrk-{}", "8".repeat(32))).unwrap();
        let affected = AffectedKeys { count: 1_000_008, first: vec![key; KEYS_IN_METRICS_MAX] };
        let findings = Findings::default();
        findings.raise(FindingKind::ReplicaLost, "us", describe(&affected));
        let detail = &findings.list()[0].detail;
        assert!(detail.ends_with("8, and 1000000 more"), "{detail}");
    }
}
