//! The subject of a certificate that the issuing CA signs in place of the offline root.

use super::error::IssuingError;
use crate::identity::IdentityKind;
use crate::issue::host_names;
use crate::name::{NodeName, PrincipalName, RegionName};

/// The checked names of a new certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    kind: IdentityKind,
    name: String,
    hosts: Vec<String>,
    region: Option<RegionName>,
}

impl Subject {
    /// A node needs `hosts`, and a client has neither hosts nor a region.
    pub fn parse(
        kind: IdentityKind,
        name: &str,
        hosts: &[String],
        region: Option<&str>,
    ) -> Result<Self, IssuingError> {
        let refuse = |error: &dyn std::fmt::Display| IssuingError::Subject(error.to_string());
        match kind {
            IdentityKind::Node => {
                name.parse::<NodeName>().map_err(|error| refuse(&error))?;
                host_names(hosts).map_err(|error| refuse(&error))?;
            }
            IdentityKind::Client if !hosts.is_empty() || region.is_some() => {
                return Err(refuse(&"a client's certificate has no hosts and no region"));
            }
            IdentityKind::Client => {
                name.parse::<PrincipalName>().map_err(|error| refuse(&error))?;
            }
        }
        let region = region.map(str::parse::<RegionName>).transpose();
        let region = region.map_err(|error| refuse(&error))?;
        Ok(Self { kind, name: name.to_owned(), hosts: hosts.to_vec(), region })
    }

    /// Whether the certificate is for a client or for a node.
    pub fn kind(&self) -> IdentityKind {
        self.kind
    }

    /// The name of the client or of the node.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// DNS names and addresses, in the given order. Empty for a client.
    pub fn hosts(&self) -> &[String] {
        &self.hosts
    }

    /// The region of a node, if it has one.
    pub fn region(&self) -> Option<&RegionName> {
        self.region.as_ref()
    }
}
