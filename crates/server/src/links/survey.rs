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

const JOB: &str = "survey of keys";
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The pause after a survey, in multiples of its work. So surveys take at most 2 % of a core.
const PAUSE_PER_WORK: u32 = 50;
/// A page holds up the applying of entries, so requests get this time between two pages.
const PAGE_PAUSE: Duration = Duration::from_millis(10);
/// The keys of a finding that get a series in the metrics.
const KEYS_IN_METRICS_MAX: usize = 100;
/// The ids that fit into the detail of a finding.
const KEYS_IN_DETAIL_MAX: usize = 8;

pub(crate) async fn keep_surveying(DomainHost { node, hosted }: DomainHost) {
    // The log index and the broken links at the start of the last complete survey.
    let mut surveyed = None;
    let mut work = Duration::ZERO;
    loop {
        sleep(INTERVAL_MIN.max(work * PAUSE_PER_WORK)).await;
        work = Duration::ZERO;
        if !is_open_leader(&hosted) {
            surveyed = None;
            publish(&node, KeySurvey::new());
            node.findings.clear(FindingKind::JobFailing, JOB);
            continue;
        }
        let applied = *hosted.replica.applied_watch().borrow();
        let inputs = (applied, node.findings.subjects(FindingKind::LinkBroken));
        if surveyed.as_ref() == Some(&inputs) {
            continue;
        }
        match survey(&hosted, &inputs.1, &mut work).await {
            Ok(found) => {
                surveyed = Some(inputs);
                publish(&node, found);
                node.findings.clear(FindingKind::JobFailing, JOB);
            }
            Err(error) => node.findings.raise(FindingKind::JobFailing, JOB, error.message),
        }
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
