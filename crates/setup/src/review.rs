//! Finds the parts of a valid description that are probably mistakes, or that come too late.

use std::collections::BTreeMap;

use toml::Value;

use crate::description::Description;
use crate::lifetimes::DefaultLifetimes;
use crate::node_config::{BackupLayout, NAME_PLACEHOLDER, backup_layout};
use crate::terms::{Issuer, IssuerKeys, Terms};
use crate::tool_config::sigv4_port;

/// The fields that only `operator init` reads, by name.
pub type InitialValues = BTreeMap<String, String>;

/// The initial value that stands for [`DefaultLifetimes::LONG`]. Version 0.5 has not written it.
const LONG_LIFETIMES: &str = "long_lifetimes";

/// Warnings about a description, each with the name of its field.
pub fn review(description: &Description) -> Vec<String> {
    let mut warnings = Vec::new();
    let count = description.nodes.len();
    if count == 2 {
        warnings.push("nodes: two nodes survive no failure; list three".to_owned());
    }
    let mut nodes_by_zone: BTreeMap<_, usize> = BTreeMap::new();
    for node in &description.nodes {
        if let Some(zone) = &node.zone {
            *nodes_by_zone.entry((&node.region, zone)).or_default() += 1;
        }
    }
    for ((_, zone), nodes) in nodes_by_zone {
        if count > 2 && 2 * nodes >= count {
            warnings.push(format!(
                "nodes: {nodes} of the {count} nodes are in the zone {zone}, so the loss of this zone stops the cluster"
            ));
        }
    }
    if description.shares.as_ref().is_some_and(|shares| shares.starts_with("1-of-")) {
        warnings.push("shares: a single person can unseal, and can add a node".to_owned());
    }
    if backup_layout(description) == BackupLayout::Mixed {
        warnings.push(
            "backup.to: differs between the nodes, so `operator init` leaves the key journal off; give all nodes the same bucket and prefix"
                .to_owned(),
        );
    }
    if description.terms.issuing_ca.as_ref().is_some_and(|ca| ca.people.is_empty()) {
        warnings.push("issuing_ca: without `people`, one operator may get a credential that reads all data; see guides/people.md".to_owned());
    }
    if !description.terms.issuers.is_empty()
        && description.nodes.iter().all(|node| sigv4_port(description, node).is_none())
    {
        warnings.push("issuers: no workload can log in without `ports.sigv4`".to_owned());
    }
    let of_nodes = description.nodes.iter().map(|node| &node.settings);
    for (key, value) in [&description.settings].into_iter().chain(of_nodes).flatten() {
        review_setting(key, value, &mut warnings);
    }
    warnings
}

fn review_setting(key: &str, value: &Value, warnings: &mut Vec<String>) {
    match value {
        Value::String(text) => {
            if text.replace(NAME_PLACEHOLDER, "").contains('{') {
                warnings.push(format!(
                    "{key}: the braces stay as written; the only placeholder is {NAME_PLACEHOLDER}"
                ));
            }
            let is_location = matches!(key, "backup.to" | "audit.archive_to");
            if is_location && !text.starts_with('/') && !text.contains("://") {
                warnings.push(format!(
                    "{key}: is relative to the node's configuration, where the packaged service cannot write; give an absolute path"
                ));
            }
            if key == "audit.archive_to" && text.starts_with('/') {
                warnings.push(format!(
                    "{key}: mount the same directory on every machine, let the node's user write to it, and add a local directory above the mount to ReadWritePaths with `systemctl edit conclave`; with the mount itself, no node starts while the file server hangs"
                ));
            }
        }
        Value::Array(items) => items.iter().for_each(|item| review_setting(key, item, warnings)),
        Value::Table(table) => {
            for (name, item) in table {
                review_setting(&format!("{key}.{name}"), item, warnings);
            }
        }
        _ => {}
    }
}

