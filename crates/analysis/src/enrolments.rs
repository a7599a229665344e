//! Who has let whom in: the principals that came by enrolment, and the tokens that are still open.

use std::collections::BTreeMap;

use conclave_proto::CertificateState;
use conclave_proto::v1::{CertificateInfo, ConsentInfo, EnrolmentInfo, PrincipalInfo};
use serde::Serialize;
use serde_json::{Value, json};

use crate::text::{escaped, or_dash, utc};

/// The enrolments of a domain, by the name of the new principal.
#[derive(Debug, Default)]
pub struct Enrolments {
    /// The existing principals that have enrolled.
    pub enrolled: Vec<Enrolment>,
    /// The tokens that would enrol now, or once the rights behind them come back.
    pub open: Vec<OpenToken>,
    /// The principals that work only by access keys, and have no certificate that tells their origin.
    pub of_unknown_origin: Vec<String>,
}

/// A new principal, with those who have agreed to it.
#[derive(Debug, Clone)]
pub struct Enrolment {
    /// Of the new principal.
    pub name: String,
    /// The present roles, or those in the token.
    pub roles: Vec<String>,
    /// Empty if version 0.3 has enrolled the principal, and the inventory has forgotten the token.
    pub by: EnrolmentInfo,
}

/// An enrolment token that is neither used nor ended.
#[derive(Debug, Clone)]
pub struct OpenToken {
    /// What the token would bring about.
    pub enrolment: Enrolment,
    /// For a revocation.
    pub serial: String,
    /// Unix time.
    pub not_after_ms: u64,
    /// Whether its creator or an approver lacks the right at present.
    pub is_suspended: bool,
    /// Whether it would replace the credentials of an existing principal.
    pub replaces: bool,
    /// How many further machines it can enrol. 0 unless it is a token for machines.
    pub machines_left: u32,
}

/// An enrolment, as scripts and the console get it.
#[derive(Serialize)]
#[cfg_attr(feature = "typescript", derive(ts_rs::TS), ts(rename = "Enrolment"))]
pub struct EnrolmentJson {
    name: String,
    roles: Vec<String>,
    creator: Option<String>,
    creator_serial: Option<String>,
    approvers: Vec<String>,
    extended_by: Vec<String>,
}

impl Enrolments {
    /// Combines the whole list of principals with the whole inventory of certificates.
    pub fn new(principals: &[PrincipalInfo], inventory: &[CertificateInfo]) -> Self {
        let mut by_name: BTreeMap<&str, Vec<&CertificateInfo>> = BTreeMap::new();
        for certificate in inventory.iter().filter(|it| it.kind == "client" && !it.has_no_rights) {
            by_name.entry(&certificate.name).or_default().push(certificate);
        }
        let open = by_name.values().flatten().filter_map(|it| OpenToken::new(it)).collect();
        let mut found = Self { open, ..Self::default() };
        for principal in principals {
            let name = principal.name.clone();
            let certificates = by_name.get(name.as_str()).map_or(&[][..], Vec::as_slice);
            match principal.enrolment.clone().or_else(|| find_older_enrolment(certificates)) {
                Some(by) => {
                    found.enrolled.push(Enrolment { name, roles: principal.roles.clone(), by });
                }
                None if certificates.is_empty() && !principal.access_keys.is_empty() => {
                    found.of_unknown_origin.push(name);
                }
                None => {}
            }
        }
        found.enrolled.sort_by(|a, b| a.name.cmp(&b.name));
        found.of_unknown_origin.sort();
        found
    }

    /// The principals for which no approval is on record. Their creator may hold their credentials.
    pub fn by_one_person(&self) -> impl Iterator<Item = &Enrolment> {
        self.enrolled.iter().filter(|it| it.by.approvers.is_empty())
    }

    /// The principals whose token `principal` has created or approved.
    pub fn with_consent_of<'a>(
        &'a self,
        principal: &'a str,
    ) -> impl Iterator<Item = &'a Enrolment> {
        self.enrolled.iter().filter(move |it| it.consents().any(|by| by.principal == principal))
    }

    /// How many principals have enrolled without a record of their creator.
    pub fn count_without_creator(&self) -> usize {
        self.enrolled.iter().filter(|it| it.by.creator.is_none()).count()
    }
}

impl Enrolment {
    /// The creator, the approvers, and those who have added machines.
    pub fn consents(&self) -> impl Iterator<Item = &ConsentInfo> {
        self.by.creator.iter().chain(&self.by.approvers).chain(&self.by.extended_by)
    }

    /// One line for a terminal.
    pub fn to_text(&self) -> String {
        let creator = self.by.creator.as_ref().map_or("an unknown creator", |it| &it.principal);
        let approval = match self.approvers()[..] {
            [] => "no approval on record".to_owned(),
            ref names => format!("approved by {}", names.join(", ")),
        };
        let roles = or_dash(&self.roles.join(", "));
        let machines = match self.extenders()[..] {
            [] => String::new(),
            ref names => format!("; further machines by {}", names.join(", ")),
        };
        escaped(&format!(
            "{} (roles: {roles}), token of {creator}, {approval}{machines}",
            self.name
        ))
    }

    /// The facts of [`Self::to_text`], and the certificate of the creator.
    pub fn to_json(&self) -> Value {
        json!(self.summarize())
    }

    /// The typed form of [`Self::to_json`].
    pub fn summarize(&self) -> EnrolmentJson {
        EnrolmentJson {
            name: self.name.clone(),
            roles: self.roles.clone(),
            creator: self.by.creator.as_ref().map(|it| it.principal.clone()),
            creator_serial: self.by.creator.as_ref().map(|it| it.certificate_serial.clone()),
            approvers: self.approvers().into_iter().map(str::to_owned).collect(),
            extended_by: self.extenders().into_iter().map(str::to_owned).collect(),
        }
    }

