//! The clients that a restore locks out.
//!
//! A client has its certificate and the pair from before its last renewal. It recovers by itself
//! if the backup has the record of one of them, and that certificate has not expired.

use std::collections::{BTreeMap, BTreeSet};

use conclave_audit::accounts::caller_account;
use conclave_audit::action::AuditAction;
use conclave_audit::parameters::{
    EXTENDS, MARKED, REPLACED_PERSON, REPLACES, ROLES, SUCCESSOR, parameter,
};
use conclave_kms::access::BuiltInRole;
use conclave_pki::{PrincipalName, lineage::parse_serial};
use conclave_proto::CertificateState;
use conclave_proto::audit::{Entry, Outcome};
use conclave_proto::v1::CertificateInfo;
use serde_json::{Value, json};

use crate::change_list::in_account;
use crate::text::utc;

/// Why a client cannot recover by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lockout {
    Expired,
    RenewedTwice,
    Approved,
    Replaced,
    Enrolled,
}

impl Lockout {
    fn name(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::RenewedTwice => "renewed-twice",
            Self::Approved => "approved",
            Self::Replaced => "replaced",
            Self::Enrolled => "enrolled",
        }
    }

    fn explanation(self) -> &'static str {
        match self {
            Self::Expired => "its newest certificate in the backup has expired",
            Self::RenewedTwice => "has renewed more than once since the backup",
            Self::Approved => "has got its certificate from the share holders after the backup",
            Self::Replaced => {
                "its replaced credentials work again; revoke them before clients return"
            }
            Self::Enrolled => "has enrolled after the backup",
        }
    }
}

/// The clients that need a new token after a restore.
#[derive(Default)]
pub struct LockedOutClients {
    by_name: BTreeMap<String, Lockout>,
    /// The serials of the valid certificates in the backup, by name.
    valid_serials: BTreeMap<String, Vec<String>>,
    /// The roles of the principals that the backup lacks.
    new_roles: BTreeMap<String, Vec<PrincipalName>>,
    /// Those of them who have enrolled with a mark.
    people: BTreeSet<String>,
    /// The marked people whose names have got a new key, and whether as a successor.
    replaced_people: BTreeMap<String, bool>,
    /// The number of machines that have joined a principal after its first.
    further_machines: BTreeMap<String, usize>,
    /// The clients that were operators at a renewal.
    operators: BTreeSet<String>,
    /// The ids of the further accounts, by the names of their clients.
    accounts: BTreeMap<String, String>,
    /// The serials of the issuances after the backup.
    lost_serials: BTreeSet<String>,
    /// The first expiry among the newest certificates of the other clients.
    deadline_ms: Option<u64>,
}

impl LockedOutClients {
    /// Takes the `inventory` of the backup, with the states at the time of the backup.
    pub fn add_inventory(&mut self, inventory: &[CertificateInfo], now_ms: u64) {
        let mut newest: BTreeMap<&str, &CertificateInfo> = BTreeMap::new();
        // A certificate without rights never renews, and is no credential of a principal.
        let clients = inventory.iter().filter(|it| it.kind == "client" && !it.has_no_rights);
        for it in clients.filter(|it| it.token.is_none()) {
            if it.is_in(CertificateState::Valid) {
                let serial = parse_serial(&it.serial).filter(|_| it.not_after_ms >= now_ms);
                self.valid_serials.entry(it.name.clone()).or_default().extend(serial);
                let other = newest.entry(&it.name).or_insert(it);
                // Dates have whole seconds, so a renewal can share the date of its predecessor.
                let order = |it: &CertificateInfo| (it.not_before_ms, it.issued_by_domain);
                if order(it) > order(other) {
                    *other = it;
                }
            }
        }
        for (name, certificate) in newest {
            let end_ms = certificate.not_after_ms;
            if end_ms < now_ms {
                self.add(name, Lockout::Expired);
            } else if certificate.issued_by_domain {
                self.deadline_ms = Some(self.deadline_ms.map_or(end_ms, |it| it.min(end_ms)));
            }
        }
    }

