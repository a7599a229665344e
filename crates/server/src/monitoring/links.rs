//! The metrics of links, and of the survey of keys. Only the leader has series, and only for links that are not removed.

use prometheus_client::registry::Registry;

use crate::monitoring::families::{durations, gauges, label};
use crate::node::Node;

pub(super) fn register_links(registry: &mut Registry, node: &Node) {
    let health = node.links.health();
    let links = || health.iter().map(|(name, health)| (label("link", name), health));
    let up = links().map(|(link, health)| (link, health.is_up));
    gauges(registry, "link_up_bool", "1 if keys can pass the link", up);
    let waiting = links().map(|(link, health)| (link, health.waiting_changes));
    gauges(registry, "link_waiting_changes", "Changes that wait for the other domain", waiting);
    let ages = links().map(|(link, health)| (link, health.oldest_change));
    durations(registry, "link_oldest_change_seconds", "The age of the oldest waiting change", ages);
    let renewals = links().filter_map(|(link, health)| Some((link, health.renew_after?)));
    let help = "When the renewal of the link's certificate or its CA is due";
    gauges(registry, "link_certificate_renew_after_seconds", help, renewals);
    register_survey(registry, node);
}

/// A subject is the checked name of a rule or a domain, and so is safe in a label.
fn register_survey(registry: &mut Registry, node: &Node) {
    let survey = node.links.survey();
    let mut counts = Vec::new();
    let mut keys = Vec::new();
    for ((kind, subject), affected) in survey.iter() {
        let finding = [label("kind", kind.code()), label("subject", subject)].concat();
        for key in &affected.first {
            keys.push(([finding.clone(), label("key", key)].concat(), 1));
        }
        counts.push((finding, affected.count));
    }
    gauges(
        registry,
        "affected_keys",
        "Keys that violate a rule, or whose copies have a fault",
        counts,
    );
    gauges(registry, "affected_key_bool", "1 for each of the first affected keys", keys);
}
