//! Creates the clients of one or several domains.

use std::path::Path;
use std::time::Duration;

use conclave_client::{Client, ClientConfig, Endpoint};
use conclave_pki::{TlsMaterial, domain::DomainId};
use futures::future::join_all;

use super::profiles::{Profile, Profiles};
use crate::{error::CliError, recovery_file, tls_files::read_tls};

/// The settings that the clients of all domains share.
pub(crate) struct ClientOptions<'a> {
    pub(crate) timeout: Duration,
    /// Each line of the file names its domain, so the domains can share the file.
    pub(crate) recovery_file: Option<&'a Path>,
}

impl ClientOptions<'_> {
    /// A client for each profile, in order, with a recovery time of its own. A profile with unusable
    /// TLS files fails only its own calls, until a reload finds good files.
    ///
    /// # Errors
    /// If no profile is usable.
    pub(crate) async fn clients_of(&self, profiles: &Profiles) -> Result<Vec<Client>, CliError> {
        let mut clients = Vec::new();
        let mut problems = Vec::new();
        let loaded = join_all(profiles.iter().map(|profile| read_tls(&profile.tls))).await;
        for (Profile { name, endpoints, domain_id, .. }, tls) in profiles.iter().zip(loaded) {
            clients.push(match tls {
                Ok(tls) => self.create(endpoints.clone(), Some(*domain_id), tls)?,
                Err(error) => {
                    let problem = format!("the profile {name} is unusable: {error}");
                    let endpoints = endpoints.clone();
                    let client = Client::awaiting_certificate(
                        endpoints,
                        *domain_id,
                        self.timeout,
                        &problem,
                    )?;
                    problems.push(problem);
                    self.with_recovery_file(client, Some(*domain_id))?
                }
            });
        }
        if !problems.is_empty() && problems.len() == clients.len() {
            return Err(CliError::Usage(problems.join("; ")));
        }
        Ok(clients)
    }

    /// A client with exactly these settings, whatever the variables and the profiles say.
    pub(crate) fn create(
        &self,
        endpoints: Vec<Endpoint>,
        domain: Option<DomainId>,
        tls: TlsMaterial,
    ) -> Result<Client, CliError> {
        let client = Client::new(ClientConfig { endpoints, domain, tls, timeout: self.timeout })?;
        self.with_recovery_file(client, domain)
    }

    fn with_recovery_file(
        &self,
        client: Client,
        domain: Option<DomainId>,
    ) -> Result<Client, CliError> {
        if let Some(path) = self.recovery_file {
            recovery_file::attach(&client, path, domain)?;
        }
        Ok(client)
    }
}
