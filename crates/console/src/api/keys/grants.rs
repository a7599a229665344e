//! Lists, creates and revokes the grants of a key.

use conclave_analysis::Pair;
use conclave_proto::v1;
use serde::{Deserialize, Serialize};

use super::fields::{client_for, parse_pair, warn_of_unknown_names};
use crate::api::action::{Action, short_id};
use crate::api::call::Call;
use crate::api::output::Page;
use crate::{command::Command, error::CallError, web::response::CallResult};

const GRANTS_LISTED: i32 = 50;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct ListRequest {
    key: String,
    #[serde(default)]
    marker: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::api) struct GrantRequest {
    key: String,
    grantee: String,
    operations: Vec<String>,
    constraint: Option<ContextConstraint>,
    retiring: String,
    name: String,
    request_id: Option<String>,
}

/// What a grant demands of the encryption context.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ContextConstraint {
    /// Each is `NAME=VALUE`.
    pairs: Vec<String>,
    /// Whether the context may have no further pairs.
    is_exact: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct RevokeRequest {
    key: String,
    grant: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct CreatedGrant {
    id: String,
    warnings: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct Grant {
    id: String,
    name: Option<String>,
    grantee: String,
    retiring: Option<String>,
    operations: Vec<String>,
    context: Vec<Pair>,
    context_subset: Vec<Pair>,
    created_ms: u64,
}

pub(in crate::api) async fn page(call: Call, request: ListRequest) -> CallResult<Page<Grant>> {
    let request = v1::ListGrantsRequest {
        key_id: request.key,
        limit: Some(GRANTS_LISTED),
        marker: request.marker,
        ..Default::default()
    };
    let page = call.client().list_grants(request).await?.value;
    let items = page.grants.into_iter().map(Grant::from).collect();
    Ok(Page { items, next: page.next_marker })
}

impl Action for GrantRequest {
    type Output = CreatedGrant;

    fn commands(&self) -> Vec<Command> {
        let mut command = Command::new("grant create")
            .argument(&self.key)
            .option("grantee", &self.grantee)
            .options("operation", &self.operations)
            .option_unless_empty("retiring", &self.retiring)
            .option_unless_empty("name", &self.name);
        if let Some(ContextConstraint { pairs, is_exact }) = &self.constraint {
            command = command.options(if *is_exact { "context" } else { "context-subset" }, pairs);
        }
        vec![command]
    }

    async fn perform(self, call: Call) -> CallResult<CreatedGrant> {
        if self.operations.is_empty() {
            return Err(CallError::invalid("Choose at least one operation."));
        }
        let constraints = self.constraint.as_ref().map(ContextConstraint::parse).transpose()?;
        let request = v1::CreateGrantRequest {
            // As on the command line, so that an approval of either request counts for both.
            constraints: Some(constraints.unwrap_or_default()),
            key_id: self.key,
            grantee_principal: self.grantee,
            retiring_principal: self.retiring,
            operations: self.operations,
            name: self.name,
            ..Default::default()
        };
        let client = client_for(&call, self.request_id.as_deref())?;
        let created = client.create_grant(request).await?.value;
        let warnings = Vec::from_iter(warn_of_unknown_names(&created.unknown_names));
        Ok(CreatedGrant { id: created.grant_id, warnings })
    }
}

impl ContextConstraint {
    fn parse(&self) -> Result<v1::GrantConstraints, CallError> {
        // The nodes would take no pairs for no constraint.
        if self.pairs.is_empty() {
            return Err(CallError::invalid("Give at least one pair of the encryption context."));
        }
        let mut constraints = v1::GrantConstraints::default();
        let pairs = match self.is_exact {
            true => &mut constraints.encryption_context_equals,
            false => &mut constraints.encryption_context_subset,
        };
        for text in &self.pairs {
            let (name, value) = parse_pair(text)?;
            if pairs.insert(name, value).is_some() {
                return Err(CallError::invalid(format!("The name in {text:?} appears twice.")));
            }
        }
        Ok(constraints)
    }
}

impl Action for RevokeRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        vec![Command::new("grant revoke").argument(&self.key).option("grant", &self.grant)]
    }

    fn phrase(&self) -> Option<String> {
        Some(format!("revoke {}", short_id(&self.grant)))
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        let request =
            v1::RevokeGrantRequest { key_id: self.key, grant_id: self.grant, dry_run: false };
        call.client().revoke_grant(request).await?;
        Ok(())
    }
}

impl From<v1::GrantListEntry> for Grant {
    fn from(grant: v1::GrantListEntry) -> Self {
        let constraints = grant.constraints.unwrap_or_default();
        Self {
            id: grant.grant_id,
            name: grant.name,
            grantee: grant.grantee_principal,
            retiring: grant.retiring_principal,
            operations: grant.operations,
            context: Pair::list(&constraints.encryption_context_equals),
            context_subset: Pair::list(&constraints.encryption_context_subset),
            created_ms: grant.creation_date_ms,
        }
    }
}
