//! Reads and lists keys.

use std::collections::BTreeSet;

use conclave_kms::Exception;
use conclave_proto::v1;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::key::{KeyDirectory, TransitKey, describe, is_usable};
use super::key_type::KeyAlgorithm;
use crate::cluster::{CallError, Cluster};
use crate::transit::wire::{Fields, KeyName, Mount, Reply, Result, public_key_pem, to_base64};

pub(super) const DAY_SECS: u64 = conclave_input::time::DAY.as_secs();

pub(crate) async fn list(
    cluster: &dyn Cluster,
    mount: &Mount,
    fields: &mut Fields,
) -> Result<Reply> {
    let after = fields.text("after")?.unwrap_or_default();
    let limit = fields.number("limit")?.filter(|limit| *limit > 0).unwrap_or(u32::MAX);
    let mut names = BTreeSet::new();
    let mut next = Some(String::new());
    while let Some(marker) = next {
        let page = cluster
            .call(v1::ListAliasesRequest { marker, limit: Some(100), ..Default::default() })
            .await?;
        names.extend(page.aliases.iter().filter_map(|entry| mount.find_name(&entry.alias_name)));
        next = page.next_marker;
    }
    let names: Vec<_> =
        names.into_iter().filter(|name| *name > after).take(limit as usize).collect();
    Ok(if names.is_empty() { Reply::not_found() } else { Reply::new(json!({ "keys": names })) })
}

pub(crate) async fn read(keys: &KeyDirectory, name: &KeyName) -> Result<Reply> {
    let Some(key) = keys.find(name).await? else { return Ok(Reply::not_found()) };
    let mut data = json!({
        "name": name.to_string(),
        "type": key.key_type.name,
        "latest_version": key.latest,
        "derived": key.is_derived(),
        "deletion_allowed": key.allows_deletion(),
        "imported_key": key.metadata.transit.is_some() || key.metadata.origin == "EXTERNAL",
        "supports_encryption": key.can_encrypt(),
        "supports_decryption": key.can_encrypt(),
        "supports_signing": key.can_sign(),
        "supports_derivation": key.is_symmetric(),
        "exportable": false, "allow_plaintext_backup": false, "soft_deleted": false,
        "min_available_version": 0, "min_decryption_version": 1, "min_encryption_version": 0,
    });
    if key.is_derived() {
        data["convergent_encryption"] = json!(false);
    }
    if !key.is_symmetric() {
        data["auto_rotate_period"] = json!(0);
    }
    let mut warnings = Vec::from_iter(key.require_enabled().err().map(|error| error.message));
    match key.key_type.family {
        KeyAlgorithm::Symmetric => warnings.extend(add_versions(keys, &key, &mut data).await?),
        KeyAlgorithm::Hmac(bytes) => data["key_size"] = json!(bytes),
        _ => data["keys"] = read_public_keys(&*keys.cluster, &key).await?,
    }
    let mut reply = Reply::new(data);
    for warning in warnings {
        reply.warn(warning);
    }
    Ok(reply)
}

/// Adds the dates of the versions, and the period of rotation. Returns a warning if they are hidden.
/// A hidden period is left out, because typed clients fail on a `null` in place of a number.
async fn add_versions(
    keys: &KeyDirectory,
    key: &TransitKey,
    data: &mut Value,
) -> Result<Option<String>> {
    let arn = &key.metadata.arn;
    let created = key.metadata.creation_date_ms / 1000;
    data["keys"] = (1..=key.latest).map(|version| (version.to_string(), created)).collect();
    if keys.hidden_rotations.get(arn).await.is_none() {
        match add_rotations(&*keys.cluster, key, data).await {
            Ok(()) => return Ok(None),
            Err(error) if error.is(Exception::AccessDenied) => {
                keys.hidden_rotations.set(arn.clone(), Some(())).await
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Some("without kms:GetKeyRotationStatus and kms:ListKeyRotations, auto_rotate_period is unknown, and each version shows the date of the key".to_owned()))
}

async fn add_rotations(
    cluster: &dyn Cluster,
    key: &TransitKey,
    data: &mut Value,
) -> Result<(), CallError> {
    let key_id = key.metadata.arn.clone();
    let status = cluster.call(v1::GetKeyRotationStatusRequest { key_id: key_id.clone() }).await?;
    let days = status.rotation_period_in_days.filter(|_| status.key_rotation_enabled).unwrap_or(0);
    if key.latest > 1 {
        let request = v1::ListKeyRotationsRequest {
            key_id,
            include_key_material: "ALL_KEY_MATERIAL".to_owned(),
            limit: Some(1_000),
            ..Default::default()
        };
        for (version, entry) in (1..=key.latest).zip(cluster.call(request).await?.rotations) {
            if let Some(date_ms) = entry.rotation_date_ms {
                data["keys"][version.to_string()] = json!(date_ms / 1000);
            }
        }
    }
    data["auto_rotate_period"] = json!(u64::from(days.unsigned_abs()) * DAY_SECS);
    Ok(())
}

/// Leaves out the versions that are disabled or gone, as Vault leaves out retired versions.
async fn read_public_keys(cluster: &dyn Cluster, key: &TransitKey) -> Result<Value> {
    let name = match key.key_type.family {
        KeyAlgorithm::Ecdsa(bits, _) => format!("P-{bits}"),
        _ => key.key_type.name.to_owned(),
    };
    let mut versions = json!({});
    for version in 1..=key.latest {
        let metadata = match version == key.latest {
            true => Some(key.metadata.clone()),
            false => describe(cluster, key.name.version_alias(version)).await?,
        };
        let Some(metadata) = metadata.filter(is_usable) else { continue };
        let spki = cluster
            .call(v1::GetPublicKeyRequest { key_id: metadata.arn, ..Default::default() })
            .await?
            .public_key;
        let public_key = match key.key_type.family {
            KeyAlgorithm::Ed25519 => {
                to_base64(spki.last_chunk::<32>().ok_or_else(CallError::malformed)?)
            }
            _ => public_key_pem(&spki),
        };
        let created = OffsetDateTime::from_unix_timestamp_nanos(
            i128::from(metadata.creation_date_ms) * 1_000_000,
        );
        let created = created.ok().and_then(|time| time.format(&Rfc3339).ok());
        let created = created.ok_or_else(CallError::malformed)?;
        versions[version.to_string()] = json!({
            "name": name, "public_key": public_key, "creation_time": created, "certificate_chain": "",
        });
    }
    Ok(versions)
}
