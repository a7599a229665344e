//! The node that will get a domain from a tool, as its configuration and its certificate describe
//! the node. Nothing here writes a file.

use std::path::{Path, PathBuf};

use crate::recovery::error::RecoverError;
use crate::recovery::target::{RecoveryOptions, Target};

/// The node of a configuration file, before [`begin`](super::begin()).
#[derive(Debug)]
pub struct EmptyNode {
    /// The name in the certificate.
    pub name: String,
    /// The region in the certificate. Empty: none.
    pub region: String,
    /// The configured data directory, which may not exist yet.
    pub data_dir: PathBuf,
    cluster: String,
}

impl EmptyNode {
    /// Reads the configuration and the certificate.
    ///
    /// # Errors
    /// If either is invalid.
    pub fn load(config: &Path) -> Result<Self, RecoverError> {
        let Target { config, name, cluster, region, .. } =
            Target::load(config, &RecoveryOptions::default())?;
        Ok(Self { name, region, data_dir: config.data_dir, cluster: cluster.to_string() })
    }

    /// Checks that the node can take the domain `domain` of the cluster `cluster`.
    ///
    /// # Errors
    /// If the certificate is of another cluster, or the node has a domain.
    pub fn check(&self, cluster: &str, domain: &str) -> Result<(), RecoverError> {
        if self.cluster != cluster {
            let origin = format!("conclave/{cluster}/{domain}");
            return Err(RecoverError::OtherCluster { origin, cluster: self.cluster.clone() });
        }
        match self.may_have_domain() {
            true => Err(RecoverError::NotEmpty(self.data_dir.clone())),
            false => Ok(()),
        }
    }

    /// False only if the data directory is known to have no domain.
    pub fn may_have_domain(&self) -> bool {
        !matches!(self.data_dir.join("domains").try_exists(), Ok(false))
    }
}
