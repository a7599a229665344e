//! `conclave policy simulate`: decides an imagined request on this machine.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::SystemTime,
};

use clap::Args;
use conclave_analysis::access::{
    Check, Kinds, Model, Plan, alerts_text, check_json, check_text, decided_by_text,
};
use conclave_analysis::account::CallerAccount;
use conclave_client::Client;
use conclave_input::time::DAY_MS;
use conclave_inspect::access::{load, load_key};
use conclave_kms::stored_keys::endangers_stored_keys;
use conclave_policy::{CONCLAVE_ACTIONS, ConditionKey, Context, KMS_ACTIONS, ValueType};
use conclave_proto::{
    audit::{self, AccessCheck, ConditionValue, Entry},
    v1::{GetKeyLastUsageRequest, ListPrincipalsRequest},
};
use serde_json::json;

use super::manifest::read_manifest;
use crate::{
    app::App,
    error::CliError,
    key_arg::{OptionalKeyArg, describe_key, is_alias},
    output::printable,
    time::{FutureTime, parse_seconds},
    values::Pair,
};

#[derive(Debug, Args)]
pub(crate) struct SimulateArgs {
    /// The principal who sends the request.
    #[arg(long, value_name = "NAME")]
    principal: String,
    /// The action as in a policy, such as kms:Decrypt or conclave:CreateRole.
    #[arg(long, value_parser = parse_action)]
    action: &'static str,
    #[command(flatten)]
    key: OptionalKeyArg,
    /// The ARN of a resource other than a key; * by default.
    #[arg(long, value_name = "ARN", conflicts_with = "any_key")]
    resource: Option<String>,
    /// A pair of the encryption context; repeat for several.
    #[arg(long, value_name = "NAME=VALUE")]
    context: Vec<Pair>,
    /// The address of the client; absent by default.
    #[arg(long, value_name = "ADDRESS")]
    source_ip: Option<IpAddr>,
    /// The time of the request: 2026-03-01T12:00:00Z, 2026-03-01, or 2h, 7d from now.
    #[arg(long, value_name = "TIME")]
    at: Option<FutureTime>,
    /// The region of the deciding node; by default the region of the node that answers.
    #[arg(long, value_name = "REGION")]
    node_region: Option<String>,
    /// The number of approvals.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    approvals: u32,
    /// The time since the last `conclave mfa verify`, such as 5m; no second factor by default.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    mfa_age: Option<u32>,
    /// The value of any condition key, such as kms:SigningAlgorithm=ECDSA_SHA_256; repeat for
    /// several keys or for a list.
    #[arg(long = "value", value_name = "KEY=VALUE")]
    values: Vec<Pair>,
    /// Decide as if this directory were applied.
    #[arg(short = 'f', long = "files", value_name = "DIR")]
    dir: Option<PathBuf>,
}

