//! Writes, compares and edits the `conclave.toml` of a node.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use conclave_pki::domain::DomainId;
use toml::{Table, Value};

use crate::description::{Description, Node};
use crate::text::{SetupError, parse_toml, refuse};

const HEADER: &str = "# Written by `conclave cluster configure`. Make lasting changes in the cluster's description.\n";
const DATA_DIR_DEFAULT: &str = "/var/lib/conclave";
/// Stands for the node's name in every text of the settings.
pub(crate) const NAME_PLACEHOLDER: &str = "{node}";
/// The setting with the domain id, and its old name.
const DOMAIN_ID_KEYS: [&str; 2] = ["domain_id", "domain"];

/// The configuration of `node`. The TLS files lie beside the configuration.
pub fn node_config(description: &Description, node: &Node) -> String {
    let mut config = table([("data_dir", DATA_DIR_DEFAULT.into())]);
    if let Some(balancer) = &description.balancer {
        let addresses: Vec<_> = balancer.addresses.iter().map(ToString::to_string).collect();
        config.insert("proxy_protocol_from".to_owned(), addresses.into());
    }
    merge(&mut config, &settings_of(description, node));

    let listen = |port| Value::from(SocketAddr::new(node.listen, port).to_string());
    for (key, port) in [("api", node.ports.api), ("peer", node.ports.peer)] {
        let advertise = node.address.with_port(port).into();
        let listener = table([("listen", listen(port)), ("advertise", advertise)]);
        config.insert(key.to_owned(), listener.into());
    }
    if let Some(port) = node.ports.sigv4 {
        config.insert("sigv4".to_owned(), table([("listen", listen(port))]).into());
    }
    let mut probe = table([("listen", listen(node.ports.probe))]);
    if !node.listen.to_canonical().is_loopback() {
        probe.insert("allow_remote".to_owned(), true.into());
    }
    config.insert("probe".to_owned(), probe.into());
    let file = |extension: &str| Value::from(format!("{}.{extension}", node.name));
    let tls = table([("ca", "ca.pem".into()), ("cert", file("pem")), ("key", file("key"))]);
    config.insert("tls".to_owned(), tls.into());
    if let Some(zone) = &node.zone {
        config.insert("zone".to_owned(), zone.as_str().into());
    }
    format!("{HEADER}{config}")
}

/// The destinations of the nodes' backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupLayout {
    /// No node writes to a bucket. A folder is usually lost with its machine.
    NoBucket,
    /// All nodes write to the same place in a bucket, as the key journal needs.
    SharedBucket,
    /// Some nodes write to a bucket, but not all to the same place.
    Mixed,
}

/// Compares `backup.to` of all nodes.
pub fn backup_layout(description: &Description) -> BackupLayout {
    let bucket_of = |node| {
        let settings = settings_of(description, node);
        let to = settings.get("backup")?.get("to")?.as_str()?;
        Some(to.strip_prefix("s3://")?.trim_end_matches('/').to_owned())
    };
    let buckets: BTreeSet<_> = description.nodes.iter().map(bucket_of).collect();
    match (buckets.len(), buckets.first()) {
        (1, Some(Some(_))) => BackupLayout::SharedBucket,
        (0 | 1, _) => BackupLayout::NoBucket,
        _ => BackupLayout::Mixed,
    }
}

/// The common settings with the node's own, and with the node's name in place of the placeholder.
pub(crate) fn settings_of(description: &Description, node: &Node) -> Table {
    let mut settings = description.settings.clone();
    merge(&mut settings, &node.settings);
    settings.iter_mut().for_each(|(_, value)| insert_name(value, node.name.as_ref()));
    settings
}

/// The text of a setting such as `backup.to`. `None` also if `config` is not TOML.
pub fn read_setting(config: &str, name: &str) -> Option<String> {
    let settings = Value::Table(parse_toml(config).ok()?);
    let value = name.split('.').try_fold(&settings, |value, key| value.get(key))?;
    value.as_str().map(str::to_owned)
}

