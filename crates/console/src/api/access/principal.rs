//! Shows, creates, changes and removes one principal.

use conclave_analysis::access::{Kinds, Manifest};
use conclave_analysis::enrolments::Enrolments;
use conclave_inspect::access::load;
use conclave_inspect::enrolments::fetch_principals;
use conclave_kms::calendar::Records;
use conclave_proto::CaState;
use conclave_proto::v1::{
    CreatePrincipalRequest, DeletePrincipalRequest, LimitUse, ListPrincipalsRequest,
    SetPrincipalRolesRequest,
};
use serde::{Deserialize, Serialize};

use super::credentials::{Certificate, Credentials};
use super::listings::Principal;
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
    limits: Vec<Limit>,
    /// Null if the domain can make a token instead.
    offline_steps: Option<[Step; 2]>,
}

/// A limit in a role of the principal, with the uses that count now.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Limit {
    statement: String,
    effect: String,
    uses: u32,
    uses_max: u32,
}

/// A name can have a token before it has a principal, and certificates after its removal.
pub(in crate::api) async fn show(
    call: Call,
    NameRequest { name }: NameRequest,
) -> CallResult<PrincipalDetails> {
    let required = Kinds { principals: true, ..Kinds::default() };
    let model = load(call.client(), required, &Manifest::default()).await?;
    let credentials = Credentials::read(&call, &model).await?;
    let Records { principals, inventory, ca, .. } = credentials.records();
    let certificates = inventory.as_ref().map(|inventory| {
        let own = inventory.iter().filter(|it| it.kind == "client" && it.name == name);
        own.map(|it| credentials.describe_certificate(it)).collect()
    });
    let principal = model.principals.get(&name);
    let lacks_issuing_ca = ca.as_ref().is_some_and(|ca| !ca.is_in(CaState::Active));
    let is_offline = principal.is_some() && inventory.is_some() && lacks_issuing_ca;
    let enrolments = Enrolments::new(principals, inventory.as_deref().unwrap_or_default());
    let has_let_in: Vec<_> = enrolments.with_consent_of(&name).map(|it| it.name.clone()).collect();
    let limits = if principal.is_some() { fetch_limits(&call, &name).await? } else { Vec::new() };
    Ok(PrincipalDetails {
        limits,
        principal: principal.map(|it| Principal::new(it, &credentials)),
        certificates,
        has_let_in,
        offline_steps: is_offline.then(|| certify_offline(&name, &call.domain)),
    })
}

async fn fetch_limits(call: &Call, name: &str) -> CallResult<Vec<Limit>> {
    let request =
        ListPrincipalsRequest { limit: Some(1), limits_of: name.to_owned(), ..Default::default() };
    let limits = call.client().list_principals(request).await?.value.limits.into_iter();
    let copy = |LimitUse { statement, effect, uses, uses_max }| Limit {
        statement,
        effect,
        uses,
        uses_max,
    };
    Ok(limits.map(copy).collect())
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