/// The values that `operator init` takes from a description.
pub fn initial_values(description: &Description) -> InitialValues {
    let placement = description.placement.as_ref().map(|it| it.to_record()).unwrap_or_default();
    let fields = [
        ("domain_name", description.domain_name.clone()),
        ("account", description.account.clone()),
        ("shares", description.shares.clone().unwrap_or_default()),
        ("operator", description.operator.to_string()),
        ("regions", placement.regions.join(",")),
        ("survive", placement.survive),
        ("home", placement.home),
    ];
    let clients = description.clients.iter().map(|client| {
        let roles: Vec<_> = client.roles.iter().map(|role| role.name()).collect();
        (format!("clients.{}", client.name), roles.join(","))
    });
    fields
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value))
        .chain(clients)
        .chain(initial_terms(&description.terms))
        .collect()
}

fn initial_terms(terms: &Terms) -> InitialValues {
    let mut values = InitialValues::new();
    if terms.defaults() == DefaultLifetimes::LONG {
        values.insert(LONG_LIFETIMES.to_owned(), true.to_string());
    }
    if let Some(ca) = &terms.issuing_ca {
        let lifetimes = [ca.client_lifetime_seconds, ca.node_lifetime_seconds];
        values.insert(
            "issuing_ca".to_owned(),
            format!("{lifetimes:?} {} {:?} {:?}", ca.enrolment, ca.people, ca.tokens),
        );
    }
    for Issuer { info, keys, trusts } in &terms.issuers {
        let keys = match keys {
            IssuerKeys::Fixed(file) => file.display().to_string(),
            IssuerKeys::Followed(source, file) => {
                format!("{} {} {}", source.url, source.age_seconds_max, file.display())
            }
        };
        let trusts = trusts.clone().unwrap_or_default().to_message();
        let value = format!(
            "{} {} {keys} {} {:?} {}",
            info.url, info.audience, trusts.rule, trusts.accounts, trusts.subject_prefix
        );
        values.insert(format!("issuers.{}", info.name), value);
    }
    for it in &terms.accounts {
        values.insert(
            format!("accounts.{}", it.name),
            format!("{} {:?} {:?}", it.id, it.operators, it.keys_max),
        );
    }
    values
}

/// Gives `description` the defaults that `operator init` had when it noted `initial`.
pub fn keep_defaults(description: &mut Description, initial: &InitialValues) {
    description.terms.set_defaults(match initial.contains_key(LONG_LIFETIMES) {
        true => DefaultLifetimes::LONG,
        false => DefaultLifetimes::SHORT,
    });
}

/// The names of the values that differ from those of `operator init`.
pub fn edited_keys(initial: &InitialValues, description: &Description) -> Vec<String> {
    let mut description = description.clone();
    keep_defaults(&mut description, initial);
    let current = initial_values(&description);
    let removed = initial.keys().filter(|key| !current.contains_key(*key));
    let edited = current.keys().filter(|key| initial.get(*key) != current.get(*key));
    edited.chain(removed).cloned().collect()
}