    /// The token of an entry of the inventory, in any state.
    pub fn of_token(certificate: &CertificateInfo) -> Option<Self> {
        let token = certificate.token.clone()?;
        let by = token.enrolment.unwrap_or_default();
        Some(Self { name: certificate.name.clone(), roles: token.roles, by })
    }

    fn extenders(&self) -> Vec<&str> {
        self.by.extended_by.iter().map(|it| it.principal.as_str()).collect()
    }

    fn approvers(&self) -> Vec<&str> {
        self.by.approvers.iter().map(|it| it.principal.as_str()).collect()
    }
}

impl OpenToken {
    /// `None` for any other entry of the inventory. A node of version 0.3 tells no roles and no
    /// creator.
    pub fn new(certificate: &CertificateInfo) -> Option<Self> {
        let is_suspended = certificate.is_in(CertificateState::SuspendedToken);
        if !certificate.is_in(CertificateState::Token) && !is_suspended {
            return None;
        }
        let name = certificate.name.clone();
        let unknown = Enrolment { name, roles: Vec::new(), by: EnrolmentInfo::default() };
        Some(Self {
            enrolment: Enrolment::of_token(certificate).unwrap_or(unknown),
            serial: certificate.serial.clone(),
            not_after_ms: certificate.not_after_ms,
            is_suspended,
            replaces: certificate.token.as_ref().is_some_and(|token| token.replaces),
            machines_left: certificate
                .token
                .as_ref()
                .map_or(0, |it| it.machines.saturating_sub(it.machines_enrolled)),
        })
    }

    /// One line for a terminal.
    pub fn to_text(&self) -> String {
        let serial = escaped(&self.serial);
        let state =
            if self.is_suspended { "suspended for lack of rights, but valid" } else { "open" };
        let mut effect = if self.replaces { ", replaces its credentials" } else { "" }.to_owned();
        if self.machines_left > 0 {
            effect += &format!(", machines left: {}", self.machines_left);
        }
        format!(
            "{}{effect}; {state} until {}, serial {serial}",
            self.enrolment.to_text(),
            utc(self.not_after_ms)
        )
    }

    /// The facts of [`Self::to_text`].
    pub fn to_json(&self) -> Value {
        let mut json = self.enrolment.to_json();
        json["is_suspended"] = json!(self.is_suspended);
        json["replaces"] = json!(self.replaces);
        json["machines_left"] = json!(self.machines_left);
        json["serial"] = json!(self.serial);
        json["not_after_ms"] = json!(self.not_after_ms);
        json
    }
}

/// Version 0.3 has left the traces of an enrolment only in the inventory.
fn find_older_enrolment(certificates: &[&CertificateInfo]) -> Option<EnrolmentInfo> {
    let used =
        certificates.iter().filter(|it| it.first_use_ms != 0).find_map(|it| it.token.as_ref());
    let has_descendant = certificates.iter().any(|it| it.descends_from_token);
    used.and_then(|token| token.enrolment.clone()).or_else(|| has_descendant.then(Default::default))
}

#[cfg(test)]
mod tests {
    use conclave_proto::v1::{AccessKeyInfo, TokenInfo};

    use super::*;

    fn by(creator: &str, approvers: &[&str]) -> Option<EnrolmentInfo> {
        let consent = |name: &str| ConsentInfo { principal: name.into(), ..Default::default() };
        let approvers = approvers.iter().map(|name| consent(name)).collect();
        Some(EnrolmentInfo { creator: Some(consent(creator)), approvers, ..Default::default() })
    }

    #[test]
    fn the_enrolments_of_all_versions_are_found() {
        let principal = |name: &str| PrincipalInfo { name: name.into(), ..Default::default() };
        let principals = [
            principal("offline"),
            PrincipalInfo { enrolment: by("olga", &[]), ..principal("alone") },
            PrincipalInfo { enrolment: by("olga", &["ada"]), ..principal("approved") },
            principal("older"),
            principal("oldest"),
            PrincipalInfo { access_keys: vec![AccessKeyInfo::default()], ..principal("keys") },
        ];
        let entry = |name: &str, state: &str| CertificateInfo {
            kind: "client".into(),
            name: name.into(),
            state: state.into(),
            ..Default::default()
        };
        let token = Some(TokenInfo { enrolment: by("otto", &[]), ..Default::default() });
        let inventory = [
            entry("offline", "valid"),
            CertificateInfo { token: token.clone(), ..entry("offline", "ended-token") },
            CertificateInfo {
                token: token.clone(),
                first_use_ms: 1,
                ..entry("older", "used-token")
            },
            CertificateInfo { descends_from_token: true, ..entry("oldest", "valid") },
            CertificateInfo { token, ..entry("next", "token") },
            CertificateInfo { has_no_rights: true, ..entry("keys", "valid") },
        ];
        let found = Enrolments::new(&principals, &inventory);
        assert!(found.by_one_person().map(|it| &it.name).eq(["alone", "older", "oldest"]));
        assert!(found.with_consent_of("olga").map(|it| &it.name).eq(["alone", "approved"]));
        assert!(found.with_consent_of("ada").map(|it| &it.name).eq(["approved"]));
        assert!(found.with_consent_of("otto").map(|it| &it.name).eq(["older"]));
        assert!(found.open.iter().map(|it| &it.enrolment.name).eq(["next"]));
        assert_eq!(found.count_without_creator(), 1);
        assert_eq!(found.of_unknown_origin, ["keys"]);
    }
}
