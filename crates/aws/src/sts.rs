//! The forms and the XML of STS: AssumeRoleWithWebIdentity and GetCallerIdentity.

use std::collections::BTreeSet;

use conclave_proto::v1::{
    AssumeRoleWithWebIdentityRequest, AssumeRoleWithWebIdentityResponse, GetCallerIdentityResponse,
};
use time::UtcDateTime;

use crate::error::AwsError;

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";
const PARAMETERS: [&str; 6] =
    ["Action", "Version", "RoleArn", "RoleSessionName", "WebIdentityToken", "DurationSeconds"];

/// Whether the form in `body` asks for GetCallerIdentity.
pub fn is_get_caller_identity(body: &[u8]) -> bool {
    body.split(|byte| *byte == b'&').any(|pair| pair == b"Action=GetCallerIdentity")
}

/// The XML of a successful response.
pub fn caller_identity_body(identity: &GetCallerIdentityResponse, request_id: &str) -> Vec<u8> {
    let name = identity.principal.as_ref().map_or("", |principal| &principal.name);
    let [arn, name, account, id] = [&identity.arn, name, &identity.account, request_id].map(escape);
    let result = format!("<Arn>{arn}</Arn><UserId>{name}</UserId><Account>{account}</Account>");
    format!(
        "<GetCallerIdentityResponse xmlns=\"{NAMESPACE}\">\
         <GetCallerIdentityResult>{result}</GetCallerIdentityResult>\
         <ResponseMetadata><RequestId>{id}</RequestId></ResponseMetadata>\
         </GetCallerIdentityResponse>"
    )
    .into()
}

/// Whether the form in `body` asks for AssumeRoleWithWebIdentity, which needs no signature.
pub fn is_assume_role(body: &[u8]) -> bool {
    body.split(|byte| *byte == b'&').any(|pair| pair == b"Action=AssumeRoleWithWebIdentity")
}

/// Parses the form of AssumeRoleWithWebIdentity. An error never quotes the form, which has a token.
///
/// # Errors
/// If a parameter is missing, repeated or unknown. An ignored session policy would leave the caller
/// with more rights than it has asked for.
pub fn parse_assume_role(body: &[u8]) -> Result<AssumeRoleWithWebIdentityRequest, AwsError> {
    let invalid = |message: &str| AwsError::refusal("ValidationError", message);
    let mut request = AssumeRoleWithWebIdentityRequest::default();
    let mut names = BTreeSet::new();
    for (name, value) in form_urlencoded::parse(body) {
        match &*name {
            "Action" => {}
            "Version" if value == "2011-06-15" => {}
            "Version" => return Err(invalid("Version must be 2011-06-15")),
            "RoleArn" => request.role_arn = value.into(),
            "RoleSessionName" => request.role_session_name = value.into(),
            "WebIdentityToken" => request.web_identity_token = value.into(),
            "DurationSeconds" => {
                let seconds =
                    value.parse().map_err(|_| invalid("DurationSeconds must be a number"));
                request.duration_seconds = Some(seconds?);
            }
            // The SDKs write an empty list in this way.
            "PolicyArns" if value.is_empty() => {}
            unknown => return Err(invalid(&explain_unknown(unknown))),
        }
        if let Some(repeated) = names.replace(name) {
            return Err(invalid(&format!("{repeated} is given twice")));
        }
    }
    let required = ["RoleArn", "WebIdentityToken"];
    match required.into_iter().find(|name| !names.contains(*name)) {
        Some(missing) => Err(invalid(&format!("{missing} is missing"))),
        None => Ok(request),
    }
}

/// Refuses a form that names another action than the two that are offered.
///
/// # Errors
/// Also if the form has a token, but no action.
pub fn check_action(body: &[u8]) -> Result<(), AwsError> {
    let is_meant_for_sts = has_parameter(body, "Action") || has_parameter(body, "WebIdentityToken");
    if !is_meant_for_sts || is_assume_role(body) || is_get_caller_identity(body) {
        return Ok(());
    }
    let message = "Action must be AssumeRoleWithWebIdentity or GetCallerIdentity";
    Err(AwsError::refusal("InvalidAction", message))
}

