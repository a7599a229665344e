//! Reads the access configuration of the cluster into a [`Model`].

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use conclave_analysis::access::{
    DeclaredRule, Key, Keys, Kinds, Manifest, Model, OpenToken, StoredRules,
};
use conclave_analysis::account::CallerAccount;
use conclave_client::Client;
use conclave_input::time::now_ms;
use conclave_kms::{
    DomainInfo,
    access::{Role, Settings},
};
use conclave_policy::{Policy, PolicyKind};
use conclave_proto::{CertificateState, Feature};
use conclave_proto::{record, v1};
use futures::future::join_all;

use crate::{
    calls::{ACCESS_DENIED, NOT_FOUND, describe_key, except, retry_throttled},
    enrolments::{fetch_inventory, fetch_principals},
    error::InspectError,
    pages::all_pages,
};

/// Each call waits for its audit entry, and concurrent calls share one commit.
const CONCURRENT_KEYS: usize = 8;

/// Reads the `required` parts, the other parts if the caller's roles allow, and the folder's keys.
pub async fn load(
    client: &Client,
    required: Kinds,
    manifest: &Manifest,
) -> Result<Model, InspectError> {
    let identity = client.get_caller_identity(v1::GetCallerIdentityRequest {}).await?.value;
    let account = CallerAccount::of_identity(&identity);
    let caller = identity.principal.ok_or(InspectError::Protocol("the principal is missing"))?;
    let status = client.only_open().status(v1::StatusRequest { local_only: true }).await?.value;
    let node = status.nodes.into_iter().find(|node| node.id == status.answered_by);
    let mut model = Model {
        domain: DomainInfo { name: status.domain, account: identity.account },
        account,
        feature_level: status.feature_level,
        now_ms: now_ms(),
        caller: caller.name.clone(),
        node_region: node.unwrap_or_default().region,
        known: Kinds::default(),
        settings: Arc::default(),
        roles: BTreeMap::new(),
        trusts: [].into(),
        principals: [(caller.name.clone(), caller)].into(),
        keys: Keys::default(),
        open_tokens: None,
    };
    if let Some(roles) = read(&model, required.roles, "ListRoles", all_roles(client)).await? {
        let trusted = roles.iter().filter(|info| !info.trusts.is_empty());
        model.trusts = trusted.map(|info| (info.name.clone(), info.trusts.clone())).collect();
        for info in roles.into_iter().filter(|info| !info.built_in) {
            let role =
                Role::parse(info).map_err(|_| InspectError::Protocol("a role is invalid"))?;
            model.roles.insert(role.info().name.clone(), Arc::new(role));
        }
        model.known.roles = true;
    }
    let call = load_settings(client);
    if let Some(info) = read(&model, required.settings, "GetAccessSettings", call).await? {
        let parsed =
            Settings::parse_listed(info).map_err(|_| InspectError::Protocol("invalid settings"))?;
        (model.settings, model.known.settings) = (Arc::new(parsed), true);
    }
    let call = fetch_principals(client);
    if let Some(all) = read(&model, required.principals, "ListPrincipals", call).await? {
        model.principals.extend(all.into_iter().map(|info| (info.name.clone(), info)));
        model.known.principals = true;
    }
    load_declared_keys(client, manifest, &mut model).await?;
    Ok(model)
}

/// Adds the existing keys that the names in `manifest` lead to.
async fn load_declared_keys(
    client: &Client,
    manifest: &Manifest,
    model: &mut Model,
) -> Result<(), InspectError> {
    // The identifying aliases come first, so that most other names need no call.
    let mut names = Vec::from_iter(manifest.keys.keys());
    for table in manifest.keys.values() {
        names.extend(&table.aliases);
        names.extend(&table.replica_of);
    }
    // Keys with the same text share one parsed policy, which is many times larger than the text.
    let mut policies = HashMap::<String, Arc<Policy>>::new();
    for chunk in names.chunks(CONCURRENT_KEYS) {
        let mut reads = Vec::new();
        for name in chunk {
            if model.key(name).is_none() {
                reads.push(load_key_with_rotation(client, name));
            }
        }
        for read in join_all(reads).await {
            let Some(mut key) = read? else { continue };
            key.policy = Arc::clone(policies.entry(key.policy_text.clone()).or_insert(key.policy));
            model.keys.insert(key.metadata.arn.clone(), key);
        }
    }
    Ok(())
}

async fn load_key_with_rotation(client: &Client, name: &str) -> Result<Option<Key>, InspectError> {
    let Some(mut key) = except(NOT_FOUND, load_key(client, name).await)? else { return Ok(None) };
    let request = v1::GetKeyRotationStatusRequest { key_id: key.metadata.arn.clone() };
    let call = || client.get_key_rotation_status(request.clone());
    key.rotation_days = retry_throttled(client, call).await?.value.rotation_period_in_days;
    Ok(Some(key))
}

/// Reads everything that decides who can use a key, except the keys. Reads the open enrolment tokens
/// if the caller's roles allow.
pub async fn load_rights(client: &Client) -> Result<Model, InspectError> {
    let mut model = load(client, Kinds::ALL, &Manifest::default()).await?;
    let call = async {
        let open = fetch_inventory(client)
            .await?
            .into_iter()
            .filter(|it| it.is_in(CertificateState::Token));
        let token = |it: v1::CertificateInfo| OpenToken {
            name: it.name,
            serial: it.serial,
            roles: it.token.map(|token| token.roles),
        };
        Ok::<_, InspectError>(open.map(token).collect())
    };
    model.open_tokens = match Feature::Certificates.is_in(model.feature_level) {
        false => Some(Vec::new()),
        true => read(&model, false, "ListCertificates", call).await?,
    };
    Ok(model)
}

