//! Moves a key with all its versions out of a running Vault or OpenBao, through `byok-export`.
//!
//! The import keeps no state of its own. A tag marks its keys, and the state of each key shows
//! whether the material has arrived. So the same call continues after an interruption.

mod error;
mod plan;
mod proof;
mod source;
mod transfer;

use std::ops::RangeInclusive;

use conclave_proto::v1::{self, KeyMetadata};
use hyper::Method;
use serde::Serialize;
use serde_json::Value;

pub use self::error::ImportError;
pub use self::plan::ImportOptions;
use self::plan::ImportPlan;
pub use self::source::{Source, VaultClient};
use super::keys::{SOURCE_TAG, describe, find_tag, inherit, new_tag};
use crate::cluster::{CallError, Cluster};

/// The outcome of an import.
#[derive(Debug, Serialize)]
pub struct ImportReport {
    /// The alias of the key.
    pub alias: String,
    /// The key that the alias points at.
    pub arn: String,
    /// The type in Vault.
    pub r#type: &'static str,
    /// The versions from the source, also those of an earlier run.
    pub imported_versions: Vec<u32>,
    /// The versions that have passed a test in this run.
    pub proven_versions: Vec<u32>,
    /// The version for new data.
    pub latest_version: u32,
    /// What has not moved.
    pub notes: Vec<String>,
}

/// Imports the missing versions, and proves all versions. A key that cannot move changes nothing.
pub async fn import(
    cluster: &dyn Cluster,
    source: &dyn Source,
    options: &ImportOptions,
) -> Result<ImportReport, ImportError> {
    let path = format!("{}/keys/{}", options.from.mount.as_str(), options.from);
    let plan = ImportPlan::new(options, source.send(Method::GET, path, Value::Null).await?)?;
    let targets = find_targets(cluster, &plan).await?;
    if !plan.key.exportable
        && !options.make_exportable
        && targets.iter().any(Target::lacks_material)
    {
        return Err(ImportError::Refused(format!(
            "the key {} is not exportable; --make-exportable changes that for ever, and every token with access to export/ can then read the key in clear",
            options.from
        )));
    }
    let mut proven_versions = Vec::new();
    let mut last = None;
    for target in targets {
        let key = match &target.key {
            Some(key) => key.clone(),
            None => create_key(cluster, &plan, target.alias.clone()).await?,
        };
        if target.lacks_material() {
            transfer::transfer(cluster, source, &plan, &key, target.versions.clone()).await?;
        }
        for version in
            plan.key.min_encryption_version.max(*target.versions.start())..=*target.versions.end()
        {
            proof::prove(cluster, source, &plan, &key, version).await?;
            proven_versions.push(version);
        }
        last = Some(key.arn);
    }
    let (arn, latest_version) =
        publish(cluster, &plan, last.expect("a plan has a version")).await?;
    Ok(ImportReport {
        alias: options.to.alias(),
        arn,
        r#type: plan.key_type.name,
        imported_versions: plan.versions.clone().collect(),
        proven_versions,
        latest_version,
        notes: plan.notes(),
    })
}

/// A key of the cluster that takes `versions`.
struct Target {
    alias: String,
    versions: RangeInclusive<u32>,
    /// From an earlier run.
    key: Option<KeyMetadata>,
}

impl Target {
    /// Material that an administrator has deleted keeps its version, and does not come back here.
    fn lacks_material(&self) -> bool {
        self.key.as_ref().is_none_or(|key| key.versions == 0)
    }
}

async fn find_targets(
    cluster: &dyn Cluster,
    plan: &ImportPlan<'_>,
) -> Result<Vec<Target>, ImportError> {
    let name = &plan.options.to;
    let places = match plan.is_symmetric() {
        true => vec![(name.alias(), plan.versions.clone())],
        false => plan
            .versions
            .clone()
            .map(|version| (name.version_alias(version), version..=version))
            .collect(),
    };
    let taken = |alias: &str, reason: &str| {
        ImportError::Refused(format!("{alias} {reason}; choose another name with --to-name"))
    };
    let mut targets = Vec::new();
    for (alias, versions) in places {
        let key = describe(cluster, alias.clone()).await?;
        if let Some(reason) = key.as_ref().and_then(|key| find_conflict(plan, key)) {
            return Err(taken(&alias, reason));
        }
        targets.push(Target { alias, versions, key });
    }
    if !plan.is_symmetric()
        && let Some(latest) = describe(cluster, name.alias()).await?
    {
        let is_version = latest.aliases.iter().any(|alias| name.find_version(alias).is_some());
        if !is_version || targets[0].key.is_none() {
            return Err(taken(&name.alias(), "already names another key"));
        }
    }
    Ok(targets)
}

/// Why `key` is not the work of an earlier run of the same import.
fn find_conflict(plan: &ImportPlan<'_>, key: &KeyMetadata) -> Option<&'static str> {
    if find_tag(key, SOURCE_TAG) != Some(&source_label(plan)) {
        return Some("already names another key");
    }
    if key.key_spec != plan.key_type.spec || key.key_usage != plan.usage() {
        return Some("was imported with another type or usage");
    }
    let origin = key.transit.as_ref()?;
    if origin.versions != *plan.versions.end() {
        return Some(
            "was imported when the source had another latest version, and the later numbers are Conclave's own",
        );
    }
    (origin.ignores_context != plan.options.ignore_context)
        .then_some("was imported with another choice of --ignore-context")
}

fn source_label(plan: &ImportPlan<'_>) -> String {
    plan.path(&plan.options.from.to_string())
}

async fn create_key(
    cluster: &dyn Cluster,
    plan: &ImportPlan<'_>,
    alias: String,
) -> Result<KeyMetadata, CallError> {
    // A version that arrives in a later run must not undo the restrictions on the key.
    let mut base = match describe(cluster, plan.options.to.alias()).await? {
        Some(latest) => inherit(cluster, &latest).await?,
        None => v1::CreateKeyRequest::default(),
    };
    base.tags.push(new_tag(SOURCE_TAG, &source_label(plan)));
    let request = v1::CreateKeyRequest {
        alias,
        origin: "EXTERNAL".to_owned(),
        key_spec: plan.key_type.spec.to_owned(),
        key_usage: plan.usage().to_owned(),
        ..base
    };
    cluster.call(request).await?.key_metadata.ok_or_else(CallError::malformed)
}

/// Points the name at `arn`, unless the name has a later version. Returns the name's key and version.
async fn publish(
    cluster: &dyn Cluster,
    plan: &ImportPlan<'_>,
    arn: String,
) -> Result<(String, u32), CallError> {
    let name = &plan.options.to;
    let imported = *plan.versions.end();
    match describe(cluster, name.alias()).await? {
        Some(key) if plan.is_symmetric() => return Ok((key.arn, key.versions)),
        Some(key) => {
            let present = key.aliases.iter().filter_map(|alias| name.find_version(alias)).max();
            if let Some(version) = present.filter(|version| *version >= imported) {
                return Ok((key.arn, version));
            }
            cluster
                .call(v1::UpdateAliasRequest {
                    alias_name: name.alias(),
                    target_key_id: arn.clone(),
                })
                .await?;
        }
        None => {
            cluster
                .call(v1::CreateAliasRequest {
                    alias_name: name.alias(),
                    target_key_id: arn.clone(),
                })
                .await?;
        }
    }
    Ok((arn, imported))
}