pub(crate) fn has_parameter(form: &[u8], name: &str) -> bool {
    form_urlencoded::parse(form).any(|(found, _)| found == name)
}

/// Refuses a parameter that is only in the URL, where AWS would read it. Proxies log URLs, so a
/// token does not belong there.
pub(crate) fn check_query(query: &str, body: &[u8]) -> Result<(), AwsError> {
    let in_body: BTreeSet<_> = form_urlencoded::parse(body).map(|(name, _)| name).collect();
    let is_misplaced = form_urlencoded::parse(query.as_bytes()).any(|(name, _)| {
        let is_known = PARAMETERS.contains(&&*name) || is_session_policy(&name);
        is_known && name != "Version" && !in_body.contains(&name)
    });
    if !is_misplaced {
        return Ok(());
    }
    let message = "STS parameters in the URL's query are not supported; send them in the body of \
                   POST /, as application/x-www-form-urlencoded";
    Err(AwsError::refusal("ValidationError", message))
}

/// The XML with new temporary credentials.
pub fn credentials_body(response: &AssumeRoleWithWebIdentityResponse, request_id: &str) -> Vec<u8> {
    let credentials = elements([
        ("AccessKeyId", &response.access_key_id),
        ("SecretAccessKey", &response.secret_access_key),
        ("SessionToken", &response.session_token),
        ("Expiration", &timestamp(response.expiration_ms)),
    ]);
    let user =
        elements([("Arn", &response.assumed_role_arn), ("AssumedRoleId", &response.principal)]);
    let claims = elements([
        ("SubjectFromWebIdentityToken", &response.subject),
        ("Provider", &response.provider),
        ("Audience", &response.audience),
    ]);
    let id = escape(request_id);
    format!(
        "<AssumeRoleWithWebIdentityResponse xmlns=\"{NAMESPACE}\"><AssumeRoleWithWebIdentityResult>\
         <Credentials>{credentials}</Credentials><AssumedRoleUser>{user}</AssumedRoleUser>{claims}\
         </AssumeRoleWithWebIdentityResult>\
         <ResponseMetadata><RequestId>{id}</RequestId></ResponseMetadata>\
         </AssumeRoleWithWebIdentityResponse>"
    )
    .into()
}

pub(crate) fn error_body(error: &AwsError, request_id: &str) -> Vec<u8> {
    let party = if error.status.is_server_error() { "Receiver" } else { "Sender" };
    let [name, message, id] = [&error.name, &error.message, request_id].map(escape);
    format!(
        "<ErrorResponse xmlns=\"{NAMESPACE}\">\
         <Error><Type>{party}</Type><Code>{name}</Code><Message>{message}</Message></Error>\
         <RequestId>{id}</RequestId></ErrorResponse>"
    )
    .into()
}

fn is_session_policy(name: &str) -> bool {
    name == "Policy" || name.starts_with("PolicyArns")
}

/// Never quotes `name`, which in a broken form may be the token.
fn explain_unknown(name: &str) -> String {
    if is_session_policy(name) {
        return "Session policies are not supported; use a narrower role".to_owned();
    }
    if name == "ProviderId" {
        return "ProviderId is not supported; leave it out, and send an ID token".to_owned();
    }
    match PARAMETERS.iter().find(|known| known.eq_ignore_ascii_case(name.trim())) {
        Some(known) => format!("A parameter is misspelled; write exactly {known}"),
        None => format!("A parameter is unknown; the form takes only {}", PARAMETERS.join(", ")),
    }
}

fn elements<const N: usize>(texts: [(&str, &String); N]) -> String {
    texts.map(|(name, text)| format!("<{name}>{}</{name}>", escape(text))).concat()
}

fn timestamp(unix_ms: u64) -> String {
    let time = UtcDateTime::from_unix_timestamp((unix_ms / 1000).cast_signed());
    let time = time.unwrap_or(UtcDateTime::MAX);
    let (hour, minute, second) = time.as_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}Z", time.date())
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