/// Warnings about the edits since `operator init`, which the cluster does not follow.
pub fn review_edits(initial: &InitialValues, description: &Description) -> Vec<String> {
    let warning = |key: &String| {
        let remedy = match key.split('.').next().unwrap_or_default() {
            "issuing_ca" => "use `conclave certificate ca enable`",
            "issuers" => "use `conclave issuer`",
            "accounts" => "use `conclave account`",
            "domain_name" | "account" => "the value is fixed for the life of the domain",
            "shares" => "use `conclave operator deal`",
            "regions" | "survive" | "home" => "use `conclave domain`",
            _ => "use `conclave principal` to create or delete a principal, or to change its roles",
        };
        format!("{key}: the edit since `operator init` does not change the cluster; {remedy}")
    };
    edited_keys(initial, description).iter().map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
        cluster = "example"
        domain_name = "eu"
        account = "123456789012"
        shares = "2-of-3"
        operator = "alice"
        clients = { bob = ["auditor"], app = ["key-user"] }
        backup.to = "/backups/{node}"
        nodes = [
            { name = "n1", address = "n1.test", zone = "a" },
            { name = "n2", address = "n2.test", zone = "b" },
            { name = "n3", address = "n3.test", zone = "c" },
        ]"#;

    fn edited(from: &str, to: &str) -> Description {
        Description::parse(GOOD.replacen(from, to, 1).as_bytes()).unwrap()
    }

    #[test]
    fn each_probable_mistake_gets_one_warning() {
        assert!(review(&edited("", "")).is_empty());
        for (from, to, expected) in [
            ("{ name = \"n3\"", "# ", "survive no failure"),
            ("zone = \"b\"", "zone = \"a\"", "2 of the 3 nodes are in the zone a"),
            ("2-of-3", "1-of-3", "a single person"),
            ("{node}", "{name}", "backup.to: the braces stay"),
            ("\"/backups", "\"s3://backups", "leaves the key journal off"),
            ("\"/backups", "\"backups", "give an absolute path"),
            ("backup.to", "audit.archive_to = 'audit'\nbackup.to", "give an absolute path"),
            (
                "backup.to",
                "audit.archive_to = '/audit'\nbackup.to",
                "above the mount to ReadWritePaths",
            ),
        ] {
            let warnings = review(&edited(from, to));
            assert!(matches!(&warnings[..], [only] if only.contains(expected)), "{warnings:?}");
        }
    }

    fn with_ca(fields: &str) -> Description {
        edited("backup.to", &format!("issuing_ca = {{ {fields} }}\nbackup.to"))
    }

    fn client_days(description: &Description) -> u32 {
        description.terms.issuing_ca.as_ref().unwrap().client_lifetime_seconds / 86_400
    }

    #[test]
    fn a_cluster_of_version_0_5_keeps_its_lifetimes_and_sees_no_edit() {
        let initial: InitialValues = [
            ("account", "123456789012"),
            ("clients.app", "key-user"),
            ("clients.bob", "auditor"),
            ("domain_name", "eu"),
            ("home", ""),
            ("issuing_ca", "[2592000, 0] two-person [] []"),
            ("operator", "alice"),
            ("regions", ""),
            ("shares", "2-of-3"),
            ("survive", ""),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
        assert!(edited_keys(&initial, &with_ca("")).is_empty());
        assert!(edited_keys(&initial, &with_ca("client_lifetime = '30d'")).is_empty());
        assert_eq!(edited_keys(&initial, &with_ca("client_lifetime = '398d'")), ["issuing_ca"]);

        // An unfinished `operator init` goes on with the same terms, and notes the same values.
        let mut resumed = with_ca("");
        keep_defaults(&mut resumed, &initial);
        assert_eq!((client_days(&resumed), resumed.terms.defaults().issuing_ca_days), (30, 1_825));
        assert_eq!(initial_values(&resumed), initial);
    }

    #[test]
    fn a_new_cluster_gets_the_long_lifetimes() {
        let new = with_ca("");
        assert_eq!((client_days(&new), new.terms.defaults().issuing_ca_days), (398, 4_018));
        let initial = initial_values(&new);
        assert!(edited_keys(&initial, &with_ca("client_lifetime = '398d'")).is_empty());
        let pinned = with_ca("client_lifetime = '30d'");
        assert_eq!(edited_keys(&initial, &pinned), ["issuing_ca"]);
        assert_eq!(edited_keys(&initial_values(&pinned), &new), ["issuing_ca"]);
    }

    #[test]
    fn an_edit_that_only_init_reads_gets_a_warning() {
        let initial = initial_values(&edited("", ""));
        assert!(review_edits(&initial, &edited("/backups", "/other")).is_empty());
        for (from, to, key) in [
            ("\"eu\"", "\"us\"", "domain_name:"),
            ("2-of-3", "3-of-5", "shares:"),
            ("bob = [\"auditor\"], ", "", "clients.bob:"),
            ("key-user", "auditor", "clients.app:"),
            ("{ bob", "{ dave = [], bob", "clients.dave:"),
        ] {
            let warnings = review_edits(&initial, &edited(from, to));
            assert!(matches!(&warnings[..], [only] if only.starts_with(key)), "{warnings:?}");
        }
    }
}