pub(super) async fn run(app: &App, args: &SimulateArgs) -> Result<(), CliError> {
    let mut values = args.condition_values()?;
    let manifest = args.dir.as_deref().map(read_manifest).transpose()?.unwrap_or_default();
    let client = app.client_without_request_id()?;
    let current = app.wait("reading the cluster", load(&client, Kinds::ALL, &manifest)).await?;
    let mut model = Plan::new(&current, &manifest, false)?.model;
    require_own_principal(&model, &args.principal)?;
    let key = args.key.clone().name();
    let resource = match key.as_ref().or(args.resource.as_ref().filter(|arn| arn.contains(":key/")))
    {
        Some(name) if !model.owns(name) => {
            let arn =
                if is_alias(name) { describe_key(&client, name).await?.arn } else { name.clone() };
            app.print_warning(
                "warning: the key belongs to another account, so the answer assumes that its policy allows the request",
            );
            model.add_foreign_key(&arn);
            arn
        }
        Some(name) => find_key(&client, &mut model, name).await?,
        None if args.action != "kms:CreateKey"
            && ConditionKey::KeySpec.applies_to(args.action)
            && args.resource.is_none() =>
        {
            return Err(CliError::Usage(format!("{} needs a key; give --key", args.action)));
        }
        None => args.resource.clone().unwrap_or_else(|| "*".to_owned()),
    };
    let mut entry = args.to_entry(&model);
    let may_exempt = model.settings.protection_exception().is_some()
        && ConditionKey::DaysUnusedBeforeExemption.applies_to(args.action);
    if may_exempt {
        entry.parameters.extend(args.tag_parameters());
    }
    let mut days_since_use = None;
    let is_planned = manifest.keys.keys().any(|alias| {
        current.key(alias).is_none()
            && model.key(alias).is_some_and(|key| key.metadata.arn == resource)
    });
    let reads_last_use =
        may_exempt || ConditionKey::TrailingDaysWithoutKeyUsage.applies_to(args.action);
    if reads_last_use && !is_planned {
        let request = GetKeyLastUsageRequest { key_id: resource.clone() };
        let last = client.get_key_last_usage(request).await?.value.key_last_usage;
        days_since_use = last.map(|last| entry.time_ms.saturating_sub(last.timestamp_ms) / DAY_MS);
        let is_parent = current.key(&resource).is_some_and(|key| key.metadata.stored_key_count > 0);
        if is_parent && (may_exempt || endangers_stored_keys(args.action)) {
            days_since_use = Some(0);
        }
    }
    let is_count_given = !values.get(&ConditionKey::UsesInHour).is_empty();
    let mut counts = BTreeMap::new();
    if !is_count_given && args.at.is_none() && ConditionKey::UsesInHour.applies_to(args.action) {
        counts = fetch_counts(&client, &current, &args.principal).await?;
        counts.iter().for_each(|(statement, uses)| values.insert_uses(statement.clone(), *uses));
    }
    let decision = model.explain(&Check {
        entry: &entry,
        action: args.action,
        resource: &resource,
        approvals: args.approvals,
        mfa_age_seconds: args.mfa_age.map(u64::from),
        days_since_use,
        member_region: None,
        values: &values,
    });
    let watches = decision.watches.iter();
    let alerts = watches.clone().filter(|it| it.applies_after(values.uses(|| it.name.clone())));
    let alerts: Vec<_> = alerts.map(|it| it.name.as_str()).collect();
    for limit in watches.filter(|it| it.limit.is_some() && !counts.contains_key(&it.name)) {
        if !is_count_given {
            app.print_warning(&printable(&format!(
                "warning: the answer assumes no earlier use for {}; give another count with --value {}=NUMBER",
                limit.name,
                ConditionKey::UsesInHour
            )));
        }
    }
    let read = decision.values.into_iter();
    let read = read.filter(|(key, _)| is_count_given || *key != ConditionKey::UsesInHour);
    let counted = counts.iter().map(|(statement, uses)| ConditionValue {
        key: format!("{} {statement}", ConditionKey::UsesInHour),
        values: vec![uses.to_string()],
    });
    let check = AccessCheck {
        action: args.action.to_owned(),
        resource,
        values: read
            .map(|(key, values)| ConditionValue { key: key.to_string(), values })
            .chain(counted)
            .collect(),
        allowed: decision.allowed,
        explanation: decision.explanation,
    };
    let mut json = check_json(&check);
    json["decided_by"] = json!(decision.decided_by);
    json["alerts"] = json!(alerts);
    app.show(&json, |out| {
        write!(out, "{}{}", check_text(&check), decided_by_text(&decision.decided_by))?;
        write!(out, "{}", alerts_text(alerts.iter().copied()))
    })?;
    match check.allowed {
        true => Ok(()),
        false => Err(CliError::NotDone("the request would be denied".to_owned())),
    }
}

impl SimulateArgs {
    fn condition_values(&self) -> Result<Context, CliError> {
        let mut context = Context::default();
        for Pair { name, value } in &self.values {
            let unknown = || format!("{name} is not a condition key; see docs/condition-keys.md");
            let key = ConditionKey::parse(name).ok_or_else(|| CliError::Usage(unknown()))?;
            if !key.accepts(value) {
                let expected = match key.definition().value_type {
                    ValueType::Date => "seconds since 1970".to_owned(),
                    other => format!("a value of the type {other}"),
                };
                return Err(CliError::Usage(format!("--value {name} needs {expected}")));
            }
            let values = [context.get(&key), std::slice::from_ref(value)].concat();
            context.insert(key, values);
        }
        Ok(context)
    }

