//! Chooses the keys of a service, creates its role, and tells how far the service has come.

use conclave_analysis::Pair;
use conclave_analysis::access::{
    Kinds, Manifest, SERVICE_POLICY_NAME, ServiceRights, is_key_arn, service_actions,
};
use conclave_analysis::account::CallerAccount;
use conclave_analysis::key_query::describe_omissions;
use conclave_client::ClientError;
use conclave_inspect::InspectError;
use conclave_inspect::access::load;
use conclave_inspect::calls::{ACCESS_DENIED, describe_key, except, search_keys};
use conclave_inspect::enrolments::fetch_inventory_if_any;
use conclave_kms::KeyId;
use conclave_pki::PrincipalName;
use conclave_proto::v1::{self, KeyMetadata};
use conclave_proto::{CaState, CertificateState, Exception};
use serde::{Deserialize, Serialize};

use super::key_effects::{KeyEffect, find_effects};
use super::principal::NameRequest;
use super::steps::{ServiceSteps, Step};
use crate::api::{action::Action, call::Call};
use crate::{command::Command, error::CallError, web::response::CallResult};

const KEYS_FOUND_MAX: i32 = 10;
/// For a key that the person may not describe, such as one of another account.
const COMMON_ACTIONS: [&str; 9] = [
    "Encrypt",
    "Decrypt",
    "GenerateDataKey",
    "Sign",
    "Verify",
    "GenerateMac",
    "VerifyMac",
    "DescribeKey",
    "GetPublicKey",
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct SearchRequest {
    search: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct RoleRequest {
    name: String,
    rights: ServiceRights,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Trust {
    issuer: String,
    subject: String,
    claims: Vec<Pair>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct KeyChoices {
    items: Vec<KeyChoice>,
    notes: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct KeyChoice {
    arn: String,
    aliases: Vec<String>,
    tags: Vec<Pair>,
    actions: Vec<&'static str>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct ServicePreview {
    effects: Vec<KeyEffect>,
    present_roles: Option<Vec<String>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct ServiceDetails {
    policies: Vec<String>,
    can_enrol: bool,
    holders: Vec<String>,
    steps: Vec<Step>,
    issuers: Vec<String>,
    trusts: Vec<Trust>,
    workload_step: Step,
    effects: Option<Vec<KeyEffect>>,
}

/// Finds keys by a part of their alias, or one key by its id or ARN.
pub(in crate::api) async fn find_keys(
    call: Call,
    SearchRequest { search }: SearchRequest,
) -> CallResult<KeyChoices> {
    let client = call.client();
    let only = |key: KeyChoice| CallResult::Ok(KeyChoices { items: vec![key], notes: Vec::new() });
    if is_key_arn(&search) {
        return only(match except(ACCESS_DENIED, describe_key(client, &search).await)? {
            Some(key) => KeyChoice::from(&key),
            None => KeyChoice {
                arn: search,
                aliases: Vec::new(),
                tags: Vec::new(),
                actions: COMMON_ACTIONS.to_vec(),
            },
        });
    }
    if KeyId::parse(&search).is_some() {
        return only(KeyChoice::from(&describe_key(client, &search).await?));
    }
    let part = search.strip_prefix("alias/").unwrap_or(&search);
    let request = v1::SearchKeysRequest {
        limit: Some(KEYS_FOUND_MAX),
        alias_contains: part.to_owned(),
        ..Default::default()
    };
    let page = match search_keys(client, request).await {
        Err(InspectError::NotDone(_)) if part.is_empty() => {
            let note = "This node is too old to search keys. Enter a whole alias, id or ARN.";
            return Ok(KeyChoices { items: Vec::new(), notes: vec![note.to_owned()] });
        }
        Err(InspectError::NotDone(_)) => {
            return only(KeyChoice::from(&describe_key(client, &format!("alias/{part}")).await?));
        }
        result => result?,
    };
    let described = page.keys.iter().filter_map(|key| key.key_metadata.as_ref());
    let items: Vec<_> = described.map(KeyChoice::from).collect();
    let mut notes = describe_omissions(&page);
    // The keys that the person may not describe come last.
    if items.len() < page.keys.len() {
        notes.push("You may not describe the other keys, but can enter their ARNs.".to_owned());
    } else if page.next_marker.is_some() {
        let shown = items.len();
        notes.push(format!("These are {shown} of {} keys. Search to find the others.", page.total));
    }
    Ok(KeyChoices { items, notes })
}

/// The effect of a role that does not exist yet. A role's name stays taken for ever, so this call
/// refuses a name that is known to be unfit for a principal. `None` if the service exists.
pub(in crate::api) async fn preview(
    call: Call,
    request: RoleRequest,
) -> CallResult<Option<ServicePreview>> {
    request.check()?;
    let RoleRequest { name, rights } = request;
    let model = load(call.client(), Kinds::ALL, &Manifest::default()).await?;
    if let CallerAccount::Further { name: account, .. } = &model.account
        && !name.starts_with(&format!("{account}."))
    {
        return Err(CallError::invalid(format!("In your account, names begin with `{account}.`")));
    }
    if let Some(role) = model.role(&name) {
        if role.info().policies.contains_key(SERVICE_POLICY_NAME) {
            return Ok(None);
        }
        return Err(CallError::not_done(format!("A role is named {name}. Choose another name.")));
    }
    // Only its certificates tell of a removed principal.
    let inventory = except(ACCESS_DENIED, fetch_inventory_if_any(call.client()).await)?;
    let is_removed =
        |it: &v1::CertificateInfo| it.name == name && it.is_in(CertificateState::PrincipalRemoved);
    if inventory.iter().flatten().any(is_removed) {
        return Err(CallError::not_done(format!(
            "The principal {name} was removed, and its name stays taken. Choose another name."
        )));
    }
    let present_roles = model.principals.get(&name).map(|it| it.roles.clone());
    let effects = find_effects(call.client(), model, &name, &rights).await?;
    Ok(Some(ServicePreview { effects, present_roles }))
}

pub(in crate::api) async fn show(
    call: Call,
    NameRequest { name }: NameRequest,
) -> CallResult<ServiceDetails> {
    let client = call.client();
    let model = load(client, Kinds::ALL, &Manifest::default()).await?;
    // The name goes into lines for a shell, where it must not become a flag.
    name.parse::<PrincipalName>().map_err(CallError::invalid)?;
    let role = model.roles.get(&name).map(|role| role.info().clone());
    let role = role.filter(|role| role.policies.contains_key(SERVICE_POLICY_NAME));
    let role = role.ok_or_else(|| CallError::not_found(format!("No service is named {name}.")))?;
    let ca = if_available(client.get_issuing_ca(v1::GetIssuingCaRequest {}).await)?;
    let issuers = if_available(client.list_issuers(v1::ListIssuersRequest {}).await)?;
    let issuers = issuers.map(|reply| reply.value.issuers).unwrap_or_default();
    let can_enrol = ca.is_some_and(|reply| reply.value.is_in(CaState::Active));
    let enrols = model.principals.get(&name).map_or(can_enrol, |it| it.enrolment.is_some());
    let trusts = model.trusts.get(&name).into_iter().flatten().map(Trust::from).collect();
    let holds_role = |it: &&v1::PrincipalInfo| {
        it.roles.contains(&name) || it.temporary_roles.iter().any(|held| held.role == name)
    };
    let holders: Vec<_> =
        model.principals.values().filter(holds_role).map(|it| it.name.clone()).collect();
    let domain = model.domain.clone();
    let effects = match ServiceRights::of_role(&role) {
        Some(rights) => Some(find_effects(client, model, &name, &rights).await?),
        None => None,
    };
    let trial_key = effects.iter().flatten().find(|it| it.allows_plain_encryption());
    let steps =
        ServiceSteps { name: &name, domain: &domain, trial_key: trial_key.map(|it| &*it.arn) };
    Ok(ServiceDetails {
        policies: role.policies.keys().cloned().collect(),
        can_enrol,
        holders,
        steps: if enrols { steps.with_token() } else { steps.with_offline_ca(&call.domain) },
        issuers: issuers.iter().map(|issuer| issuer.name.clone()).collect(),
        trusts,
        workload_step: steps.with_trust(),
        effects,
    })
}

impl RoleRequest {
    fn check(&self) -> Result<(), CallError> {
        self.name.parse::<PrincipalName>().map_err(CallError::invalid)?;
        self.rights.check().map_err(CallError::invalid)
    }
}

impl Action for RoleRequest {
    type Output = ();

    fn commands(&self) -> Vec<Command> {
        // The command names the policy after its file.
        let file = format!("{SERVICE_POLICY_NAME}.json");
        let command = Command::new("role create").argument(&self.name);
        vec![command.document("policy", &file, &self.rights.to_policy())]
    }

    async fn perform(self, call: Call) -> CallResult<()> {
        self.check()?;
        let policies = [(SERVICE_POLICY_NAME.to_owned(), self.rights.to_policy())].into();
        let request = v1::CreateRoleRequest { name: self.name, policies, ..Default::default() };
        call.client().create_role(request).await?;
        Ok(())
    }
}

/// `None` without the right, or below the feature level.
fn if_available<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    let allowed = except(ACCESS_DENIED, result);
    Ok(except(Exception::UnsupportedOperation.name(), allowed)?.flatten())
}

impl From<&KeyMetadata> for KeyChoice {
    fn from(key: &KeyMetadata) -> Self {
        Self {
            arn: key.arn.clone(),
            aliases: key.aliases.clone(),
            tags: Pair::list(&key.tags),
            actions: service_actions(key),
        }
    }
}

impl From<&v1::TrustInfo> for Trust {
    fn from(trust: &v1::TrustInfo) -> Self {
        Self {
            issuer: trust.issuer.clone(),
            subject: trust.subject.clone(),
            claims: Pair::list(&trust.claims),
        }
    }
}
