//! Tells an approver what follows from a request.

use conclave_analysis::text::utc;
use conclave_audit::parameters::{
    DEPARTURES_SHA256, EXTENDS, MACHINES, PERSON_KEY, PLAN_SHA256, REPLACED_PERSON, REPLACES,
    SUCCESSOR, TRUSTS_SHA256,
};
use conclave_kms::Action;
use conclave_proto::v1::NameUse;
use serde_json::Value;

use super::OpenRequest;

impl OpenRequest {
    /// What an approval would allow besides the signed parts, one sentence in each line.
    pub fn consequences(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.is_for_token() && self.parameter(SUCCESSOR).is_some() {
            lines.push(
                "One approval must come from a marked operator of the first account.".to_owned(),
            );
            lines.extend(self.describe_departures());
        } else if self.info.needs_second_person {
            let who = if self.info.requires_marks {
                "marked person of the account"
            } else {
                "operator or key administrator"
            };
            lines.push(format!("One approval must come from another {who}."));
        }
        let marking = [Action::SetPrincipalMark, Action::CreateAccount, Action::AddAccountOperator]
            .map(Action::name);
        if self.info.needs_second_person && marking.contains(&self.statement.action.as_str()) {
            lines.push("Each named principal gets the mark of a person. Approve only if you know that person, and that nobody else gets its certificates.".to_owned());
        }
        if self.is_for_person() && !self.is_for_token() {
            lines.push("Each operator enrols with a key of their own. Ask each for the fingerprint yourself, and approve at the command line with one --fingerprint for each.".to_owned());
        }
        if !self.has_name_uses() {
            return lines;
        }
        let requester = &self.statement.requester;
        let colleague = self.parameter(REPLACED_PERSON).unwrap_or_default();
        lines.push(match self.parameter(REPLACES).is_some() {
            _ if self.parameter(PLAN_SHA256).is_some() => format!(
                "{requester} can run each step of the plan once. Whoever controls a step's subject gets all rights of its role. A final * stands for any rest."
            ),
            _ if !self.is_for_token() => format!(
                "Whoever controls a subject in {TRUSTS_SHA256} gets all rights of this role. A final * stands for any rest."
            ),
            true if self.is_for_person() => format!(
                "The name of the person {colleague} goes to a NEW KEY, with the mark, the roles and the grants, and all present credentials of {colleague} end. Get the fingerprint from {colleague}, never from {requester}, and approve at the command line with --fingerprint."
            ),
            false if self.is_for_person() => format!(
                "The holder of the key {PERSON_KEY} becomes a marked person. Ask that person for the fingerprint yourself, and approve at the command line with --fingerprint."
            ),
            true if self.is_for_person() => format!(
                "The holder of the key {PERSON_KEY} becomes this EXISTING marked person, whose other certificates and access keys end. Ask that person for the fingerprint yourself, and approve at the command line with --fingerprint."
            ),
            false if self.parameter(EXTENDS).is_some() => format!(
                "{requester} gets the token, and so can act as this EXISTING principal, whose other credentials stay."
            ),
            true => format!(
                "{requester} gets the token, and so can act as this EXISTING principal. Its use revokes the principal's other certificates and access keys."
            ),
            false => format!(
                "{requester} gets the token, and so can act as the new principal. An operator can change its roles later."
            ),
        });
        lines.extend(self.describe_plan());
        if let Some(count) = self.parameter(MACHINES) {
            lines.push(format!("Up to {count} machines can enrol with the token."));
        }
        lines.push(
            match self.name_uses.as_deref() {
                None => "The grants and key policies that already have this name are not shown.",
                Some([]) => "No grant and no key policy in this account has this name.",
                Some(_) => {
                    "These grants and key policies in this account already have this name, and add to its rights:"
                }
            }
            .to_owned(),
        );
        for NameUse { key_arn, place, detail } in self.name_uses.iter().flatten() {
            lines.push(format!("  {key_arn}, {place}: {detail}"));
        }
        if self.name_uses.is_some() {
            lines.push("The keys of other accounts were not read. Their grants and policies count only with a role that names that account.".to_owned());
        }
        lines
    }

    fn read_document(&self, parameter: &str) -> Option<Value> {
        self.info.documents.iter().find(|it| self.parameter_of(it) == Some(parameter))?.parse().ok()
    }

    /// A summary of the steps. The document has their claims and policies.
    fn describe_plan(&self) -> Vec<String> {
        let Some(plan) = self.read_document(PLAN_SHA256) else { return Vec::new() };
        let mut lines = Vec::new();
        for step in plan["steps"].as_array().into_iter().flatten() {
            let change = if step["action"] == Action::AddTrust.name() {
                "a new trust of"
            } else {
                "new policies, for"
            };
            for trust in step["gives_subjects"].as_array().into_iter().flatten() {
                lines.push(format!(
                    "  role {}: {change} {} at {}",
                    step["for_role"], trust["subject"], trust["issuer"]
                ));
            }
        }
        lines.push("Each step below has all policies that its role will then have, which may differ from today's. Steps that need no approval, such as removals, are not shown.".to_owned());
        lines
    }

    /// Why the requester of a successor is alone.
    fn describe_departures(&self) -> Vec<String> {
        let Some(document) = self.read_document(DEPARTURES_SHA256) else {
            return vec![
                "The node has not said what became of the other people. Do not approve.".to_owned(),
            ];
        };
        let requester = &self.statement.requester;
        let mut lines = vec![format!(
            "{requester} is the account's last person. One operator can remove all others, so ask those people why they are gone:"
        )];
        for departure in document["departures"].as_array().into_iter().flatten() {
            let [person, action, caller] =
                ["person", "action", "caller"].map(|name| departure[name].as_str().unwrap_or("?"));
            let note = if caller == requester { ", THE REQUESTER," } else { "" };
            let time = utc(departure["time_ms"].as_u64().unwrap_or(0));
            lines.push(format!("  {person}: {action} by {caller}{note} at {time}"));
        }
        for name in document["without_certificate"].as_array().into_iter().flatten() {
            lines.push(format!(
                "  {}: has a mark, but no valid certificate that the domain has seen",
                name.as_str().unwrap_or("?")
            ));
        }
        lines.push(
            "These are the latest removals since feature level 21. The audit log has all."
                .to_owned(),
        );
        lines
    }
}
