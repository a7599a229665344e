//! The fields that several requests and results have.

use conclave_client::{Client, RequestId};
use conclave_proto::v1::Tag;

use crate::api::call::Call;
use crate::{command::Command, error::CallError};

/// Splits `NAME=VALUE` as the command line does.
pub(super) fn parse_pair(text: &str) -> Result<(String, String), CallError> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(CallError::invalid(format!("Write {text:?} as NAME=VALUE."))),
    }
}

pub(super) fn parse_tags(texts: &[String]) -> Result<Vec<Tag>, CallError> {
    let parse =
        |text: &String| parse_pair(text).map(|(tag_key, tag_value)| Tag { tag_key, tag_value });
    texts.iter().map(parse).collect()
}

/// Adds `--policy` to the command for a new key. An empty text stands for the default policy.
pub(super) fn add_policy(command: Command, policy: &str) -> Command {
    if policy.is_empty() { command } else { command.document("policy", "key-policy.json", policy) }
}

/// The client for a request that creates something. The page repeats the request id while the
/// outcome is unknown, so another click creates nothing twice.
pub(super) fn client_for(call: &Call, request_id: Option<&str>) -> Result<Client, CallError> {
    let id = request_id.map(str::parse::<RequestId>).transpose().map_err(CallError::invalid)?;
    Ok(call.client().with_request_id(id.unwrap_or_else(RequestId::random)))
}

/// The warning about principals and roles that a policy or a grant names before they exist.
pub(super) fn warn_of_unknown_names(names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| {
        format!(
            "These names do not exist yet, and whoever gets one also gets its rights here: {}.",
            names.join(", ")
        )
    })
}
