//! What the rounds of `conclave cluster up` need from machines or from Kubernetes.

use conclave_setup::up::{Facts, Step};

use super::cluster::Cluster;
use super::summary::Advice;
use crate::error::CliError;

/// Where the nodes run: on machines, or in pods.
pub(super) trait Site {
    /// Collects the facts, and changes nothing.
    async fn survey(&mut self, cluster: &Cluster<'_>) -> Result<Facts, CliError>;

    async fn carry_out(&mut self, step: &Step, cluster: &Cluster<'_>) -> Result<(), CliError>;

    /// Saves the site's own files, once no step is left.
    async fn finish(&mut self, cluster: &Cluster<'_>) -> Result<Advice, CliError>;
}