    /// The tags that `--value` gives to the request, as parameters of its audit entry.
    fn tag_parameters(&self) -> Vec<audit::Pair> {
        let is_removal = self.action == "kms:UntagResource";
        let mut parameters = Vec::new();
        for Pair { name, value } in &self.values {
            let (tag, value) = match (ConditionKey::parse(name), name.split_once('/')) {
                (Some(ConditionKey::TagKeys), _) if is_removal => (value.as_str(), String::new()),
                (Some(ConditionKey::RequestTag(_)), Some((_, tag))) => (tag, value.clone()),
                _ => continue,
            };
            parameters.push(audit::Pair { name: format!("Tag.{tag}"), value });
        }
        parameters
    }

    /// The audit entry that a node would write for the request.
    fn to_entry(&self, model: &Model) -> Entry {
        let mut entry = model.new_entry(&self.principal);
        if let Some(at) = self.at {
            entry.time_ms = at.ms(SystemTime::now());
            let held =
                model.principals.get(&self.principal).map_or(&[][..], |it| &it.temporary_roles);
            entry.temporary_roles.retain(|role| {
                held.iter().any(|it| it.role == role.name && entry.time_ms < it.until_ms)
            });
        }
        entry.region = self.node_region.clone().unwrap_or(entry.region);
        entry.source_address =
            self.source_ip.map(|ip| SocketAddr::new(ip, 0).to_string()).unwrap_or_default();
        let side = match self.action {
            "kms:ReEncryptFrom" => "Source",
            "kms:ReEncryptTo" => "Destination",
            _ => "",
        };
        for Pair { name, value } in self.context.clone() {
            match side {
                "Destination" => entry
                    .parameters
                    .push(audit::Pair { name: format!("{side}EncryptionContext.{name}"), value }),
                _ => entry.encryption_context.push(audit::Pair { name, value }),
            }
        }
        if let Some(alias) = self.key.clone().name().filter(|key| is_alias(key)) {
            let value = format!(":{alias}");
            entry.parameters.push(audit::Pair { name: format!("{side}KeyId"), value });
        }
        entry
    }
}

/// Refuses a name that may be another account's, for which a denial could be the wrong answer.
fn require_own_principal(model: &Model, name: &str) -> Result<(), CliError> {
    if model.account == CallerAccount::Only || model.principals.contains_key(name) {
        return Ok(());
    }
    Err(CliError::Usage(format!(
        "no principal of your account is named {name}; --principal takes a name, not an ARN. The \
         requests of another account cannot be simulated, because its roles are unknown here. \
         `conclave key who-can KEY` shows what your key allows that account"
    )))
}

/// The uses that count against the limits in the principal's roles now, by statement.
async fn fetch_counts(
    client: &Client,
    current: &Model,
    principal: &str,
) -> Result<BTreeMap<String, u32>, CliError> {
    let mut policies = current.roles.values().flat_map(|role| role.identity_policies());
    let has_limits = policies.any(|owner| owner.policy.use_limits().next().is_some());
    if !has_limits || !current.principals.contains_key(principal) {
        return Ok(BTreeMap::new());
    }
    let limits_of = principal.to_owned();
    let request = ListPrincipalsRequest { limit: Some(1), limits_of, ..Default::default() };
    let limits = client.list_principals(request).await?.value.limits;
    Ok(limits.into_iter().map(|limit| (limit.statement, limit.uses)).collect())
}

/// Returns the ARN of a key, and loads the key unless the model has the key.
async fn find_key(client: &Client, model: &mut Model, name: &str) -> Result<String, CliError> {
    if let Some(key) = model.key(name) {
        return Ok(key.metadata.arn.clone());
    }
    let key = load_key(client, name).await?;
    let arn = key.metadata.arn.clone();
    if !model.keys.contains_key(&arn) {
        model.keys.insert(arn.clone(), key);
    }
    Ok(arn)
}

/// Accepts any case, and a missing prefix.
fn parse_action(text: &str) -> Result<&'static str, &'static str> {
    let is_named = |action: &&str| {
        action.eq_ignore_ascii_case(text)
            || action.split_once(':').is_some_and(|(_, name)| name.eq_ignore_ascii_case(text))
    };
    let found = KMS_ACTIONS.iter().chain(CONCLAVE_ACTIONS).copied().find(is_named);
    found.ok_or("unknown action; write an action as in a policy, such as kms:Decrypt")
}
