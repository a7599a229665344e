//! Shows the policies of roles, and takes a role or a trust away.

use std::collections::BTreeMap;

use conclave_analysis::Pair;
use conclave_analysis::text::canonical;
use conclave_inspect::access::all_roles;
use conclave_proto::v1::{DeleteRoleRequest, RemoveTrustRequest};
use serde::Deserialize;

use crate::api::{action::Action, call::Call};
use crate::{command::Command, web::response::CallResult};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct PoliciesRequest {
    roles: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct DeleteRequest {
    role: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct DistrustRequest {
    role: String,
    issuer: String,
    subject: String,
    /// Without claims, the nodes remove every trust of the subject.
    claims: BTreeMap<String, String>,
}

pub(in crate::api) async fn policies(
    call: Call,
    request: PoliciesRequest,
) -> CallResult<Vec<Pair>> {
    let mut found = Vec::new();
    for role in all_roles(call.client()).await? {
        if request.roles.contains(&role.name) {
            found.extend(role.policies.iter().map(|(policy, text)| {
                Pair::new(format!("{}/{policy}", role.name), canonical(text))
            }));
        }
    }
    Ok(found)
}

impl Action for DeleteRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        vec![Command::new("role delete").argument(&self.role)]
    }

    fn phrase(&self) -> Option<String> {
        Some(format!("delete {}", self.role))
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        call.client().delete_role(DeleteRoleRequest { name: self.role }).await?;
        Ok(())
    }
}

impl Action for DistrustRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        let command = Command::new("role distrust")
            .argument(&self.role)
            .option("issuer", &self.issuer)
            .option("subject", &self.subject)
            .options("claim", self.claims.iter().map(|(name, value)| format!("{name}={value}")));
        vec![command]
    }

    fn phrase(&self) -> Option<String> {
        Some(format!("distrust {}", self.role))
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        let Self { role, issuer, subject, claims } = self;
        let request = RemoveTrustRequest { role, issuer, subject, claims };
        call.client().remove_trust(request).await?;
        Ok(())
    }
}
