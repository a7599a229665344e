//! Carries wrapped material from the source into one key of the cluster.

use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_proto::v1::{self, KeyMetadata, TransitVersion};
use hyper::Method;
use serde_json::{Value, json};

use super::error::ImportError;
use super::plan::ImportPlan;
use super::source::Source;
use crate::cluster::Cluster;
use crate::transit::wire::public_key_pem;

/// Only the cluster has the private wrapping key, so this process cannot read the material.
pub(super) async fn transfer(
    cluster: &dyn Cluster,
    source: &dyn Source,
    plan: &ImportPlan<'_>,
    target: &KeyMetadata,
    versions: RangeInclusive<u32>,
) -> Result<(), ImportError> {
    let request = v1::GetParametersForImportRequest {
        key_id: target.arn.clone(),
        wrapping_algorithm: "RSA_AES_KEY_WRAP_SHA_256".to_owned(),
        wrapping_key_spec: "RSA_3072".to_owned(),
    };
    let v1::GetParametersForImportResponse { key_id, import_token, public_key, .. } =
        cluster.call(request).await?;

    // The name follows from the target, so a repeated import finds the remains of an interruption.
    let wrapping_key = format!("conclave-import-{}", target.key_id);
    let path = plan.path(&format!("keys/{wrapping_key}"));
    if !source.send(Method::GET, path.clone(), Value::Null).await?.is_null() {
        delete_key(source, &path).await?;
    }
    let body = json!({ "type": "rsa-3072", "public_key": public_key_pem(&public_key) });
    source.send(Method::POST, format!("{path}/import"), body).await?;
    let exported = export(source, plan, &wrapping_key, versions).await;
    let deleted = delete_key(source, &path).await;
    let mut versions = exported?;
    deleted?;

    if plan.is_symmetric() {
        let request = v1::ImportTransitKeyRequest {
            key_id,
            import_token,
            cipher: plan.key_type.name.to_owned(),
            derived: plan.key.derived,
            ignores_context: plan.options.ignore_context,
            versions,
        };
        cluster.call(request).await?;
    } else {
        let request = v1::ImportKeyMaterialRequest {
            key_id,
            import_token,
            encrypted_key_material: versions.remove(0).encrypted_key_material,
            expiration_model: "KEY_MATERIAL_DOES_NOT_EXPIRE".to_owned(),
            ..Default::default()
        };
        cluster.call(request).await?;
    }
    Ok(())
}

/// Sets `exportable` as late as possible, because the setting cannot be undone.
async fn export(
    source: &dyn Source,
    plan: &ImportPlan<'_>,
    wrapping_key: &str,
    versions: RangeInclusive<u32>,
) -> Result<Vec<TransitVersion>, ImportError> {
    let name = &plan.options.from;
    if !plan.key.exportable && plan.options.make_exportable {
        source
            .send(
                Method::POST,
                plan.path(&format!("keys/{name}/config")),
                json!({ "exportable": true }),
            )
            .await?;
    }
    let data = source
        .send(Method::GET, plan.path(&format!("byok-export/{wrapping_key}/{name}")), Value::Null)
        .await?;
    let changed = || {
        ImportError::Refused(format!(
            "the export of {name} has other versions than its description; stop its rotation, and repeat the command"
        ))
    };
    if !data["keys"][(plan.versions.end() + 1).to_string()].is_null() {
        return Err(changed());
    }
    let parse = |version: u32| {
        let encrypted_key_material =
            STANDARD.decode(data["keys"][version.to_string()].as_str()?).ok()?;
        Some(TransitVersion { version, encrypted_key_material })
    };
    versions.map(parse).collect::<Option<_>>().ok_or_else(changed)
}

async fn delete_key(source: &dyn Source, path: &str) -> Result<(), ImportError> {
    source
        .send(Method::POST, format!("{path}/config"), json!({ "deletion_allowed": true }))
        .await?;
    source.send(Method::DELETE, path.to_owned(), Value::Null).await.map(drop)
}
