//! The clients that a restore locks out.
//!
//! A client has its certificate and the pair from before its last renewal. It recovers by itself
//! if the backup has the record of one of them, and that certificate has not expired.

use std::collections::{BTreeMap, BTreeSet};

use conclave_audit::action::AuditAction;
use conclave_audit::parameters::parameter;
use conclave_pki::PrincipalName;
use conclave_proto::CertificateState;
use conclave_proto::audit::{Entry, Outcome};
use conclave_proto::v1::CertificateInfo;
use serde_json::{Value, json};

use crate::text::utc;

/// Why a client cannot recover by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lockout {
    Expired,
    RenewedTwice,
    Enrolled,
}

impl Lockout {
    fn name(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::RenewedTwice => "renewed-twice",
            Self::Enrolled => "enrolled",
        }
    }

    fn explanation(self) -> &'static str {
        match self {
            Self::Expired => "its newest certificate in the backup has expired",
            Self::RenewedTwice => "has renewed more than once since the backup",
            Self::Enrolled => "has enrolled after the backup",
        }
    }
}

/// The clients that need a new token after a restore.
#[derive(Default)]
pub struct LockedOutClients {
    by_name: BTreeMap<String, Lockout>,
    /// The names with a certificate in the backup, tokens aside.
    known: BTreeSet<String>,
    /// The serials of the issuances after the backup.
    lost_serials: BTreeSet<String>,
    /// The first expiry among the newest certificates of the other clients.
    deadline_ms: Option<u64>,
}

impl LockedOutClients {
    /// Takes the `inventory` of the backup, with the states at the time of the backup.
    pub fn add_inventory(&mut self, inventory: &[CertificateInfo], now_ms: u64) {
        let mut newest: BTreeMap<&str, &CertificateInfo> = BTreeMap::new();
        for it in inventory.iter().filter(|it| it.kind == "client" && it.token.is_none()) {
            self.known.insert(it.name.clone());
            if it.is_in(CertificateState::Valid) {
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
        let is_enrolment = match AuditAction::of(entry) {
            Some(AuditAction::EnrolClient) => true,
            Some(AuditAction::RenewCertificate) => false,
            _ => return,
        };
        let name = entry.resources.iter().find_map(|it| it.strip_prefix("principal/"));
        let Some(name) = name.filter(|_| entry.outcome() == Outcome::Success) else { return };
        if is_enrolment {
            self.add(name, Lockout::Enrolled);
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

    fn command(&self, name: &str, cause: Lockout) -> String {
        match cause == Lockout::Enrolled && !self.known.contains(name) {
            true => format!("conclave certificate token {name} --role ROLE"),
            false => format!("conclave certificate token {name} --replace"),
        }
    }

    /// Empty if the restore affects no client.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        if !self.by_name.is_empty() {
            text += "\nThese clients need a new token; an operator or an approver needs a \
                     certificate from `conclave pki issue` instead:\n";
        }
        for (name, cause) in &self.by_name {
            text += &format!("  {name}: {}\n", cause.explanation());
            text += &format!("    {}\n", self.command(name, *cause));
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
            let command = self.command(name, *cause);
            json!({ "name": name, "cause": cause.name(), "command": command })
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
            certificate("twice", "valid", 10_000),
        ];
        clients.add_inventory(&inventory, 5_000);
        for entry in [
            issuance("RenewCertificate", "once", "01", "02"),
            issuance("RenewCertificate", "twice", "03", "04"),
            issuance("RenewCertificate", "twice", "04", "05"),
            issuance("EnrolClient", "new", "06", "07"),
            issuance("RenewCertificate", "new", "07", "08"),
            issuance("EnrolClient", "$(id)", "09", "0a"),
        ] {
            clients.add_entry(&entry);
        }
        let listed = |name: &str, cause: &str, flag: &str| {
            let command = format!("conclave certificate token {name} {flag}");
            json!({ "name": name, "cause": cause, "command": command })
        };
        let expected = json!([
            listed("late", "expired", "--replace"),
            listed("new", "enrolled", "--role ROLE"),
            listed("twice", "renewed-twice", "--replace"),
        ]);
        assert_eq!(clients.to_json(), expected);
        assert!(clients.to_text().contains(&format!("expires at {}", utc(9_000))));
    }
}
