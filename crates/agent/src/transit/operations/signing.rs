//! The paths `sign`, `hmac` and `verify`.

use conclave_kms::Exception;
use conclave_proto::v1;
use serde_json::json;

use super::batch::{Batch, FailureStyle};
use super::scheme::{SignatureScheme, parse_hash, parse_short_input};
use crate::cluster::Cluster;
use crate::transit::keys::{
    KeyAlgorithm, KeyDirectory, SOURCE_TAG, TransitKey, describe, find_tag, mac_spec,
};
use crate::transit::wire::{Fields, KeyName, Reply, Result, Versioned, invalid};

const NO_HMAC: &str =
    "only a key of the type hmac has an HMAC key; create one with type=hmac and key_size=32";

pub(crate) async fn sign(
    keys: &KeyDirectory,
    name: &KeyName,
    hash: Option<&str>,
    fields: &mut Fields,
) -> Result<Reply> {
    let key = keys.require(name).await?;
    let scheme = &SignatureScheme::parse(&key, &parse_hash(hash, fields)?, fields)?;
    let version = fields.key_version()?.unwrap_or(key.latest);
    let key_id = &key.version_id(version)?;
    let batch = Batch::parse(fields, |item| scheme.parse_message(item))?;
    let perform = |message| async move {
        let request = v1::SignRequest {
            key_id: key_id.clone(),
            message,
            message_type: scheme.message_type(),
            signing_algorithm: scheme.algorithm.clone(),
            ..Default::default()
        };
        let bytes = keys.cluster.call(request).await?.signature;
        let signature = scheme.encode(Versioned { version, bytes })?;
        Ok(json!({ "signature": signature, "key_version": version }))
    };
    batch.run(FailureStyle::in_items(json!({ "key_version": 0 })), perform).await
}

pub(crate) async fn hmac(
    keys: &KeyDirectory,
    name: &KeyName,
    hash: Option<&str>,
    fields: &mut Fields,
) -> Result<Reply> {
    let key = keys.require(name).await?;
    let algorithm = &mac_algorithm(&key, &parse_hash(hash, fields)?)?;
    let version = fields.key_version()?.unwrap_or(key.latest);
    let key_id = &key.version_id(version)?;
    let batch = Batch::parse(fields, parse_short_input)?;
    let perform = |message| async move {
        let request = v1::GenerateMacRequest {
            key_id: key_id.clone(),
            message,
            mac_algorithm: algorithm.clone(),
            ..Default::default()
        };
        let bytes = keys.cluster.call(request).await?.mac;
        Ok(json!({ "hmac": Versioned { version, bytes }.to_text() }))
    };
    batch.run(FailureStyle::in_items(json!({})), perform).await
}

pub(crate) async fn verify(
    keys: &KeyDirectory,
    name: &KeyName,
    hash: Option<&str>,
    fields: &mut Fields,
) -> Result<Reply> {
    let key = keys.require(name).await?;
    let hash = parse_hash(hash, fields)?;
    if matches!(key.key_type.family, KeyAlgorithm::Hmac(_)) || fields.has("hmac") {
        verify_hmacs(&*keys.cluster, &key, &hash, fields).await
    } else {
        verify_signatures(&*keys.cluster, &key, &hash, fields).await
    }
}

async fn verify_signatures(
    cluster: &dyn Cluster,
    key: &TransitKey,
    hash: &str,
    fields: &mut Fields,
) -> Result<Reply> {
    let scheme = &SignatureScheme::parse(key, hash, fields)?;
    let batch = Batch::parse(fields, |item| {
        item.refuse("hmac", NO_HMAC)?;
        let text = item.text("signature")?.ok_or_else(|| invalid("missing signature to verify"))?;
        let signature = scheme.decode(&text)?;
        Ok(v1::VerifyRequest {
            key_id: key.existing_data_id(signature.version)?,
            message: scheme.parse_message(item)?,
            message_type: scheme.message_type(),
            signature: signature.bytes,
            signing_algorithm: scheme.algorithm.clone(),
            ..Default::default()
        })
    })?;
    let perform = |request: v1::VerifyRequest| async move {
        let key_id = request.key_id.clone();
        let is_valid = match cluster.call(request).await {
            Err(error) if error.is(Exception::InvalidSignature) => false,
            result => result.map_err(|error| key.explain(&key_id, error))?.signature_valid,
        };
        // `false` would call a genuine signature of Vault a forgery.
        if !is_valid && scheme.allows_any_salt && is_from_vault(cluster, key_id).await? {
            return Err(invalid(
                "the signature is invalid, or has the long PSS salt of Vault's default, which Conclave cannot check; verify it with the public key, or give salt_length=hash",
            ));
        }
        Ok(json!({ "valid": is_valid }))
    };
    batch.run(FailureStyle::in_items(json!({ "valid": false })), perform).await
}

async fn verify_hmacs(
    cluster: &dyn Cluster,
    key: &TransitKey,
    hash: &str,
    fields: &mut Fields,
) -> Result<Reply> {
    let algorithm = mac_algorithm(key, hash)?;
    let batch = Batch::parse(fields, |item| {
        item.refuse("signature", "a key of the type hmac does not sign")?;
        let text = item.text("hmac")?.ok_or_else(|| invalid("missing hmac to verify"))?;
        let mac = Versioned::parse("hmac", &text)?;
        Ok(v1::VerifyMacRequest {
            key_id: key.existing_data_id(mac.version)?,
            message: parse_short_input(item)?,
            mac: mac.bytes,
            mac_algorithm: algorithm.clone(),
            ..Default::default()
        })
    })?;
    let perform = |request: v1::VerifyMacRequest| async move {
        let key_id = request.key_id.clone();
        let is_valid = match cluster.call(request).await {
            Err(error) if error.is(Exception::InvalidMac) => false,
            result => result.map_err(|error| key.explain(&key_id, error))?.mac_valid,
        };
        Ok(json!({ "valid": is_valid }))
    };
    batch.run(FailureStyle::in_items(json!({ "valid": false })), perform).await
}

async fn is_from_vault(cluster: &dyn Cluster, key_id: String) -> Result<bool> {
    Ok(describe(cluster, key_id).await?.is_some_and(|key| find_tag(&key, SOURCE_TAG).is_some()))
}

fn mac_algorithm(key: &TransitKey, hash: &str) -> Result<String> {
    let KeyAlgorithm::Hmac(bytes) = key.key_type.family else { return Err(invalid(NO_HMAC)) };
    let bits = 8 * bytes;
    match mac_spec(hash).as_deref() == Some(key.key_type.spec) {
        true => Ok(format!("HMAC_SHA_{bits}")),
        false => {
            Err(invalid(format!("an HMAC key has one hash algorithm; give algorithm=sha2-{bits}")))
        }
    }
}
