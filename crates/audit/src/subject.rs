//! How an entry names a *subject*: a caller whom an issuer of OIDC tokens vouches for.

use conclave_proto::audit::Entry;

/// The parameter with the caller's own label for its credentials.
pub const SESSION_NAME: &str = "RoleSessionName";

const PREFIX: &str = "oidc/";

/// `oidc/ISSUER/SUBJECT`. The name of a principal or an issuer has no slash, so no two callers
/// share a name.
pub fn subject_name(issuer: &str, subject: &str) -> String {
    format!("{PREFIX}{issuer}/{subject}")
}

/// The issuer and the subject in a [`subject_name`].
pub fn split_subject_name(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(PREFIX)?.split_once('/')
}

/// The role of the temporary credentials that have made the request, if any.
pub fn session_role(entry: &Entry) -> Option<&str> {
    entry.roles.first().filter(|_| entry.principal.starts_with(PREFIX)).map(String::as_str)
}

/// The ARN of a role's session, as in AWS STS.
pub fn assumed_role_arn(account: &str, role: &str, session: &str) -> String {
    format!("arn:aws:sts::{account}:assumed-role/{role}/{session}")
}
