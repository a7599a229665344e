//! The metrics of issuers. A label is the checked name in a record, and never comes from a token.

use std::sync::atomic::Ordering;

use conclave_kms::identity::read_issuers;
use prometheus_client::registry::Registry;

use crate::execute::decide::look_up;
use crate::hosted::HostedDomain;
use crate::monitoring::families::{counters, gauges, label};

pub(super) fn register_issuers(registry: &mut Registry, hosted: &HostedDomain) {
    let mut tokens = Vec::new();
    let mut expiries = Vec::new();
    // A sealed node knows no issuers.
    for issuer in look_up(hosted, read_issuers).unwrap_or_default() {
        let labels = label("issuer", issuer.name());
        let count = hosted.issuers.slot(issuer.name()).unknown_key_tokens.load(Ordering::Relaxed);
        expiries.extend(issuer.keys_expire_ms().map(|end_ms| (labels.clone(), end_ms / 1000)));
        tokens.push((labels, count));
    }
    let help = "Tokens for the issuer that no current key has verified";
    counters(registry, "issuer_unknown_key_tokens", help, tokens);
    let help = "When the fetched keys of the issuer stop admitting logins";
    gauges(registry, "issuer_keys_expiry_seconds", help, expiries);
}
