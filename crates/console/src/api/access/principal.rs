//! Shows, creates, changes and removes one principal.

use conclave_analysis::enrolments::Enrolments;
use conclave_client::{Client, ClientError};
use conclave_inspect::calls::{ACCESS_DENIED, except};
use conclave_inspect::enrolments::{fetch_inventory_if_any, fetch_principals};
use conclave_proto::v1::{
    CreatePrincipalRequest, DeletePrincipalRequest, GetIssuingCaRequest, SetPrincipalRolesRequest,
};
use conclave_proto::{CaState, Exception};
use serde::{Deserialize, Serialize};

use super::listings::{Certificate, Principal};
use super::steps::{Step, certify_offline};
use crate::api::{action::Action, call::Call};
use crate::{command::Command, error::CallError, web::response::CallResult};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct NameRequest {
    pub(super) name: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct CreateRequest {
    name: String,
    roles: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct SetRolesRequest {
    name: String,
    roles: Vec<String>,
    /// The roles that the page has shown.
    stored: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct RemoveRequest {
    name: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct PrincipalDetails {
    principal: Option<Principal>,
    certificates: Option<Vec<Certificate>>,
    has_let_in: Vec<String>,
    /// Null if the domain can make a token instead.
    offline_steps: Option<[Step; 2]>,
}

/// A name can have a token before it has a principal, and certificates after its removal.
pub(in crate::api) async fn show(
    call: Call,
    NameRequest { name }: NameRequest,
) -> CallResult<PrincipalDetails> {
    let principals = fetch_principals(call.client()).await?;
    let inventory = except(ACCESS_DENIED, fetch_inventory_if_any(call.client()).await)?;
    let certificates = inventory.as_ref().map(|inventory| {
        let own = inventory.iter().filter(|it| it.kind == "client" && it.name == name);
        own.map(Certificate::from).collect()
    });
    let principal = principals.iter().find(|it| it.name == name);
    let is_offline =
        principal.is_some() && inventory.is_some() && lacks_issuing_ca(call.client()).await?;
    let enrolments = Enrolments::new(&principals, &inventory.unwrap_or_default());
    let has_let_in: Vec<_> = enrolments.with_consent_of(&name).map(|it| it.name.clone()).collect();
    Ok(PrincipalDetails {
        principal: principal.map(Principal::from),
        certificates,
        has_let_in,
        offline_steps: is_offline.then(|| certify_offline(&name, &call.domain)),
    })
}

/// False if the person may not know.
async fn lacks_issuing_ca(client: &Client) -> Result<bool, ClientError> {
    match except(ACCESS_DENIED, client.get_issuing_ca(GetIssuingCaRequest {}).await) {
        Ok(reply) => Ok(reply.is_some_and(|it| !it.value.is_in(CaState::Active))),
        Err(error) if error.name() == Exception::UnsupportedOperation.name() => Ok(true),
        Err(error) => Err(error),
    }
}

impl Action for CreateRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        vec![Command::new("principal create").argument(&self.name).options("role", &self.roles)]
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        let Self { name, roles } = self;
        let request = CreatePrincipalRequest { name, roles, ..Default::default() };
        call.client().create_principal(request).await?;
        Ok(())
    }
}

impl Action for SetRolesRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        let command = Command::new("principal set-roles")
            .argument(&self.name)
            .options("role", &self.roles)
            .flag_if("none", self.roles.is_empty());
        vec![command]
    }

    fn phrase(&self) -> Option<String> {
        Some(format!("change {}", self.name))
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        let Self { name, roles, stored } = self;
        // The call replaces all roles, so an old page would give back a role that was taken away.
        let principals = fetch_principals(call.client()).await?;
        if principals.iter().any(|it| it.name == name && it.roles != stored) {
            return Err(CallError::not_done(
                "Somebody has changed these roles meanwhile. Nothing was changed; reload the page.",
            ));
        }
        call.client().set_principal_roles(SetPrincipalRolesRequest { name, roles }).await?;
        Ok(())
    }
}

impl Action for RemoveRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        vec![Command::new("principal remove").argument(&self.name)]
    }

    fn phrase(&self) -> Option<String> {
        Some(format!("remove {}", self.name))
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        call.client().delete_principal(DeletePrincipalRequest { name: self.name }).await?;
        Ok(())
    }
}
