//! `conclave key public-key --jwks`: public keys as a JSON Web Key Set (RFC 7517).

use std::fs;
use std::path::{Path, PathBuf};

use conclave_agent::transit::KeyName;
use conclave_client::{Client, ClientError};
use conclave_inspect::calls::{
    ACCESS_DENIED, NOT_FOUND, except, find_listed_alias, retry_throttled,
};
use conclave_kms::identity::Jwk;
use conclave_kms::{AwsEnum, KeyUsage, VERSIONS_MAX};
use conclave_platform::{files::resolve_path, parent_dir};
use conclave_proto::Exception;
use conclave_proto::v1::{GetPublicKeyRequest, GetPublicKeyResponse, KeyMetadata};
use serde_json::{Value, json};

use crate::app::App;
use crate::error::CliError;
use crate::files::{self, AtomicFile};
use crate::key_arg::describe_key;

/// The states of a version that somebody has taken out of use. In any other state, a version without
/// a public key fails the command, because a smaller set would break valid tokens.
const RETIRED_STATES: [&str; 4] =
    ["Disabled", "PendingDeletion", "PendingReplicaDeletion", "PendingImport"];
const FITTING_KEYS: &str = "name RSA, ECDSA or Ed25519 keys with the usage SIGN_VERIFY";

/// Writes nothing until every key is read.
pub(super) async fn run(app: &App, names: &[String], out: Option<&Path>) -> Result<(), CliError> {
    let client = app.client()?;
    let keys = app.wait("waiting for the cluster", read_keys(app, &client, names)).await?;
    if keys.is_empty() {
        app.report_warning("the set is empty, so verifiers will reject every token");
    }
    let mut set = json!({ "keys": keys });
    let text = format!("{set:#}");
    let Some(path) = out else { return app.show_document(&set, &text) };
    let mut file = AtomicFile::create(&follow_link(path), files::PUBLIC)?;
    file.write(format!("{text}\n").as_bytes())?;
    file.publish()?;
    set["out"] = json!(path);
    app.show(&set, |_| Ok(()))
}

/// The file that `path` leads to, which need not exist yet.
fn follow_link(path: &Path) -> PathBuf {
    let Ok(target) = fs::read_link(path) else { return path.to_owned() };
    resolve_path(path).unwrap_or_else(|_| parent_dir(path).join(target))
}

