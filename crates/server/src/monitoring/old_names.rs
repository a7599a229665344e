//! The names that release b0f2417 gave to metrics, so that its dashboards and alerts keep working.

/// Pairs of today's name and the old name, without the prefix and the unit that the registry adds.
const OLD_NAMES: [(&str, &str); 10] = [
    ("api_connections_rejected", "api_connections_turned_away"),
    ("peer_connections_rejected", "peer_connections_turned_away"),
    ("api_connections_timed_out", "api_connections_cut"),
    ("peer_connections_timed_out", "peer_connections_cut"),
    ("api_connections_certificate_expired", "api_connections_outlived"),
    ("peer_connections_certificate_expired", "peer_connections_outlived"),
    ("replica_already_applied", "replica_known"),
    ("ca_expiry", "authority_expiry"),
    ("trusted_ca", "authorities"),
    ("records_to_reencrypt_records", "records_to_reseal_records"),
];

/// `name`, followed by the old name of the metric, if any.
pub(super) fn with_old_name(name: &str) -> impl Iterator<Item = &str> {
    let old = OLD_NAMES.iter().find(|(today, _)| *today == name).map(|(_, old)| *old);
    std::iter::once(name).chain(old)
}
