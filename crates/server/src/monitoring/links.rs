//! The metrics of links. Only the leader has series, and only for links that are not removed.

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
}
