//! The naming of keys on the command line.
//!
//! Every command takes its key as a positional argument or as `--key`. The value is an id, an ARN,
//! or an alias with or without `alias/`.

use clap::Args;
use conclave_client::Client;
pub(crate) use conclave_inspect::calls::is_alias;
use conclave_inspect::calls::{ACCESS_DENIED, except, find_listed_alias};
use conclave_proto::v1::KeyMetadata;
use uuid::fmt::{Hyphenated, Simple};

use crate::{app::App, error::CliError};

const ALIAS_PREFIX: &str = "alias/";

#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct KeyArg {
    /// The key: an id, an ARN, or an alias with or without `alias/`.
    #[arg(value_parser = parse_key)]
    key: Option<String>,
    /// The same as the argument KEY.
    #[arg(long = "key", value_name = "KEY", value_parser = parse_key)]
    key_option: Option<String>,
}

impl KeyArg {
    /// The key's name in the form that the service accepts.
    pub(crate) fn name(self) -> String {
        self.key.or(self.key_option).expect("clap requires one argument of the group")
    }

    /// The key's id or ARN, for operations that accept no alias.
    pub(crate) async fn resolve(self, app: &App, client: &Client) -> Result<String, CliError> {
        resolve_alias(app, client, self.name()).await
    }
}

#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct KeyListArg {
    /// The key: an id, an ARN, or an alias with or without `alias/`.
    #[arg(value_parser = parse_key)]
    key: Vec<String>,
    /// The same as the argument KEY.
    #[arg(long = "key", value_name = "KEY", value_parser = parse_key)]
    key_option: Vec<String>,
}

impl KeyListArg {
    /// The keys' names in the form that the service accepts. At least one.
    pub(crate) fn names(self) -> Vec<String> {
        [self.key, self.key_option].concat()
    }
}

#[derive(Clone, Debug, Args)]
#[group(id = "any_key", multiple = false)]
pub(crate) struct OptionalKeyArg {
    /// The key: an id, an ARN, or an alias with or without `alias/`.
    #[arg(value_parser = parse_key)]
    key: Option<String>,
    /// The same as the argument KEY.
    #[arg(long = "key", value_name = "KEY", value_parser = parse_key)]
    key_option: Option<String>,
}

impl OptionalKeyArg {
    /// The key's name in the form that the service accepts.
    pub(crate) fn name(self) -> Option<String> {
        self.key.or(self.key_option)
    }

    /// The key's id or ARN. Empty without a key, like an absent field of a request.
    pub(crate) async fn resolve(self, app: &App, client: &Client) -> Result<String, CliError> {
        resolve_alias(app, client, self.name().unwrap_or_default()).await
    }
}

/// Parses the name of a key. Any text except an id or an ARN is an alias.
pub(crate) fn parse_key(text: &str) -> Result<String, String> {
    let is_multi_region = text.strip_prefix("mrk-").is_some_and(|id| id.parse::<Simple>().is_ok());
    if text.starts_with("arn:") || is_multi_region || text.parse::<Hyphenated>().is_ok() {
        return Ok(text.to_owned());
    }
    parse_alias(text).map_err(|_| "not a key id, ARN or alias; name files with --in".to_owned())
}

/// Adds `alias/` if the prefix is missing. The service validates the complete name.
pub(crate) fn parse_alias(text: &str) -> Result<String, String> {
    if is_alias(text) {
        return Ok(text.to_owned());
    }
    // Catches a file name in the place of a key, before the command waits for standard input.
    if text.is_empty() || !text.chars().all(|c| c.is_ascii_alphanumeric() || "/_-".contains(c)) {
        return Err("an alias consists of letters, digits, '/', '_' and '-'".to_owned());
    }
    Ok(format!("{ALIAS_PREFIX}{text}"))
}

pub(crate) async fn describe_key(client: &Client, key: &str) -> Result<KeyMetadata, CliError> {
    Ok(conclave_inspect::calls::describe_key(client, key).await?)
}

async fn resolve_alias(app: &App, client: &Client, key: String) -> Result<String, CliError> {
    if !is_alias(&key) {
        return Ok(key);
    }
    let resolve = async {
        match describe_key(client, &key).await {
            // A key policy that denies everything must still be replaceable by the key's alias.
            Err(error) if error.name() == ACCESS_DENIED => {
                let listed = except(ACCESS_DENIED, find_listed_alias(client, &key).await)?;
                listed.flatten().map(|(arn, _)| arn).ok_or(error)
            }
            described => Ok(described?.arn),
        }
    };
    app.wait("resolving the alias", resolve).await
}
