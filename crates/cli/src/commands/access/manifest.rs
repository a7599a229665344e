//! Reads and validates a directory of TOML files with settings, roles, principals, keys and
//! residency rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    path::{Path, PathBuf},
    sync::Arc,
};

use conclave_analysis::access::{InvalidPlan, KeyTable, Manifest, PrincipalTable};
use conclave_kms::access::{Role, Settings, built_in_role};
use conclave_kms::identity::{IdentityRefusal, TRUSTS_MAX, check_trust};
use conclave_policy::PolicyKind;
use conclave_proto::v1;
use serde::Deserialize;

use super::{budget::Budget, residency::RuleTable, schedule::ScheduleArgs};
use crate::commands::identity::trust::DURATION_DEFAULT;
use crate::{
    error::CliError,
    files::{
        directory::{PolicyFiles, read_toml_files},
        parse_toml,
        printed::read_policy,
    },
    key_arg::parse_alias,
    time::parse_seconds,
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TomlFile {
    settings: Option<SettingsTable>,
    roles: Option<BTreeMap<String, RoleTable>>,
    principals: Option<BTreeMap<String, PrincipalTable>>,
    keys: Option<BTreeMap<String, KeyTable>>,
    residency: Option<BTreeMap<String, RuleTable>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SettingsTable {
    mode: Option<String>,
    deletion_protection_days: Option<u32>,
    deletion_protection_except: Option<String>,
    approvers: Vec<String>,
    threshold: u32,
    approval_lifetime: Option<String>,
    access_key_days: Option<u32>,
    schedules: BTreeMap<String, ScheduleArgs>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RoleTable {
    description: String,
    policies: Vec<PathBuf>,
    trusts: Option<Vec<TrustTable>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TrustTable {
    issuer: String,
    subject: String,
    #[serde(default)]
    claims: BTreeMap<String, String>,
    max_duration: Option<String>,
}

pub(super) fn read_manifest(dir: &Path) -> Result<Manifest, CliError> {
    let files = read_toml_files(dir)?;
    if files.is_empty() {
        return Err(invalid(dir, "no .toml files; see docs/guides/policies-as-files.md"));
    }
    let mut manifest = Manifest::default();
    let mut policy_files = PolicyFiles::new(dir);
    let mut budget = Budget::new(dir);
    for (path, text) in files {
        add_file(&mut manifest, &path, &text, &mut policy_files, &mut budget)?;
    }
    let mut seen = BTreeSet::new();
    if let Some(alias) = manifest.aliases().find(|alias| !seen.insert(*alias)) {
        return Err(invalid(dir, format!("{alias} appears twice")));
    }
    Ok(manifest)
}

fn add_file(
    manifest: &mut Manifest,
    path: &Path,
    text: &str,
    policy_files: &mut PolicyFiles<'_>,
    budget: &mut Budget<'_>,
) -> Result<(), CliError> {
    budget.add_file(path, text)?;
    let file: TomlFile = parse_toml(text)
        .map_err(|error| invalid(path, error + &quoting_hint(text).unwrap_or_default()))?;
    let dir = path.parent().unwrap_or(path);
    let once = |is_new: bool, name: &str| match is_new {
        true => Ok(()),
        false => Err(invalid(path, format!("{name} is defined twice"))),
    };
    manifest.kinds.settings |= file.settings.is_some();
    manifest.kinds.roles |= file.roles.is_some();
    manifest.kinds.principals |= file.principals.is_some();
    if let Some(table) = file.settings {
        let settings = table.parse().map_err(|error| invalid(path, error))?;
        once(manifest.settings.replace(Arc::new(settings)).is_none(), "[settings]")?;
    }
    let roles = file.roles.unwrap_or_default();
    budget.add_role_tables(roles.len())?;
    for (name, RoleTable { description, policies, trusts }) in roles {
        if built_in_role(&name).is_some() {
            return Err(invalid(path, format!("the role {name} is built in; choose another name")));
        }
        let files = policies.iter().map(|file| dir.join(file));
        let trust_count = trusts.as_ref().map_or(0, Vec::len);
        let policies = name_policies(files, |file| {
            let text = policy_files.read(file, PolicyKind::Identity)?;
            budget.add_role_policy(&text, trust_count)?;
            Ok(text.to_string())
        })?;
        let claims = trusts.iter().flatten().map(|trust| trust.claims.len()).sum();
        budget.add_role(trust_count, claims)?;
        let role = Role::parse(v1::RoleInfo {
            name: name.clone(),
            description,
            policies,
            ..Default::default()
        });
        let role = role.map_err(|error| invalid(path, format!("role {name}: {error}")))?;
        once(manifest.roles.insert(name.clone(), Arc::new(role)).is_none(), &name)?;
        if let Some(tables) = trusts {
            let trusts = parse_trusts(tables)
                .map_err(|error| invalid(path, format!("role {name}: {error}")))?;
            manifest.trusts.insert(name, trusts);
        }
    }
    for (name, principal) in file.principals.unwrap_or_default() {
        budget.add_principal(&principal)?;
        once(manifest.principals.insert(name.clone(), principal).is_none(), &name)?;
    }
    for (mut name, mut key) in file.keys.unwrap_or_default() {
        for alias in key.aliases.iter_mut().chain([&mut name]) {
            *alias =
                parse_alias(alias).map_err(|error| invalid(path, format!("{alias}: {error}")))?;
        }
        let parsed = key.parse_copies().and_then(|()| key.parse_store());
        parsed.map_err(|error| invalid(path, format!("key {name}: {error}")))?;
        if let Some(file) = &key.policy {
            key.policy_text = Some(policy_files.read(&dir.join(file), PolicyKind::Key)?);
        }
        budget.add_key(&key)?;
        once(manifest.keys.insert(name.clone(), key).is_none(), &name)?;
    }
    if let Some(tables) = file.residency {
        let rules = manifest.residency.get_or_insert_default();
        for (name, table) in tables {
            let rule = table.parse(&name).map_err(|error| invalid(path, error))?;
            budget.add_rule(&rule)?;
            once(rules.insert(name.clone(), rule).is_none(), &name)?;
        }
    }
    Ok(())
}

fn parse_trusts(tables: Vec<TrustTable>) -> Result<Vec<v1::TrustInfo>, String> {
    if tables.len() > TRUSTS_MAX {
        return Err(IdentityRefusal::TrustLimit { max: TRUSTS_MAX }.to_string());
    }
    let mut trusts: Vec<v1::TrustInfo> = Vec::new();
    for TrustTable { issuer, subject, claims, max_duration } in tables {
        if trusts
            .iter()
            .any(|it| it.issuer == issuer && it.subject == subject && it.claims == claims)
        {
            return Err(format!("the trust of {subject:?} appears twice"));
        }
        let seconds = parse_seconds(max_duration.as_deref().unwrap_or(DURATION_DEFAULT));
        let duration_seconds_max = seconds.map_err(|error| format!("max_duration: {error}"))?;
        let has_claim_paths = claims.keys().any(|name| name.starts_with('/'));
        let trust =
            v1::TrustInfo { issuer, subject, claims, duration_seconds_max, has_claim_paths };
        check_trust(&trust).map_err(|refusal| refusal.to_string())?;
        trusts.push(trust);
    }
    Ok(trusts)
}

/// TOML reads `[principals.pay.svc]` as the table `svc` of the principal `pay`.
fn quoting_hint(text: &str) -> Option<String> {
    let file: serde_json::Value = parse_toml(text).ok()?;
    ["principals", "roles"].into_iter().find_map(|kind| {
        file[kind].as_object()?.iter().find_map(|(name, table)| {
            let mut fields = table.as_object()?.iter();
            let (rest, _) = fields.find(|(field, value)| value.is_object() && *field != "tags")?;
            Some(format!(
                "; a name with a dot needs quotes: [{kind}.{:?}]",
                format!("{name}.{rest}")
            ))
        })
    })
}

impl SettingsTable {
    fn parse(self) -> Result<Settings, String> {
        let default = Settings::default().info().clone();
        let lifetime = self.approval_lifetime.as_deref().map(parse_seconds).transpose()?;
        let mut schedules = BTreeMap::new();
        for (name, schedule) in self.schedules {
            schedules.insert(name, schedule.to_proto()?);
        }
        let settings = Settings::parse(v1::AccessSettings {
            version: 0,
            mode: self.mode.unwrap_or(default.mode),
            deletion_protection_days: self
                .deletion_protection_days
                .unwrap_or(default.deletion_protection_days),
            deletion_protection_except: self.deletion_protection_except,
            schedules,
            approvers: self.approvers,
            approval_threshold: self.threshold,
            approval_lifetime_seconds: lifetime.unwrap_or(default.approval_lifetime_seconds),
            access_key_days: self.access_key_days,
        });
        settings.map_err(|error| error.to_string())
    }
}

/// Reads the policies of a role. Each policy is named after its file.
pub(super) fn read_policies(
    files: impl IntoIterator<Item = PathBuf>,
) -> Result<BTreeMap<String, String>, CliError> {
    name_policies(files, |file| Ok(read_policy(Some(file))?))
}

fn name_policies(
    files: impl IntoIterator<Item = PathBuf>,
    mut read: impl FnMut(&Path) -> Result<String, CliError>,
) -> Result<BTreeMap<String, String>, CliError> {
    let mut policies = BTreeMap::new();
    for file in files {
        if policies.insert(policy_name(&file), read(&file)?).is_some() {
            let file = file.display();
            return Err(CliError::Usage(format!("{file}: two policies of a role have this name")));
        }
    }
    Ok(policies)
}

pub(super) fn policy_name(file: &Path) -> String {
    file.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

fn invalid(path: &Path, reason: impl Display) -> CliError {
    CliError::Usage(format!("{}: {reason}", path.display()))
}

impl From<InvalidPlan> for CliError {
    fn from(error: InvalidPlan) -> Self {
        Self::Usage(error.0)
    }
}
