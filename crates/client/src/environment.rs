//! Creates a client from the variables of the command line.

use std::env::var_os;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use conclave_input::{PEM_FILE, read_bytes};
use conclave_pki::{TlsFiles, TrustedCas, domain::DomainId};
use thiserror::Error;

use crate::call::{Client, ClientConfig, TIMEOUT_DEFAULT};
use crate::endpoint::Endpoint;
use crate::session::SessionConfig;
use crate::settings::profiles::{Profile, Profiles};
use crate::settings::variables::{
    self, CA_CERT, CLIENT_CERT, CLIENT_KEY, DOMAIN_ID, ENDPOINTS, PROFILE, PROFILES, RECOVERY_FILE,
    SESSION_FILE,
};
use crate::settings::{recovery_file, session_file, tls_files};

/// A missing or wrong variable, or an unusable file. The message names it, and the next step.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct EnvError(String);

impl EnvError {
    fn new(cause: impl Display) -> Self {
        Self(cause.to_string())
    }
}

impl Client {
    /// Creates a client from the environment variables of the command line, which `conclave dev`
    /// also sets. Like [`Client::new`], this function needs a Tokio runtime.
    ///
    /// | variable | value |
    /// |---|---|
    /// | `CONCLAVE_ENDPOINTS` | the API addresses of the nodes, separated by commas |
    /// | `CONCLAVE_DOMAIN_ID` | optional, but see [`ClientConfig::domain`] |
    /// | `CONCLAVE_CA_CERT`, `CONCLAVE_CLIENT_CERT`, `CONCLAVE_CLIENT_KEY` | PEM files |
    /// | `CONCLAVE_PROFILES`, `CONCLAVE_PROFILE` | a file of profiles, and the profile that replaces all variables above |
    /// | `CONCLAVE_SESSION_FILE` | the file of `conclave login`, instead of a client certificate |
    /// | `CONCLAVE_RECOVERY_FILE` | optional: a file that keeps later runs from going back to an old group of nodes |
    ///
    /// The function reads the files once, and renews no certificate. After a renewal, call
    /// [`Client::replace_tls`]. Unlike a command, the client never chooses a profile by a key's ARN.
    ///
    /// # Errors
    /// If a variable is missing or wrong, or a file is unusable. No node is called yet.
    pub fn from_env() -> Result<Self, EnvError> {
        let session = optional_path(SESSION_FILE);
        let (client, domain) = match (read_profile()?, session) {
            (Some(_), Some(_)) => {
                return Err(EnvError(format!(
                    "{SESSION_FILE} conflicts with {PROFILE}; unset one of them"
                )));
            }
            (Some(Profile { endpoints, domain_id, tls, .. }), None) => {
                (create_with_certificate(endpoints, Some(domain_id), &tls)?, Some(domain_id))
            }
            (None, session) => {
                let endpoints = read_endpoints()?;
                let domain = read_domain()?;
                let client = match session {
                    Some(path) => create_with_session(endpoints, domain, &path)?,
                    None => create_with_certificate(endpoints, domain, &read_tls_paths()?)?,
                };
                (client, domain)
            }
        };
        if let Some(path) = var_os(RECOVERY_FILE) {
            // As for a command, a mistake in a script must not turn this protection off.
            if path.is_empty() {
                return Err(EnvError(format!(
                    "{RECOVERY_FILE} is empty; name a file, or unset it"
                )));
            }
            attach_recovery_file(&client, path.into(), domain)?;
        }
        Ok(client)
    }
}

/// `None` if the other variables apply. A profile's name never falls back to them.
fn read_profile() -> Result<Option<Profile<String>>, EnvError> {
    let profiles = optional_path(PROFILES).map(|path| Profiles::<String>::load(&path));
    let name = read_text(PROFILE).filter(|name| !name.is_empty());
    match (profiles.transpose().map_err(EnvError)?, name) {
        (Some(profiles), Some(name)) => Ok(Some(profiles.find(&name).map_err(EnvError)?.clone())),
        (None, Some(name)) => {
            Err(EnvError(format!("the profile {name:?} needs a file of profiles; set {PROFILES}")))
        }
        (Some(profiles), None) if optional_path(ENDPOINTS).is_none() => Err(EnvError(format!(
            "no domain is chosen; set {PROFILE} to one of {}",
            profiles.names()
        ))),
        (_, None) => Ok(None),
    }
}

