//! The description that `conclave cluster up` writes for a person who has none.

use std::fmt::Write;

use super::SAFE;
use crate::ssh_target::SshTarget;

/// The package creates this directory.
const LOCAL_BACKUPS: &str = "/var/backups/conclave";

/// A cluster on `machines`, with an agent on the first one. `location` gets the backups and the audit
/// archive. Without it, each node keeps its own backups, and an archive would free no disk.
pub fn first_description(machines: &[SshTarget], location: Option<&str>) -> String {
    let below = |name: &str| {
        let location = location?.trim_end_matches('/');
        Some(toml::Value::from(format!("{location}/{name}")))
    };
    let backups = below("backups").unwrap_or_else(|| LOCAL_BACKUPS.into());
    let archive = below("audit").map_or_else(String::new, |archive| {
        format!("audit = {{ archive_to = {archive}, local_gib = 2 }}\n")
    });
    let agent = machines.first().map(ToString::to_string).unwrap_or_default();
    let mut nodes = String::new();
    for (number, machine) in (1..).zip(machines) {
        let (name, host) = (format!("n{number}"), &machine.host);
        let ssh =
            machine.user.as_ref().map_or_else(String::new, |_| format!(", ssh = \"{machine}\""));
        // Writing to a string cannot fail.
        let _ = writeln!(
            nodes,
            "  {{ name = \"{name}\", address = \"{host}\", zone = \"{name}\"{ssh} }},"
        );
    }
    format!(
        r#"# To add nodes, clients or agents, extend this file, and run `conclave cluster up` with the safe.
cluster = "conclave"
domain_name = "local"
account = "000000000000"
shares = "1-of-1"
operator = "{SAFE}"
backup = {{ to = {backups} }}
{archive}nodes = [
{nodes}]

[clients]
admin = ["operator", "key-administrator", "auditor"]
app = ["key-user"]

[agents]
app = "{agent}"

[seal]
type = "file"
file = {{ key_file = "seal.key" }}

[issuing_ca]
node_lifetime = "90d"
people = ["admin", "{SAFE}"]
tokens = ["first-operators", "machines", "replacements", "successors"]
"#
    )
}

#[cfg(test)]
mod tests {
    use conclave_kms::access::{BuiltInRole, TokenKind};

    use super::*;
    use crate::up::administrator;
    use crate::{Description, node_config};

    #[test]
    fn the_administrator_cannot_decrypt_and_is_one_of_two_people() {
        let machines = ["root@a.test", "b.test", "2001:db8::1"].map(|it| it.parse().unwrap());
        let text = first_description(&machines, Some("/srv/it's \"ours\"/"));
        let description = Description::parse(text.as_bytes()).unwrap();
        let (name, roles) = administrator(&description);
        assert_eq!(name.as_ref(), "admin");
        assert!(!roles.contains(&BuiltInRole::KeyUser));
        assert_eq!(description.terms.issuing_ca.as_ref().unwrap().people, ["admin", SAFE]);
        let targets: Vec<_> = description.nodes.iter().map(|node| node.ssh.clone()).collect();
        assert_eq!(targets, machines);
        let config: toml::Table = node_config(&description, &description.nodes[0]).parse().unwrap();
        assert_eq!(config["backup"]["to"].as_str(), Some("/srv/it's \"ours\"/backups"));
    }

    #[test]
    fn nodes_renew_and_people_can_stay_away_and_come_back() {
        let text = first_description(&["a.test".parse().unwrap()], None);
        let ca = Description::parse(text.as_bytes()).unwrap().terms.issuing_ca.unwrap();
        let lifetimes = [ca.client_lifetime_seconds, ca.node_lifetime_seconds];
        assert_eq!(lifetimes.map(|seconds| seconds / 86_400), [398, 90]);
        assert_eq!(ca.tokens, TokenKind::ALL.map(TokenKind::name));
    }

    #[test]
    fn an_agent_needs_a_client_that_is_no_person_and_a_machine_of_its_own() {
        let text = first_description(&["a.test".parse().unwrap()], None);
        for (agents, problem) in [
            ("web = 'b.test'", "list web under `clients`"),
            ("admin = 'b.test'", "an operator or a person"),
            ("api = 'root@a.test'", "has another agent already"),
            ("api = '-b'", "agents.api: write a DNS name"),
        ] {
            let edited = text.replace("\n[agents]", &format!("api = []\n[agents]\n{agents}"));
            let error = Description::parse(edited.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }
}
