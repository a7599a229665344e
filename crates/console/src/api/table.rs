//! The table of all actions, and the guards that each passes.
//!
//! An action has already passed the checks of Host, Origin and session, like every call. A new row
//! also needs an entry in `scripts/integrations/tests/console/actions.py`.

use std::collections::BTreeMap;

use conclave_inspect::approvals::fetch;
use futures::{FutureExt, future::BoxFuture};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Map, Value};

use self::Callers::{Certificate, Sessions};
use super::access::{certificate, principal, role, service, workload};
use super::action::Action;
use super::call::Call;
#[cfg(test)]
use super::declarations::Declarations;
use super::output::to_json;
use super::{approvals, drills, keys, policies};
use crate::command::{Command, script};
use crate::error::CallError;
use crate::web::body::malformed;
use crate::web::response::CallResult;

const ACTIONS: &[Row] = &[
    Row::of::<keys::create::CreateRequest>("keys/create", Sessions),
    Row::of::<keys::life_cycle::ChangeRequest>("keys/change", Sessions),
    Row::of::<keys::life_cycle::RotationRequest>("keys/set-rotation", Sessions),
    Row::of::<keys::labels::TagRequest>("keys/tag", Sessions),
    Row::of::<keys::labels::UntagRequest>("keys/untag", Sessions),
    Row::of::<keys::labels::DescriptionRequest>("keys/set-description", Sessions),
    Row::of::<keys::alias::AliasRequest>("keys/alias", Sessions),
    Row::of::<keys::grants::GrantRequest>("keys/grant", Sessions),
    Row::of::<keys::grants::RevokeRequest>("keys/revoke-grant", Sessions),
    Row::of::<keys::replicate::ReplicateRequest>("keys/replicate", Sessions),
    Row::of::<policies::SaveRequest>("policies/save", Sessions),
    Row::of::<service::RoleRequest>("services/create", Certificate),
    Row::of::<role::DeleteRequest>("roles/delete", Certificate),
    Row::of::<role::DistrustRequest>("roles/distrust", Certificate),
    Row::of::<workload::TrustRequest>("roles/trust", Certificate),
    Row::of::<principal::CreateRequest>("principals/create", Certificate),
    Row::of::<principal::SetRolesRequest>("principals/set-roles", Certificate),
    Row::of::<principal::RemoveRequest>("principals/remove", Certificate),
    Row::of::<certificate::TokenRequest>("certificates/token", Certificate),
    Row::of::<certificate::RevokeRequest>("certificates/revoke", Certificate),
    Row::of::<approvals::SignRequest>("approvals/approve", Certificate),
    Row::of::<approvals::RejectRequest>("approvals/reject", Certificate),
    Row::of::<drills::StartRequest>("drills/start", Certificate),
    Row::of::<drills::AbortRequest>("drills/abort", Certificate),
];

/// The length of the id of an approval request.
const APPROVAL_ID_DIGITS: usize = 32;

pub(super) struct Row {
    name: &'static str,
    callers: Callers,
    parse: fn(Value) -> Result<Parsed, CallError>,
    #[cfg(test)]
    declare: fn(&mut Declarations, &str),
}

#[derive(Clone, Copy, PartialEq)]
enum Callers {
    /// Only a personal console.
    Certificate,
    /// A team console too. The nodes let sessions change nothing but keys.
    Sessions,
}

/// An action of any type.
struct Parsed {
    commands: Vec<Command>,
    phrase: Option<String>,
    needs_certificate: bool,
    perform: Box<dyn FnOnce(Call) -> BoxFuture<'static, CallResult> + Send>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CommandRequest {
    action: String,
    parameters: Value,
}

impl Row {
    const fn of<A: Action>(name: &'static str, callers: Callers) -> Self {
        Self {
            name,
            callers,
            parse: parse::<A>,
            #[cfg(test)]
            declare: Declarations::add_call::<A::Output>,
        }
    }

    pub(super) fn find(name: &str) -> Result<&'static Self, CallError> {
        let row = ACTIONS.iter().find(|row| row.name == name);
        row.ok_or_else(|| CallError::not_found("The console has no such call; reload the page."))
    }

    pub(super) async fn perform(
        &self,
        call: Call,
        mut parameters: Map<String, Value>,
    ) -> CallResult {
        if self.callers == Certificate {
            call.certificate()?;
        }
        let typed = parameters.remove("confirm").unwrap_or_default();
        let action = (self.parse)(parameters.into())?;
        if action.needs_certificate {
            call.certificate()?;
        }
        if let Some(phrase) = action.phrase.filter(|phrase| typed != *phrase) {
            let message = format!("Nothing was changed. Type `{phrase}` to confirm.");
            return Err(CallError::new(StatusCode::BAD_REQUEST, "NotConfirmed", message));
        }
        match (action.perform)(call.clone()).await {
            Err(error) if error.is_denial_without_approval_id() => {
                let approval_id = find_approval_id(&call, &error).await;
                Err(error.with_approval_id(approval_id))
            }
            result => result,
        }
    }
}

/// For each action, whether this console can perform it.
pub(super) fn list(call: &Call) -> BTreeMap<&'static str, bool> {
    let is_possible = |row: &Row| row.callers == Sessions || call.certificate().is_ok();
    ACTIONS.iter().map(|row| (row.name, is_possible(row))).collect()
}

/// The equivalent of an action on the command line. Makes no call to the cluster.
pub(super) fn command(call: &Call, request: CommandRequest) -> CallResult<String> {
    let action = (Row::find(&request.action)?.parse)(request.parameters)?;
    Ok(script(&action.commands, call.prompt()))
}

#[cfg(test)]
pub(super) fn declare(declarations: &mut Declarations) {
    for row in ACTIONS {
        (row.declare)(declarations, row.name);
    }
}

fn parse<A: Action>(parameters: Value) -> Result<Parsed, CallError> {
    let action: A = serde_json::from_value(parameters).map_err(malformed)?;
    Ok(Parsed {
        commands: action.commands(),
        phrase: action.phrase(),
        needs_certificate: action.needs_certificate(),
        perform: Box::new(move |call| action.perform(call).map(to_json).boxed()),
    })
}

/// Searches the message of a denial for the id of an approval request, because nodes before
/// version 0.5 send no header with it. The cluster must confirm that the digits are such an id.
async fn find_approval_id(call: &Call, error: &CallError) -> Option<String> {
    let message = error.to_string();
    let mut words = message.split(|it: char| !it.is_ascii_hexdigit());
    let id = words.rfind(|word| word.len() == APPROVAL_ID_DIGITS)?.to_owned();
    let requests = fetch(call.client(), &id).await.ok()?;
    requests.iter().any(|request| request.info.id == id).then_some(id)
}
