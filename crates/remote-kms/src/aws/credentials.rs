//! AWS credentials, and the three formats in which they arrive. No error quotes its input.

use conclave_crypto::Secret;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::error::KmsError;

/// The longest access key id or secret, in bytes.
const KEY_LEN_MAX: usize = 128;
/// The longest token, in bytes: the limit of STS for an OIDC token.
const TOKEN_LEN_MAX: usize = 20_000;

/// An access key. All values are printable ASCII without blanks.
pub struct AwsCredentials {
    pub(super) access_key_id: String,
    pub(super) secret: Secret,
    pub(super) session_token: Option<Zeroizing<String>>,
    /// The name of the role of a temporary access key, if the source tells the name.
    pub(super) role: Option<String>,
}

impl AwsCredentials {
    /// Parses a profile in the format of `~/.aws/credentials`.
    ///
    /// # Errors
    /// If the profile is missing or incomplete, or has a value twice.
    pub fn from_profile(text: &str, profile: &str) -> Result<Self, KmsError> {
        let names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
        let (mut values, mut is_inside, mut is_found) = ([None; 3], false, false);
        for line in text.split(['\n', '\r']) {
            // No value of these settings has a comment sign.
            let line = line.split(['#', ';']).next().unwrap_or_default().trim();
            if let Some(header) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                let header = header.trim();
                is_inside = header.strip_prefix("profile ").unwrap_or(header).trim() == profile;
                is_found |= is_inside;
            } else if is_inside
                && let Some((name, value)) = line.split_once(['=', ':'])
                && let Some(index) =
                    names.iter().position(|it| it.eq_ignore_ascii_case(name.trim()))
                && values[index].replace(value.trim().trim_matches(['"', '\''])).is_some()
            {
                let name = names[index];
                return Err(KmsError::new(format!("[{profile}] has {name} twice; keep one line")));
            }
        }
        if !is_found {
            return Err(KmsError::new(format!(
                "the section [{profile}] is missing; add it, or set `profile`"
            )));
        }
        Self::new(names, values)
    }

    /// Parses the response of a container agent, or of the instance metadata service.
    ///
    /// # Errors
    /// If the response has no access key.
    pub fn from_json(body: &[u8]) -> Result<Self, KmsError> {
        let json: Value = serde_json::from_slice(body).unwrap_or_default();
        let names = ["AccessKeyId", "SecretAccessKey", "Token"];
        let credentials = Self::new(names, names.map(|name| json[name].as_str()))?;
        Ok(credentials.with_role(json["RoleArn"].as_str()))
    }

    /// Parses the response of AssumeRoleWithWebIdentity.
    ///
    /// # Errors
    /// If the response has no access key.
    pub fn from_sts(xml: &str) -> Result<Self, KmsError> {
        let names = ["AccessKeyId", "SecretAccessKey", "SessionToken"];
        Self::new(names, names.map(|name| xml_text(xml, name)))
    }

    /// Checks the id, the secret and the optional session token. `names` are for errors.
    pub(super) fn new(names: [&str; 3], values: [Option<&str>; 3]) -> Result<Self, KmsError> {
        let [id, secret, token] = values.map(|value| value.filter(|text| !text.is_empty()));
        let required = |name: &str, value: Option<&str>| match value {
            Some(text) => check_word(name, text, KEY_LEN_MAX),
            None => Err(KmsError::new(format!("{name} is missing"))),
        };
        Ok(Self {
            access_key_id: required(names[0], id)?.to_string(),
            secret: Secret::copy_from(required(names[1], secret)?.as_bytes()),
            session_token: token.map(|text| check_token(names[2], text)).transpose()?,
            role: None,
        })
    }

    /// Notes the role from its name or its ARN.
    pub(super) fn with_role(self, role: Option<&str>) -> Self {
        let name = role.and_then(|role| role.rsplit('/').next()).filter(|name| !name.is_empty());
        Self { role: name.map(str::to_owned), ..self }
    }
}

/// Checks a token, and removes the white space around the token.
pub(super) fn check_token(name: &str, text: &str) -> Result<Zeroizing<String>, KmsError> {
    check_word(name, text, TOKEN_LEN_MAX)
}

fn check_word(name: &str, text: &str, len_max: usize) -> Result<Zeroizing<String>, KmsError> {
    let word = text.trim();
    if (1..=len_max).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(Zeroizing::new(word.to_owned()));
    }
    Err(KmsError::new(format!("{name} must have 1 to {len_max} ASCII characters without blanks")))
}

/// The text of the first element `name`. The values of STS need no escapes.
pub(super) fn xml_text<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once(&format!("</{name}>"))?.0)
}
