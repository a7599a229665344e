//! Lists, signs and rejects approval requests.

use conclave_analysis::Pair;
use conclave_analysis::text::canonical;
use conclave_audit::parameters::{LIFETIME_SECONDS, MACHINES, REPLACES, ROLES};
use conclave_crypto::sha256;
use conclave_inspect::approvals::{self, OpenRequest, OpenRequestJson};
use conclave_proto::v1::{ApproveRequest, DeleteApprovalRequest};
use serde::{Deserialize, Serialize};

use super::action::{Action, short_id};
use super::call::Call;
use crate::{command::Command, error::CallError, web::response::CallResult};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SignRequest {
    id: String,
    /// Of the statement that the person has read.
    digest: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RejectRequest {
    id: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct Approval {
    #[serde(flatten)]
    request: OpenRequestJson,
    documents: Vec<Pair>,
    consequences: Vec<String>,
    digest: String,
    token: Option<TokenTerms>,
    trust: Option<RequestedTrust>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TokenTerms {
    name: String,
    roles: Vec<String>,
    replace: bool,
    lifetime_seconds: u32,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct RequestedTrust {
    name: String,
    subject: String,
}

pub(super) async fn list(call: Call) -> CallResult<Vec<Approval>> {
    let mut requests = approvals::fetch(call.client(), "").await?;
    for request in requests.iter_mut().filter(|it| it.has_name_uses()) {
        request.name_uses = approvals::fetch_name_uses(call.client(), &request.info.id).await?;
    }
    Ok(requests.iter().map(Approval::from).collect())
}

/// Like [`list`], without the search of all keys for the names of tokens.
pub(super) async fn list_open(call: Call) -> CallResult<Vec<Approval>> {
    Ok(approvals::fetch(call.client(), "").await?.iter().map(Approval::from).collect())
}

impl Action for SignRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        vec![Command::new("approval approve").argument(&self.id)]
    }

    fn phrase(&self) -> Option<String> {
        Some(format!("approve {}", short_id(&self.id)))
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        let open = approvals::fetch_checked(call.client(), call.domain.id, &self.id).await?;
        if digest(&open) != self.digest {
            return Err(CallError::not_done(
                "The request differs from the one that you have read. Nothing was signed; reload the page.",
            ));
        }
        let signature = call.tls()?.sign(&open.message()).map_err(CallError::not_done)?;
        call.client()
            .approve(ApproveRequest { id: self.id, signature, ..Default::default() })
            .await?;
        Ok(())
    }
}

impl Action for RejectRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        vec![Command::new("approval reject").argument(&self.id)]
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        call.client().delete_approval(DeleteApprovalRequest { id: self.id }).await?;
        Ok(())
    }
}

fn digest(request: &OpenRequest) -> String {
    hex::encode(sha256(&[&request.message()]))
}

impl From<&OpenRequest> for Approval {
    fn from(request: &OpenRequest) -> Self {
        let documents = request.policies().filter_map(|document| {
            Some(Pair::new(request.parameter_of(document)?, canonical(document)))
        });
        Self {
            request: request.summarize(),
            documents: documents.collect(),
            consequences: request.consequences(),
            digest: digest(request),
            token: read_token_terms(request),
            trust: read_trust(request),
        }
    }
}

/// The parameters of the action `certificates/token` that repeat the request. `None` unless the
/// request is for an ordinary enrolment token.
fn read_token_terms(request: &OpenRequest) -> Option<TokenTerms> {
    let parameter = |name: &str| request.parameter(name);
    let resource = request.statement.resources.first().filter(|_| {
        request.is_for_token() && !request.is_for_person() && parameter(MACHINES).is_none()
    })?;
    Some(TokenTerms {
        name: resource.rsplit('/').next()?.to_owned(),
        roles: parameter(ROLES)
            .unwrap_or_default()
            .split_terminator(',')
            .map(str::to_owned)
            .collect(),
        replace: parameter(REPLACES).is_some(),
        lifetime_seconds: parameter(LIFETIME_SECONDS)?.parse::<u32>().ok()?,
    })
}

/// The role and the subject of a trust without claims, for the page that repeats the request.
fn read_trust(request: &OpenRequest) -> Option<RequestedTrust> {
    let statement = &request.statement;
    let has_claims = statement.parameters.iter().any(|pair| pair.name.starts_with("Claim."));
    let is_plain = statement.action == conclave_kms::Action::AddTrust.name() && !has_claims;
    let role = statement.resources.first().filter(|_| is_plain)?.rsplit('/').next()?.to_owned();
    Some(RequestedTrust { name: role, subject: request.parameter("Subject")?.to_owned() })
}