/// The domain id in a configuration.
///
/// # Errors
/// If the text is not TOML, or the setting is no domain id.
pub fn read_domain_id(config: &str) -> Result<Option<DomainId>, SetupError> {
    let settings: Table = parse_toml(config)?;
    let Some(value) = DOMAIN_ID_KEYS.iter().find_map(|key| settings.get(*key)) else {
        return Ok(None);
    };
    let id = value.as_str().unwrap_or_default().parse::<DomainId>();
    id.map(Some).map_err(|error| SetupError(format!("domain_id: {error}")))
}

/// The configuration with `id` in place of any earlier domain id. Comments and the order stay.
///
/// # Errors
/// If the text is not TOML, or has a form in which an edit by lines would change other settings.
pub fn with_domain_id(config: &str, id: DomainId) -> Result<String, SetupError> {
    let mut expected: Table = parse_toml(config)?;
    for key in DOMAIN_ID_KEYS {
        expected.remove(key);
    }
    expected.insert("domain_id".to_owned(), id.to_string().into());

    let mut edited = format!("domain_id = \"{id}\"\n");
    let mut is_top_level = true;
    for line in config.split_inclusive('\n') {
        is_top_level &= !line.trim_start().starts_with('[');
        let key = line.split('=').next().unwrap_or_default().trim();
        if !(is_top_level && DOMAIN_ID_KEYS.contains(&key)) {
            edited.push_str(line);
        }
    }
    match parse_toml::<Table>(&edited) {
        Ok(found) if found == expected => Ok(edited),
        _ => refuse("cannot replace the domain id safely; edit the setting `domain_id` by hand"),
    }
}

/// The dotted names of the settings in which two configurations differ.
///
/// # Errors
/// If a text is not TOML.
pub fn differing_settings(old: &str, new: &str) -> Result<Vec<String>, SetupError> {
    Ok(differing_keys(&parse_toml(old)?, &parse_toml(new)?))
}

/// Whether `new` has another domain id than `old`, which has one too, and the same settings otherwise.
pub fn differs_only_in_domain_id(old: &str, new: &str) -> bool {
    let (Ok(Some(old_id)), Ok(Some(new_id))) = (read_domain_id(old), read_domain_id(new)) else {
        return false;
    };
    let is_id = |name: &String| DOMAIN_ID_KEYS.contains(&name.as_str());
    old_id != new_id && differing_settings(old, new).is_ok_and(|names| names.iter().all(is_id))
}

fn differing_keys(old: &Table, new: &Table) -> Vec<String> {
    let mut names = Vec::new();
    for key in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        match (old.get(key), new.get(key)) {
            (Some(Value::Table(old)), Some(Value::Table(new))) => {
                names.extend(differing_keys(old, new).iter().map(|name| format!("{key}.{name}")));
            }
            (old, new) if old != new => names.push(key.clone()),
            _ => {}
        }
    }
    names
}

fn table<const N: usize>(entries: [(&str, Value); N]) -> Table {
    entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Merges tables key by key. Any other value of `overrides` replaces the value in `base`.
fn merge(base: &mut Table, overrides: &Table) {
    for (key, value) in overrides {
        if let (Some(Value::Table(inner)), Value::Table(overrides)) = (base.get_mut(key), value) {
            merge(inner, overrides);
        } else {
            base.insert(key.clone(), value.clone());
        }
    }
}

fn insert_name(value: &mut Value, name: &str) {
    match value {
        Value::String(text) => *text = text.replace(NAME_PLACEHOLDER, name),
        Value::Array(items) => items.iter_mut().for_each(|item| insert_name(item, name)),
        Value::Table(table) => table.iter_mut().for_each(|(_, item)| insert_name(item, name)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_domain_id_is_told_from_a_first_one_and_from_other_edits() {
        let with_id = |digit: &str| format!("domain_id = '{}'\nzone = 'a'", digit.repeat(32));
        let (old, new) = (with_id("1"), with_id("2"));
        assert!(differs_only_in_domain_id(&old, &new));
        assert!(!differs_only_in_domain_id(&old, &old));
        assert!(!differs_only_in_domain_id("zone = 'a'", &new));
        assert!(!differs_only_in_domain_id(&old, &new.replace("'a'", "'b'")));
    }
}
