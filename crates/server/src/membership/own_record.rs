//! Compares this process with its member record.
//!
//! A process takes its region from its certificate, its zone and addresses from its configuration,
//! and its enrolment key from its disk. The member record keeps the values of the admission, and
//! all other nodes use the record. So each difference is a finding.

use std::time::Duration;

use conclave_proto::record::Member;

use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::hosted::records::OrOmit;
use crate::hosted::region::{describe, set_region_command};
use crate::node::Node;

/// How often a background loop compares. The record may reach a restarted node late.
pub(crate) const COMPARE_INTERVAL: Duration = Duration::from_millis(250);

/// Raises a finding for each difference, and clears the other findings.
pub(crate) fn compare_own_record(node: &Node, hosted: &HostedDomain) {
    let Some(recorded) = hosted.own_member().or_omit() else { return };
    let mut running = node.member_record(recorded.raft_id);
    // Operators choose the peer address at the admission. Only an explicit setting can contradict.
    if running.peer == node.config.peer.listen.to_string() {
        running.peer.clone_from(&recorded.peer);
    }
    // A node that must stay sealed keeps the finding of its start.
    if hosted.unseal_disabled().is_none() {
        let detail = region_difference(&running, &recorded);
        node.findings.set(FindingKind::RegionMismatch, "", detail);
    }
    for (key, detail) in setting_differences(&running, &recorded) {
        // The bare key is the subject of the configuration's own warnings.
        node.findings.set(FindingKind::SettingIgnored, &format!("{key} of the member"), detail);
    }
}

fn region_difference(running: &Member, recorded: &Member) -> Option<String> {
    (running.region != recorded.region).then(|| {
        format!(
            "its certificate has {}, but the member has {1}, so a Deny applies under both. Restart it with a certificate that has {1}, or run `{2}`",
            describe(&running.region),
            describe(&recorded.region),
            set_region_command(&running.name, &running.region),
        )
    })
}

fn setting_differences(running: &Member, recorded: &Member) -> [(&'static str, Option<String>); 4] {
    let compare = |key: &'static str, configured: &String, used: &String| {
        let remedy = match key {
            "zone" => "`conclave domain set` records the new zone",
            _ => "only removing the node and adding it again changes that",
        };
        let detail = format!(
            "the configuration has {configured:?}, but the cluster uses {used:?}; {remedy}"
        );
        (key, (configured != used).then_some(detail))
    };
    let lost_key = (running.enrolment_key != recorded.enrolment_key).then(|| {
        "the file enrolment in the data directory is not the file of the node's admission, so the node cannot receive a new root key; put the file back, or replace the node".to_owned()
    });
    [
        compare("zone", &running.zone, &recorded.zone),
        compare("api.advertise", &running.api, &recorded.api),
        compare("peer.advertise", &running.peer, &recorded.peer),
        ("enrolment", lost_key),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_changed_fact_is_reported_alone() {
        let recorded = Member::default();
        let changed = || "x".to_owned();
        for (running, expected) in [
            (Member { region: changed(), ..Member::default() }, vec!["region"]),
            (Member { zone: changed(), ..Member::default() }, vec!["zone"]),
            (Member { api: changed(), ..Member::default() }, vec!["api.advertise"]),
            (Member { peer: changed(), ..Member::default() }, vec!["peer.advertise"]),
            (Member { enrolment_key: vec![1], ..Member::default() }, vec!["enrolment"]),
            (Member { added_ms: 1, ..Member::default() }, vec![]),
        ] {
            let region = ("region", region_difference(&running, &recorded));
            let all = setting_differences(&running, &recorded).into_iter().chain([region]);
            let found: Vec<_> = all.filter_map(|(key, detail)| detail.and(Some(key))).collect();
            assert_eq!(found, expected);
        }
    }
}
