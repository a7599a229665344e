//! Checks that an earlier domain id belongs to the domain of a client.

use conclave_pki::domain::DomainId;

use super::{Client, ClientError, Resolver};

impl Client {
    /// Returns a client of the same endpoints that calls only nodes which prove `domain`. An open
    /// node proves every id that its domain has had. Not part of the stable interface.
    #[doc(hidden)]
    pub fn for_domain_id(&self, domain: DomainId) -> Result<Self, ClientError> {
        let endpoints = self.endpoints().cloned().collect();
        let tls = self.nodes.tls.clone();
        let new =
            Self::create(endpoints, &Resolver::system(), Some(domain), tls, None, self.timeout)?;
        Ok(Self { credentials: self.credentials.clone(), ..new }.only_open())
    }
}