/// The members of the set in the order of `names`, each once.
async fn read_keys(app: &App, client: &Client, names: &[String]) -> Result<Vec<Value>, CliError> {
    let mut keys = Vec::new();
    for name in names {
        for key_id in find_versions(app, client, name, names).await? {
            let request = GetPublicKeyRequest { key_id, ..Default::default() };
            let reply = retry_throttled(client, || client.get_public_key(request.clone())).await;
            let reply = reply.map_err(|error| explain_refusal(name, error.into()))?;
            let key = to_jwk(name, &reply.value)?;
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
    }
    Ok(keys)
}

/// The keys that `name` stands for: the key itself, or the enabled versions of a transit key.
/// Warns of a version beyond the latest, unless `all_names` has it.
async fn find_versions(
    app: &App,
    client: &Client,
    name: &str,
    all_names: &[String],
) -> Result<Vec<String>, CliError> {
    let (arn_prefix, alias) = name.split_at(name.find("alias/").unwrap_or(0));
    let Some(transit) = KeyName::from_alias(alias) else { return Ok(vec![name.to_owned()]) };
    let current = describe(client, name).await?;
    if current.aliases.is_empty() {
        app.report_warning(&format!(
            "the account of {name} does not show its aliases, so the set lacks any older version of a transit key; name each version"
        ));
    }
    let latest = transit.find_version_among(&current.aliases);
    // A restore can leave such versions, and their tokens. But anybody who may create an alias can
    // add one too, so the user decides whether to publish them.
    for version in latest.unwrap_or(1) + 1..=VERSIONS_MAX {
        let later_name = format!("{arn_prefix}{}", transit.version_alias(version));
        let described = except(NOT_FOUND, describe(client, &later_name).await);
        let Some(key) = except(ACCESS_DENIED, described)?.flatten() else { break };
        if !RETIRED_STATES.contains(&key.key_state.as_str()) && !all_names.contains(&later_name) {
            app.report_warning(&format!(
                "the set lacks {later_name}, because {name} names an earlier version; if that key has signed tokens, name it too"
            ));
        }
    }
    let is_retired = RETIRED_STATES.contains(&current.key_state.as_str());
    if latest.is_none() && !is_retired {
        return Ok(vec![name.to_owned()]);
    }
    let mut arns = Vec::new();
    for version in 1..latest.unwrap_or(1) {
        let version_name = format!("{arn_prefix}{}", transit.version_alias(version));
        if let Some(key) = describe_version(client, &version_name).await?
            && !RETIRED_STATES.contains(&key.key_state.as_str())
        {
            arns.push(key.arn);
        }
    }
    if is_retired {
        app.report_warning(&format!(
            "the set lacks the latest version of {name}, which has the state {}",
            current.key_state
        ));
    } else {
        arns.push(current.arn);
    }
    Ok(arns)
}

/// `None` if the version is destroyed. A caller with rights to only some keys gets a denial for a
/// missing alias too, so the list of aliases decides.
async fn describe_version(client: &Client, alias: &str) -> Result<Option<KeyMetadata>, CliError> {
    const HINT: &str = "Allow kms:DescribeKey and kms:GetPublicKey for each version. If this version is destroyed, allow kms:ListAliases, which tells a missing key from a forbidden one.";
    match describe(client, alias).await {
        Err(error) if error.name() == ACCESS_DENIED => {
            match except(ACCESS_DENIED, find_listed_alias(client, alias).await)? {
                Some(None) => Ok(None),
                _ => Err(CliError::Hinted(Box::new(error), HINT)),
            }
        }
        described => except(NOT_FOUND, described),
    }
}

async fn describe(client: &Client, name: &str) -> Result<KeyMetadata, CliError> {
    let described = retry_throttled(client, || describe_key(client, name)).await;
    described.map_err(|error| with_name(name, error))
}

/// The error for a failed GetPublicKey. A disabled key may have been misused, so the usual advice to
/// enable it does not fit.
fn explain_refusal(name: &str, error: CliError) -> CliError {
    const HINT: &str = "Leave this key out, and verifiers will reject its tokens.";
    match Exception::parse(error.name()) {
        Some(Exception::Disabled) => CliError::Hinted(Box::new(with_name(name, error)), HINT),
        Some(Exception::UnsupportedOperation | Exception::InvalidKeyUsage) => CliError::NotDone(
            format!("{name} cannot sign JWTs: it has no public key; {FITTING_KEYS}"),
        ),
        _ => with_name(name, error),
    }
}

/// Adds the user's name for the key to a refusal, which has at most the key's ARN.
fn with_name(name: &str, mut error: CliError) -> CliError {
    if let CliError::Client(ClientError::Refused(refusal)) = &mut error {
        refusal.message = format!("{name}: {}", refusal.message);
    }
    error
}

fn to_jwk(name: &str, key: &GetPublicKeyResponse) -> Result<Value, CliError> {
    let (_, id) = key.key_id.rsplit_once('/').ok_or(CliError::Protocol("the ARN is malformed"))?;
    let can_sign = key.key_usage == KeyUsage::SignVerify.name();
    let Some(jwk) = Jwk::from_spki(id, &key.public_key).filter(|_| can_sign) else {
        return Err(CliError::NotDone(format!(
            "{name} cannot sign JWTs: it has the spec {} and the usage {}; {FITTING_KEYS}",
            key.key_spec, key.key_usage
        )));
    };
    let mut members = json!(jwk);
    members["use"] = json!("sig");
    Ok(members)
}
