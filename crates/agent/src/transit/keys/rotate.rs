//! Adds a version to a key.

use conclave_kms::{Exception, VERSIONS_MAX};
use conclave_proto::v1::{self, KeyMetadata};

use super::key::{KeyDirectory, PREVIOUS_TAG, SOURCE_TAG, TransitKey, describe, find_tag, new_tag};
use super::read::read;
use crate::cluster::{CallError, Cluster};
use crate::transit::wire::{KeyName, Reply, Result, invalid};

pub(crate) async fn rotate(keys: &KeyDirectory, name: &KeyName) -> Result<Reply> {
    let key = keys.require(name).await?;
    if key.is_symmetric() {
        keys.cluster.call(v1::RotateKeyOnDemandRequest { key_id: key.metadata.arn }).await?;
    } else {
        add_key(&*keys.cluster, &key).await?;
    }
    read(keys, name).await
}

/// An alias is created only once, so a version never has two keys. Only the last step shows the new
/// version, and the next rotation completes an interrupted rotation.
async fn add_key(cluster: &dyn Cluster, key: &TransitKey) -> Result<()> {
    let current = &key.metadata;
    // The new version would be an ordinary key, which signs without the HSM.
    if current.origin == "EXTERNAL_KEY_STORE" {
        return Err(invalid(
            "a key pair in a key store does not rotate; create a pair in the HSM, and a key for it with `conclave key create --hsm`",
        ));
    }
    key.require_enabled()?;
    if key.latest == VERSIONS_MAX {
        return Err(invalid(format!(
            "a key has at most {VERSIONS_MAX} versions; create a new key"
        )));
    }
    if current.multi_region {
        return Err(invalid(
            "the replicas of this multi-region key would lack a new version; create and replicate a new key",
        ));
    }
    let alias = key.name.version_alias(key.latest);
    if !current.aliases.contains(&alias) {
        let request = v1::CreateAliasRequest {
            alias_name: alias.clone(),
            target_key_id: current.arn.clone(),
        };
        let created = cluster.call(request).await.map(drop);
        check_target(cluster, &alias, created, |target| target.arn == current.arn).await?;
    }
    let alias = key.name.version_alias(key.latest + 1);
    let mut request =
        v1::CreateKeyRequest { alias: alias.clone(), ..inherit(cluster, current).await? };
    request.tags.push(new_tag(PREVIOUS_TAG, &current.key_id));
    let created = cluster.call(request).await.map(drop);
    let is_successor =
        |target: &KeyMetadata| find_tag(target, PREVIOUS_TAG) == Some(&current.key_id);
    let next = check_target(cluster, &alias, created, is_successor).await?;
    if let Some(rule) =
        current.residency_rules.iter().find(|rule| !next.residency_rules.contains(rule))
    {
        return Err(invalid(format!(
            "add the new version {} to the residency rule {rule}, and rotate again",
            next.arn
        )));
    }
    cluster
        .call(v1::UpdateAliasRequest { alias_name: key.name.alias(), target_key_id: next.arn })
        .await?;
    Ok(())
}

/// The request for a key with the policy and the tags of `current`, so that a new version opens the
/// transit key to nobody.
pub(crate) async fn inherit(
    cluster: &dyn Cluster,
    current: &KeyMetadata,
) -> Result<v1::CreateKeyRequest, CallError> {
    let request = v1::GetKeyPolicyRequest { key_id: current.arn.clone(), ..Default::default() };
    let policy = cluster.call(request).await?.policy;
    // A statement for this key alone, above all a Deny, would not hold for the copy.
    if policy.contains(&current.key_id) {
        let message = "the key policy names the key's own id, and so does not fit a new version; write \"Resource\": \"*\"".to_owned();
        return Err(CallError::Refused {
            name: Exception::Validation.name().to_owned(),
            cause: None,
            message,
        });
    }
    let mut tags = current.tags.clone();
    tags.retain(|tag| ![PREVIOUS_TAG, SOURCE_TAG].contains(&tag.tag_key.as_str()));
    Ok(v1::CreateKeyRequest {
        policy,
        tags,
        description: current.description.clone(),
        key_spec: current.key_spec.clone(),
        key_usage: current.key_usage.clone(),
        ..Default::default()
    })
}

/// The key of `alias`, which this rotation or another rotation has `created`.
async fn check_target(
    cluster: &dyn Cluster,
    alias: &str,
    created: Result<(), CallError>,
    is_expected: impl Fn(&KeyMetadata) -> bool,
) -> Result<KeyMetadata> {
    created
        .or_else(|error| if error.is(Exception::AlreadyExists) { Ok(()) } else { Err(error) })?;
    let target = describe(cluster, alias.to_owned())
        .await?
        .filter(|target| target.enabled && is_expected(target));
    target.ok_or_else(|| {
        invalid(format!(
            "{alias} names an unrelated or disabled key; delete that alias, and rotate again"
        ))
    })
}
