//! The keys that one principal can use.
//!
//! Each key costs three audited calls. So the first page examines the keys that the principal's
//! roles name, and every page a fixed number of the others.

use conclave_analysis::access::{Access, ActionRight, Kinds, Manifest, Model, is_key_arn, uses_of};
use conclave_inspect::access::{load, load_key};
use conclave_inspect::calls::{ACCESS_DENIED, NOT_FOUND, except};
use conclave_proto::v1::{ListKeysRequest, PrincipalInfo};
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use crate::api::call::Call;
use crate::{error::CallError, web::response::CallResult};

const NAMED_KEYS_MAX: usize = 20;
const LISTED_KEYS: i32 = 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct KeysRequest {
    name: String,
    #[serde(default)]
    marker: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(in crate::api) struct UsableKeys {
    items: Vec<UsableKey>,
    next: Option<String>,
    examined: usize,
    unread: usize,
    further_named: usize,
    is_listed: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct UsableKey {
    arn: String,
    aliases: Vec<String>,
    state: String,
    actions: Vec<ActionRight>,
}

pub(in crate::api) async fn list(
    call: Call,
    KeysRequest { name, marker }: KeysRequest,
) -> CallResult<UsableKeys> {
    let client = call.client();
    let model = load(client, Kinds::ALL, &Manifest::default()).await?;
    let missing = || CallError::not_found(format!("No principal is named {name}."));
    let principal = model.principals.get(&name).ok_or_else(missing)?;
    let mut named = find_named_keys(&model, principal);
    let further_named = named.len().saturating_sub(NAMED_KEYS_MAX);
    named.truncate(NAMED_KEYS_MAX);
    let mut arns = if marker.is_empty() { named.clone() } else { Vec::new() };
    let listing = client
        .list_keys(ListKeysRequest { limit: Some(LISTED_KEYS), marker, ..Default::default() })
        .await;
    let listing = except(ACCESS_DENIED, listing)?;
    let is_listed = listing.is_some();
    let page = listing.map(|reply| reply.value).unwrap_or_default();
    arns.extend(page.keys.into_iter().map(|key| key.key_arn).filter(|arn| !named.contains(arn)));

    // Concurrent calls share the commit of their audit entries.
    let calls: Vec<_> = arns.iter().map(|arn| load_key(client, arn)).collect();
    let mut items = Vec::new();
    let mut unread = 0;
    for loaded in join_all(calls).await {
        let key = match loaded {
            Ok(key) => key,
            Err(error) if error.name() == NOT_FOUND => continue,
            Err(error) if error.name() == ACCESS_DENIED => {
                unread += 1;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        // A grant can add to the rights that the policies give.
        unread += usize::from(!key.knows_grants);
        let mut actions = model.rights_of(principal, &key, &uses_of(&key.metadata));
        actions.retain(|right| right.access != Access::Blocked);
        if !actions.is_empty() {
            let found = key.metadata;
            items.push(UsableKey {
                arn: found.arn,
                aliases: found.aliases,
                state: found.key_state,
                actions,
            });
        }
    }
    Ok(UsableKeys {
        items,
        next: page.next_marker,
        examined: arns.len(),
        unread,
        further_named,
        is_listed,
    })
}

/// The keys whose whole ARN occurs in a policy of the principal's roles.
fn find_named_keys(model: &Model, principal: &PrincipalInfo) -> Vec<String> {
    let temporary = principal.temporary_roles.iter().map(|held| &held.role);
    let roles = principal.roles.iter().chain(temporary).filter_map(|name| model.role(name));
    let texts = roles.flat_map(|role| role.info().policies.values());
    let arns = texts.flat_map(|text| text.split('"')).filter(|text| is_key_arn(text));
    let mut arns: Vec<_> = arns.map(str::to_owned).collect();
    arns.sort_unstable();
    arns.dedup();
    arns
}
