//! Creates and configures keys. A setting that the cluster cannot keep is refused before any change.

use std::ops::RangeInclusive;
use std::time::Duration;

use conclave_input::time::parse_duration;
use conclave_kms::Exception;
use conclave_proto::v1;

use super::key::{DELETION_TAG, DERIVED_TAG, KeyDirectory, TYPE_TAG, new_tag};
use super::key_type::{KeyAlgorithm, KeyType};
use super::read::{DAY_SECS, read};
use crate::cluster::{CallError, Cluster};
use crate::transit::wire::{Fields, KeyName, Reply, Result, invalid};

/// The periods that EnableKeyRotation takes.
const ROTATION_DAYS: RangeInclusive<u64> = 90..=2_560;

pub(crate) async fn create(
    keys: &KeyDirectory,
    name: &KeyName,
    fields: &mut Fields,
) -> Result<Reply> {
    let key_type = parse_type(fields)?;
    let is_symmetric = key_type.family == KeyAlgorithm::Symmetric;
    let is_derived = fields.flag("derived")?.unwrap_or(false);
    if is_derived && !is_symmetric {
        return Err(invalid("only a symmetric key can be derived; create a key for each context"));
    }
    refuse_export(fields)?;
    fields.refuse_flag(
        "convergent_encryption",
        "every ciphertext has a random nonce; to find equal values, store an HMAC too",
    )?;
    let days = parse_rotation_days(fields, is_symmetric)?.filter(|days| *days > 0);

    let has_label = is_symmetric && key_type.name != KeyType::DEFAULT_NAME;
    let mut tags = Vec::from_iter(is_derived.then(|| new_tag(DERIVED_TAG, "true")));
    tags.extend(has_label.then(|| new_tag(TYPE_TAG, key_type.name)));
    let request = v1::CreateKeyRequest {
        alias: name.alias(),
        key_spec: key_type.spec.to_owned(),
        key_usage: key_type.default_usage().to_owned(),
        tags,
        ..Default::default()
    };
    // Clients create their key at each start, often without the permission for a new key.
    let created = match keys.find(name).await? {
        Some(_) => None,
        None => match keys.cluster.call(request).await {
            Err(error) if error.is(Exception::AlreadyExists) => None,
            result => result?.key_metadata,
        },
    };
    if let Some((key, days)) = created.as_ref().zip(days) {
        set_rotation(&*keys.cluster, key.arn.clone(), days).await.map_err(|error| {
            // A status that invites a retry would hide the failure, because the key then exists.
            invalid(format!("the key is created, but does not rotate; write auto_rotate_period to keys/{name}/config: {error}"))
        })?;
    }
    let mut reply = read(keys, name).await?;
    if created.is_none() {
        reply.warn(format!("key {name} already existed"));
    } else if has_label {
        reply.warn("the type is only a label: Conclave encrypts with XAES-256-GCM");
    }
    Ok(reply)
}

pub(crate) async fn configure(
    keys: &KeyDirectory,
    name: &KeyName,
    fields: &mut Fields,
) -> Result<Reply> {
    refuse_export(fields)?;
    let key = keys.require(name).await?;
    for field in ["min_decryption_version", "min_encryption_version"] {
        if fields.number(field)?.is_some_and(|version| version > 1) {
            return Err(invalid(format!(
                "{field} is refused, because the cluster would not enforce it; to retire a version, see docs/transit-compatibility.md"
            )));
        }
    }
    let allows_deletion = fields.flag("deletion_allowed")?;
    if let Some(days) = parse_rotation_days(fields, key.is_symmetric())? {
        set_rotation(&*keys.cluster, key.metadata.arn.clone(), days).await?;
    }
    if let Some(allows) = allows_deletion.filter(|allows| *allows != key.allows_deletion()) {
        let tags = vec![new_tag(DELETION_TAG, &allows.to_string())];
        keys.cluster.call(v1::TagResourceRequest { key_id: key.metadata.arn, tags }).await?;
    }
    read(keys, name).await
}

fn parse_type(fields: &mut Fields) -> Result<KeyType> {
    let name = fields.text("type")?;
    match (
        name.as_deref().unwrap_or(KeyType::DEFAULT_NAME),
        fields.number("key_size")?.unwrap_or(0),
    ) {
        ("hmac", bytes) => {
            KeyType::find(|row| row.family == KeyAlgorithm::Hmac(bytes)).ok_or_else(|| {
                invalid("key_size must be the size of the hash: 32 for sha2-256, or 28, 48 or 64")
            })
        }
        (name, 0) => KeyType::find(|row| row.name == name)
            .ok_or_else(|| invalid("unknown key type; see docs/transit-compatibility.md")),
        _ => Err(invalid("key_size is valid only for the type hmac")),
    }
}

fn refuse_export(fields: &mut Fields) -> Result<()> {
    fields.refuse_flag("exportable", "Conclave never exports a key")?;
    fields.refuse_flag(
        "allow_plaintext_backup",
        "Conclave never exports a key; see `conclave backup`",
    )
}

/// 0 days turn the rotation off. `None` if there is nothing to change.
fn parse_rotation_days(fields: &mut Fields, is_symmetric: bool) -> Result<Option<i32>> {
    let Some(text) = fields.text("auto_rotate_period")? else { return Ok(None) };
    let period = text.parse().map(Duration::from_secs).or_else(|_| parse_duration(&text)).ok();
    let days = period.map(|period| period.as_secs() / DAY_SECS);
    match days.filter(|days| period == Some(Duration::from_secs(days * DAY_SECS))) {
        Some(0) => Ok(is_symmetric.then_some(0)),
        Some(days) if is_symmetric && ROTATION_DAYS.contains(&days) => Ok(days.try_into().ok()),
        _ => Err(invalid(
            "auto_rotate_period must be 0, or for a symmetric key 90 to 2560 whole days, such as 8760h",
        )),
    }
}

async fn set_rotation(cluster: &dyn Cluster, key_id: String, days: i32) -> Result<(), CallError> {
    match days {
        0 => cluster.call(v1::DisableKeyRotationRequest { key_id }).await.map(drop),
        _ => cluster
            .call(v1::EnableKeyRotationRequest { key_id, rotation_period_in_days: Some(days) })
            .await
            .map(drop),
    }
}
