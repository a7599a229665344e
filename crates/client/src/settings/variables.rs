//! The environment variables of a client.

use std::env::var_os;
use std::ffi::OsString;

use crate::endpoint::{Endpoint, EndpointError};

/// The API addresses of the nodes, separated by commas.
pub const ENDPOINTS: &str = "CONCLAVE_ENDPOINTS";
/// The domain that the nodes must prove to belong to.
pub const DOMAIN_ID: &str = "CONCLAVE_DOMAIN_ID";
/// The hidden alias of [`DOMAIN_ID`], for programs written against release 822d0acf.
const OLD_DOMAIN_ID: &str = "CONCLAVE_DOMAIN";
/// The id that `conclave dev` has put into both variables. A script may change either of the two.
pub const DEV_DOMAIN_ID: &str = "CONCLAVE_DEV_DOMAIN_ID";
/// The file with the cluster's CA certificate.
pub const CA_CERT: &str = "CONCLAVE_CA_CERT";
/// The file with the client certificate.
pub const CLIENT_CERT: &str = "CONCLAVE_CLIENT_CERT";
/// The file with the private key of the client certificate.
pub const CLIENT_KEY: &str = "CONCLAVE_CLIENT_KEY";
/// The name of a profile, which replaces all variables above.
pub const PROFILE: &str = "CONCLAVE_PROFILE";
/// The file of profiles.
pub const PROFILES: &str = "CONCLAVE_PROFILES";
/// The file with temporary credentials, which replace the client certificate.
pub const SESSION_FILE: &str = "CONCLAVE_SESSION_FILE";
/// The file that remembers recoveries and promotions.
pub const RECOVERY_FILE: &str = "CONCLAVE_RECOVERY_FILE";

/// The message for a program without any setting that leads to a cluster.
pub const NO_SETTINGS: &str = if cfg!(target_os = "linux") {
    "no cluster is configured; set CONCLAVE_ENDPOINTS, CONCLAVE_DOMAIN_ID, \
    CONCLAVE_CA_CERT, CONCLAVE_CLIENT_CERT and CONCLAVE_CLIENT_KEY. To try Conclave, run \
    `conclave dev --exec bash`, which starts a throw-away cluster and opens a shell with these variables"
} else {
    "no cluster is configured; set CONCLAVE_ENDPOINTS, CONCLAVE_DOMAIN_ID, CONCLAVE_CA_CERT, \
    CONCLAVE_CLIENT_CERT and CONCLAVE_CLIENT_KEY. With a token from an operator, \
    `conclave certificate enrol` writes these variables to a file, and says how to load it"
};

/// Parses the value of [`ENDPOINTS`]. The list may be empty.
pub fn parse_endpoints(text: &str) -> Result<Vec<Endpoint>, EndpointError> {
    text.split(',').filter(|part| !part.trim().is_empty()).map(str::parse).collect()
}

/// The variable from which to read the domain id: the old one, unless the new one has a value.
pub fn choose_domain_variable() -> &'static str {
    if chosen_id(DOMAIN_ID).is_some() { DOMAIN_ID } else { OLD_DOMAIN_ID }
}

/// A warning if the two variables have different ids.
pub fn find_ignored_domain_variable() -> Option<String> {
    let (new, old) = (DOMAIN_ID, OLD_DOMAIN_ID);
    let [id, old_id] = [new, old].map(chosen_id);
    let is_same = id?.eq_ignore_ascii_case(old_id?);
    (!is_same).then(|| format!("{old} is ignored, because {new} has another id; unset {old}"))
}

/// The id in a variable, unless the id comes from `conclave dev`.
fn chosen_id(variable: &str) -> Option<OsString> {
    var_os(variable).filter(|id| !id.is_empty() && var_os(DEV_DOMAIN_ID).as_ref() != Some(id))
}