    /// Takes an audit entry that the restore undoes. The entries of a history come in order.
    pub fn add_entry(&mut self, entry: &Entry) {
        let name = entry.resources.iter().find_map(|it| it.strip_prefix("principal/"));
        let Some(name) = name.filter(|_| entry.outcome() == Outcome::Success) else { return };
        let is_enrolment = match AuditAction::of(entry) {
            Some(AuditAction::EnrolClient) => true,
            Some(AuditAction::RenewCertificate) => false,
            // Its caller is another client, and it changes neither roles nor a mark.
            Some(AuditAction::IssueCertificate) if parameter(entry, "Serial").is_some() => {
                self.add(name, Lockout::Approved);
                return;
            }
            _ => return,
        };
        self.accounts.extend(caller_account(entry).map(|id| (name.to_owned(), id.to_owned())));
        if entry.roles.iter().any(|role| role == BuiltInRole::Operator.name()) {
            self.operators.insert(name.to_owned());
        }
        if is_enrolment && parameter(entry, REPLACES).is_some() {
            self.add(name, Lockout::Replaced);
            if parameter(entry, REPLACED_PERSON).is_some() {
                self.replaced_people.insert(name.to_owned(), parameter(entry, SUCCESSOR).is_some());
            }
        } else if is_enrolment && parameter(entry, EXTENDS).is_some() {
            *self.further_machines.entry(name.to_owned()).or_default() += 1;
            if self.by_name.get(name) != Some(&Lockout::Replaced) {
                self.add(name, Lockout::Enrolled);
            }
        } else if is_enrolment {
            // The repetition of an enrolment has no roles, and creates no principal.
            if let Some(roles) = parameter(entry, ROLES) {
                let roles = roles.split(',').filter_map(|role| role.parse().ok()).collect();
                self.new_roles.insert(name.to_owned(), roles);
                self.people.extend(parameter(entry, MARKED).map(|_| name.to_owned()));
                self.add(name, Lockout::Enrolled);
            } else if !self.by_name.contains_key(name) {
                self.add(name, Lockout::Enrolled);
            }
        } else if parameter(entry, "RenewedFrom").is_some_and(|it| self.lost_serials.contains(it)) {
            self.add(name, Lockout::RenewedTwice);
        }
        self.lost_serials.extend(parameter(entry, "Serial").map(str::to_owned));
    }

    /// People paste the commands into a shell, so only a checked name goes into the list.
    fn add(&mut self, name: &str, cause: Lockout) {
        if name.parse::<PrincipalName>().is_ok() {
            let known = self.by_name.entry(name.to_owned()).or_insert(cause);
            *known = cause.max(*known);
        }
    }

    fn command(&self, name: &str) -> String {
        let further = self.further_machines.get(name);
        let with_first =
            further.map(|count| format!(" --machines {}", count + 1)).unwrap_or_default();
        if let Some(roles) = self.new_roles.get(name) {
            let flags = roles.iter().map(|role| format!(" --role {role}"));
            let person = self.people.contains(name).then(|| " --person FINGERPRINT".to_owned());
            let flags = flags.chain(person).collect::<Vec<_>>().concat();
            self.in_account_of(
                name,
                format!("conclave certificate token {name}{flags}{with_first}"),
            )
        } else if let Some(count) = further.filter(|_| self.by_name[name] != Lockout::Replaced) {
            self.in_account_of(
                name,
                format!("conclave certificate token {name} --machines {count}"),
            )
        } else if let Some(is_successor) = self.replaced_people.get(name) {
            let successor = if *is_successor { " --successor" } else { "" };
            self.in_account_of(
                name,
                format!(
                    "conclave certificate token {name} --replace --person FINGERPRINT{successor}"
                ),
            )
        } else if self.operators.contains(name) || self.by_name[name] == Lockout::Approved {
            format!("conclave pki issue client {name}")
        } else {
            self.in_account_of(
                name,
                format!("conclave certificate token {name} --replace{with_first}"),
            )
        }
    }