fn read_endpoints() -> Result<Vec<Endpoint>, EnvError> {
    match variables::parse_endpoints(&read_text(ENDPOINTS).unwrap_or_default()) {
        Ok(endpoints) if endpoints.is_empty() => Err(match optional_path(CA_CERT) {
            Some(_) => EnvError(format!("no endpoints; set {ENDPOINTS}")),
            None => EnvError::new(variables::NO_SETTINGS),
        }),
        parsed => parsed.map_err(|error| EnvError(format!("{ENDPOINTS}: {error}"))),
    }
}

fn read_domain() -> Result<Option<DomainId>, EnvError> {
    let variable = variables::choose_domain_variable();
    let parsed = read_text(variable).map(|text| text.parse::<DomainId>());
    parsed.transpose().map_err(|error| EnvError(format!("{variable}: {error}")))
}

fn read_tls_paths() -> Result<TlsFiles, EnvError> {
    Ok(TlsFiles {
        ca: required_path(CA_CERT)?,
        cert: required_path(CLIENT_CERT)?,
        key: required_path(CLIENT_KEY)?,
    })
}

fn create_with_certificate(
    endpoints: Vec<Endpoint>,
    domain: Option<DomainId>,
    files: &TlsFiles,
) -> Result<Client, EnvError> {
    let tls = tls_files::load_usable(files, |_| false).map_err(EnvError::new)?.tls;
    Client::new(ClientConfig { endpoints, domain, tls, timeout: TIMEOUT_DEFAULT })
        .map_err(EnvError::new)
}

fn create_with_session(
    endpoints: Vec<Endpoint>,
    domain: Option<DomainId>,
    path: &Path,
) -> Result<Client, EnvError> {
    let domain = require_domain(domain, SESSION_FILE)?;
    let pem = read_bytes(&required_path(CA_CERT)?, PEM_FILE).map_err(EnvError::new)?;
    let cas = TrustedCas::from_pem(&pem).map_err(EnvError::new)?;
    let credentials = session_file::read(path).map_err(EnvError::new)?;
    let config = SessionConfig { endpoints, domain, cas, timeout: TIMEOUT_DEFAULT };
    let client = Client::without_certificate(config).map_err(EnvError::new)?;
    Ok(client.with_credentials(credentials).expect("the client has no certificate"))
}

/// The time rises only once for each recovery, so the call that learns it can wait for the file.
fn attach_recovery_file(
    client: &Client,
    path: PathBuf,
    domain: Option<DomainId>,
) -> Result<(), EnvError> {
    let domain = require_domain(domain, RECOVERY_FILE)?;
    let seen_ms = recovery_file::read_or_create(&path, domain).map_err(EnvError::new)?;
    client.remember_recovery_time(seen_ms, move |recovery_ms| {
        if let Err(error) = recovery_file::append(&path, domain, recovery_ms) {
            let path = path.display();
            tracing::warn!("cannot write {path} ({error}), so a later run may use the old group");
        }
    });
    Ok(())
}

fn require_domain(domain: Option<DomainId>, variable: &str) -> Result<DomainId, EnvError> {
    domain.ok_or_else(|| EnvError(format!("{variable} needs the domain id; set {DOMAIN_ID}")))
}

/// Bytes outside UTF-8 become U+FFFD, which no valid value contains.
fn read_text(variable: &str) -> Option<String> {
    var_os(variable).map(|value| value.to_string_lossy().into_owned())
}

/// An empty variable counts as absent.
fn optional_path(variable: &str) -> Option<PathBuf> {
    var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from)
}

fn required_path(variable: &str) -> Result<PathBuf, EnvError> {
    optional_path(variable)
        .ok_or_else(|| EnvError(format!("{variable} is not set; set it to the path of a PEM file")))
}
