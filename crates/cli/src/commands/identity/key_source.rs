//! The flags and the output for issuers whose keys the leader follows.

use std::path::PathBuf;

use clap::Args;
use conclave_analysis::text::utc;
use conclave_input::read_pem;
use conclave_kms::identity::KeySource;
use conclave_proto::v1::{self, FollowingInfo};
use serde_json::{Value, json};

use crate::{error::CliError, time::parse_seconds};

#[derive(Debug, Args)]
pub(super) struct KeySourceArgs {
    /// Follow the keys at this https URL, the issuer's jwks_uri. Whoever controls it can act as any
    /// subject of the issuer. Needs feature level 10.
    #[arg(long, value_name = "URL", requires = "keys_ca")]
    keys_url: Option<String>,
    /// The 1 to 8 root CAs that may vouch for the server of --keys-url, in PEM.
    #[arg(long, value_name = "FILE", requires = "keys_url")]
    keys_ca: Option<PathBuf>,
    /// How long followed keys admit logins while fetches fail, from 10m to 30d.
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = parse_seconds)]
    max_key_age: u32,
}

impl KeySourceArgs {
    pub(super) fn read(&self) -> Result<KeySource, CliError> {
        let (Some(url), Some(ca_file)) = (&self.keys_url, &self.keys_ca) else {
            return Err(CliError::Usage("pass --keys, or --keys-url with --keys-ca".to_owned()));
        };
        let source = v1::KeySource {
            url: url.clone(),
            ca_pem: read_pem(ca_file)?.as_str().to_owned(),
            age_seconds_max: self.max_key_age,
        };
        KeySource::parse(&source).map_err(|refusal| CliError::Usage(refusal.to_string()))
    }
}

/// A line below the table of issuers.
pub(super) fn describe(name: &str, following: &FollowingInfo, has_keys: bool) -> String {
    let verb = if following.stopped { "no longer follows" } else { "follows" };
    let outlook = match following.fetched_ms {
        0 => "no fetch has succeeded yet".to_owned(),
        _ if !has_keys => "it has no key, so every login fails".to_owned(),
        _ => {
            format!("without a further fetch, its keys expire at {}", utc(following.keys_expire_ms))
        }
    };
    format!("{name} {verb} {}; {outlook}", following.url)
}

pub(super) fn to_json(following: &FollowingInfo) -> Value {
    let if_fetched = |time_ms| (following.fetched_ms > 0).then(|| utc(time_ms));
    json!({
        "url": following.url,
        "ca_fingerprints": following.ca_fingerprints,
        "age_seconds_max": following.age_seconds_max,
        "stopped": following.stopped,
        "fetched": if_fetched(following.fetched_ms),
        "keys_expire": if_fetched(following.keys_expire_ms),
    })
}