    fn in_account_of(&self, name: &str, command: String) -> String {
        in_account(command, self.accounts.get(name).map(String::as_str))
    }

    /// A new token needs a second person, who may be held. One operator can revoke at once.
    fn revocations(&self, name: &str, cause: Lockout) -> Vec<String> {
        let serials = self.valid_serials.get(name).filter(|_| cause == Lockout::Replaced);
        let revoke = |serial| format!("conclave certificate revoke {serial} --principal {name}");
        serials.into_iter().flatten().map(|it| self.in_account_of(name, revoke(it))).collect()
    }

    /// Empty if the restore affects no client.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        if !self.by_name.is_empty() {
            text += "\nThese clients need a new token. A marked person needs --replace with --person, \
                     if the terms allow it. Other operators and approvers need `conclave pki issue`, \
                     which the share holders approve; the offline CA is the last resort:\n";
        }
        for (name, cause) in &self.by_name {
            text += &format!("  {name}: {}\n", cause.explanation());
            for command in self.revocations(name, *cause).iter().chain([&self.command(name)]) {
                text += &format!("    {command}\n");
            }
        }
        if let Some(deadline_ms) = self.deadline_ms {
            text += &format!(
                "\nA client that has renewed once since the backup falls back on its previous \
                 certificate, and renews again. The first of these certificates expires at {}.\n",
                utc(deadline_ms)
            );
        }
        text
    }

    /// An array with the name, the cause and the command for each client.
    pub fn to_json(&self) -> Value {
        let describe = |(name, cause): (&String, &Lockout)| {
            let mut json =
                json!({ "name": name, "cause": cause.name(), "command": self.command(name) });
            if *cause == Lockout::Replaced {
                json["revocations"] = json!(self.revocations(name, *cause));
            }
            json
        };
        self.by_name.iter().map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::Pair;

    use super::*;

    fn certificate(name: &str, state: &str, not_after_ms: u64) -> CertificateInfo {
        CertificateInfo {
            kind: "client".to_owned(),
            name: name.to_owned(),
            serial: format!("{not_after_ms}"),
            state: state.to_owned(),
            issued_by_domain: true,
            not_before_ms: not_after_ms - 1_000,
            not_after_ms,
            ..Default::default()
        }
    }

    fn issuance(action: &str, name: &str, parent: &str, serial: &str) -> Entry {
        let pair = |name: &str, value: &str| Pair { name: name.into(), value: value.into() };
        Entry {
            action: action.to_owned(),
            resources: vec![format!("principal/{name}")],
            parameters: vec![pair("RenewedFrom", parent), pair("Serial", serial)],
            outcome: Outcome::Success.into(),
            ..Default::default()
        }
    }

    #[test]
    fn only_clients_without_a_recorded_and_valid_pair_need_a_token() {
        let mut clients = LockedOutClients::default();
        let inventory = [
            certificate("late", "valid", 4_000),
            certificate("once", "valid", 4_000),
            certificate("once", "valid", 9_000),
            certificate("gone", "principal-removed", 4_000),
            certificate("stolen", "valid", 9_500),
            certificate("twice", "valid", 10_000),
        ];
        clients.add_inventory(&inventory, 5_000);
        let enrolment = |name: &str, parameters: &[(&str, &str)]| {
            let mut entry = issuance("EnrolClient", name, "06", "07");
            let pairs = parameters.iter().map(|it| Pair { name: it.0.into(), value: it.1.into() });
            entry.parameters.extend(pairs);
            entry
        };
        let of_operator = Entry {
            roles: vec!["operator".to_owned()],
            ..issuance("RenewCertificate", "olga", "04", "0b")
        };
        for entry in [
            issuance("RenewCertificate", "once", "01", "02"),
            issuance("RenewCertificate", "twice", "03", "04"),
            issuance("RenewCertificate", "twice", "04", "05"),
            of_operator,
            enrolment("new", &[(ROLES, "auditor,key-user")]),
            enrolment("new", &[(ROLES, "auditor,key-user"), (REPLACES, "true")]),
            enrolment("stolen", &[(ROLES, "key-user"), (REPLACES, "true")]),
            issuance("RenewCertificate", "new", "07", "08"),
            issuance("EnrolClient", "$(id)", "09", "0a"),
        ] {
            clients.add_entry(&entry);
        }
        let listed = |name: &str, cause: &str, flag: &str| {
            let command = format!("conclave certificate token {name} {flag}");
            json!({ "name": name, "cause": cause, "command": command })
        };
        let mut replaced = listed("stolen", "replaced", "--replace");
        replaced["revocations"] = json!(["conclave certificate revoke 9500 --principal stolen"]);
        let expected = json!([
            listed("late", "expired", "--replace"),
            listed("new", "enrolled", "--role auditor --role key-user"),
            { "name": "olga", "cause": "renewed-twice", "command": "conclave pki issue client olga" },
            replaced,
            listed("twice", "renewed-twice", "--replace"),
        ]);
        assert_eq!(clients.to_json(), expected);
        assert!(clients.to_text().contains(&format!("expires at {}", utc(9_000))));
    }

    #[test]
    fn share_holders_and_colleagues_repeat_what_the_restore_undoes() {
        let with = |action: &str, name: &str, parameters: &[&str]| {
            let mut entry = issuance(action, name, "01", "02");
            let pairs =
                parameters.iter().map(|it| Pair { name: (*it).into(), value: "true".into() });
            entry.parameters.extend(pairs);
            entry
        };
        let mut clients = LockedOutClients::default();
        let of_link =
            CertificateInfo { has_no_rights: true, ..certificate("link", "valid", 4_000) };
        clients.add_inventory(&[of_link], 5_000);
        for entry in [
            with("PrepareCertificate", "asked", &[ROLES, MARKED]),
            with("IssueCertificate", "ada", &[ROLES, MARKED]),
            with("IssueCertificate", "scraper", &[]),
            with("EnrolClient", "ben", &[ROLES, REPLACES, REPLACED_PERSON]),
            Entry { roles: vec!["operator".to_owned()], ..with("RenewCertificate", "ben", &[]) },
            with("EnrolClient", "cy", &[ROLES, REPLACES, REPLACED_PERSON, SUCCESSOR]),
            Entry { resources: vec!["node/n4".to_owned()], ..with("IssueCertificate", "n4", &[]) },
        ] {
            clients.add_entry(&entry);
        }
        let describe = |(name, cause): (&String, &Lockout)| {
            format!("{}: {}", cause.name(), clients.command(name))
        };
        assert_eq!(
            Vec::from_iter(clients.by_name.iter().map(describe)),
            [
                "approved: conclave pki issue client ada",
                "replaced: conclave certificate token ben --replace --person FINGERPRINT",
                "replaced: conclave certificate token cy --replace --person FINGERPRINT --successor",
                "approved: conclave pki issue client scraper",
            ]
        );
    }

    #[test]
    fn the_new_token_has_the_kind_of_the_lost_one() {
        for (enrolments, flags) in [
            (&[EXTENDS, EXTENDS][..], "--machines 2"),
            (&["", EXTENDS], "--role web --machines 2"),
            (&[REPLACES, EXTENDS], "--replace --machines 2"),
            (&[MARKED], "--role web --person FINGERPRINT"),
        ] {
            let mut clients = LockedOutClients::default();
            for kind in enrolments {
                let mut entry = issuance("EnrolClient", "app", "01", "02");
                entry.parameters.extend(
                    [(ROLES, "web"), (kind, "true")]
                        .map(|(name, value)| Pair { name: name.into(), value: value.into() }),
                );
                clients.add_entry(&entry);
            }
            assert_eq!(clients.command("app"), format!("conclave certificate token app {flags}"));
        }
    }
}