/// Adds the names of the further accounts, if there are any and the caller's roles allow.
pub async fn name_further_accounts(client: &Client, model: &mut Model) -> Result<(), InspectError> {
    let CallerAccount::First { further, .. } = model.account else { return Ok(()) };
    let call = all_pages(client, v1::ListAccountsRequest::default());
    if let Some(listed) = read(model, false, "ListAccounts", call).await? {
        let mut names: Vec<_> = listed.items.into_iter().map(|it| it.name).collect();
        names.sort_unstable();
        model.account = CallerAccount::First { further, names };
    }
    Ok(())
}

/// Reads the residency rules if the folder has rules, or has keys and the caller's roles allow.
pub async fn load_rules(
    client: &Client,
    model: &Model,
    manifest: &Manifest,
) -> Result<Option<StoredRules>, InspectError> {
    let declared = || manifest.residency.iter().flat_map(BTreeMap::values);
    if let Err(too_early) = Feature::ResidencyRules.require(model.feature_level) {
        return declared()
            .next()
            .map_or(Ok(None), |_| Err(InspectError::Invalid(too_early.to_string())));
    }
    let is_required = manifest.residency.is_some();
    if !is_required && manifest.keys.is_empty() {
        return Ok(None);
    }
    read(model, is_required, "GetResidencyRules", read_rules(client, declared())).await
}

/// Reads the links if the caller's roles allow.
pub async fn load_links(
    client: &Client,
    model: &Model,
) -> Result<Option<Vec<v1::LinkStatus>>, InspectError> {
    if let Err(too_early) = Feature::Links.require(model.feature_level) {
        return Err(InspectError::NotDone(too_early.to_string()));
    }
    let call = retry_throttled(client, || client.list_links(v1::ListLinksRequest {}));
    Ok(read(model, false, "ListLinks", call).await?.map(|reply| reply.value.links))
}

/// Reads a key with its policy, and with its grants if the caller may list the grants.
pub async fn load_key(client: &Client, name: &str) -> Result<Key, InspectError> {
    let metadata = retry_throttled(client, || describe_key(client, name)).await?;
    let request = v1::GetKeyPolicyRequest { key_id: metadata.arn.clone(), ..Default::default() };
    let policy_text =
        retry_throttled(client, || client.get_key_policy(request.clone())).await?.value.policy;
    let policy = Policy::parse(&policy_text, PolicyKind::Key)
        .map_err(|_| InspectError::Protocol("a key policy is invalid"))?;
    let arn = &metadata.arn;
    let request =
        v1::ListGrantsRequest { key_id: arn.clone(), limit: Some(100), ..Default::default() };
    let grants = except(ACCESS_DENIED, all_pages(client, request).await)?.map(|it| it.items);
    Ok(Key {
        metadata,
        policy_text,
        policy: Arc::new(policy),
        knows_grants: grants.is_some(),
        grants: grants.unwrap_or_default(),
        rotation_days: None,
    })
}

/// Skips an optional call that is certain to be denied, to keep the denial out of the audit log.
async fn read<T>(
    model: &Model,
    is_required: bool,
    operation: &str,
    call: impl Future<Output = Result<T, impl Into<InspectError>>>,
) -> Result<Option<T>, InspectError> {
    if is_required {
        return call.await.map_err(Into::into).map(Some);
    }
    match model.denial_of_caller(&format!("conclave:{operation}"), "*") {
        Some(_) => Ok(None),
        None => except(ACCESS_DENIED, call.await.map_err(Into::into)),
    }
}

/// The built-in and the stored roles.
pub async fn all_roles(client: &Client) -> Result<Vec<v1::RoleInfo>, InspectError> {
    Ok(all_pages(client, v1::ListRolesRequest::default()).await?.items)
}

/// Reads the access settings.
pub async fn load_settings(client: &Client) -> Result<v1::AccessSettings, InspectError> {
    let reply = client.get_access_settings(v1::GetAccessSettingsRequest {}).await?;
    reply.value.settings.ok_or(InspectError::Protocol("the settings are missing"))
}

/// The existing keys that violate `rules`.
pub async fn list_violations(
    client: &Client,
    rules: &[record::ResidencyRule],
) -> Result<Vec<v1::ResidencyViolation>, InspectError> {
    if rules.is_empty() {
        return Ok(Vec::new());
    }
    let request =
        v1::ListResidencyViolationsRequest { rules: rules.to_vec(), ..Default::default() };
    Ok(all_pages(client, request).await?.items)
}

async fn read_rules<'a>(
    client: &Client,
    declared: impl IntoIterator<Item = &'a DeclaredRule>,
) -> Result<StoredRules, InspectError> {
    let names = declared.into_iter().flat_map(|rule| rule.keys.iter().chain(&rule.except));
    let keys = names.cloned().collect::<BTreeSet<_>>().into_iter().collect();
    let request = v1::GetResidencyRulesRequest { keys };
    let call = || client.get_residency_rules(request.clone());
    let response = retry_throttled(client, call).await?.value;
    StoredRules::parse(response).ok_or(InspectError::Protocol("the residency rules are invalid"))
}
