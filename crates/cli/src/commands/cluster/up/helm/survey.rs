//! Collects the facts from Kubernetes and the cluster, and changes nothing.

use std::time::SystemTime;

use base64::prelude::{BASE64_STANDARD, Engine};
use conclave_pki::{domain::DomainId, verify_certificate};
use conclave_proto::v1::StatusResponse;
use conclave_setup::up::{CertificateFacts, Facts, InitProgress, LocationFacts, NodeFacts};
use conclave_setup::{read_domain_id, read_setting};

use super::checks::{check_capacity, check_directory};
use super::manifests::Manifests;
use super::{Kubernetes, is_bucket};
use crate::commands::cluster::session::probe_location;
use crate::commands::cluster::up::cluster::{Cluster, domain_id_of};
use crate::commands::cluster::up::directory::Directory;
use crate::commands::cluster::up::machines::read_s3_access;
use crate::commands::cluster::up::survey::read_directory;
use crate::commands::cluster_workspace::refuse;
use crate::error::CliError;

/// New pods find each other only when the caches of the DNS have expired, which outlasts one wait.
const QUORUM_WAITS: usize = 3;

impl Kubernetes {
    pub(super) async fn collect_facts(&mut self, cluster: &Cluster<'_>) -> Result<Facts, CliError> {
        let directory = cluster.directory;
        let mut facts = read_directory(directory)?;
        let (installed, is_deployed) = self.release.read_installed().await?;
        let (mut has_data, mut pods) = (Vec::new(), Vec::new());
        for (name, forward) in &self.forwards {
            let pod = self.release.read_pod(name).await?;
            let mut found = None;
            if pod.is_running {
                forward.renew().await;
                found = Some(self.has_data(name).await?);
            }
            has_data.push(found);
            pods.push(pod);
        }
        let open = has_data.iter().filter(|it| **it == Some(true)).count();
        let closed = pods.iter().filter(|pod| pod.has_volume && !pod.is_running).count();
        let status = find_status(cluster, open, closed).await?;
        let current_id = status.as_ref().map(domain_id_of).transpose()?;
        if let Some(status) = &status {
            facts.cluster = Some(cluster.read_facts(status).await?);
        }
        self.refuse_dropped_node(&installed, &facts)?;

        let mut installed_id = None;
        for node in installed.nodes() {
            installed_id = installed_id.or(domain_id_in(&installed, node)?);
        }
        let saved_id = directory.domain_id()?.filter(|_| facts.init == InitProgress::Finished);
        self.domain_id = current_id.or(installed_id).or(saved_id);
        let wanted = self.release.render(&self.identity(directory)?).await?;

        for ((name, pod), has_data) in self.forwards.keys().zip(&pods).zip(has_data) {
            // Only a running pod shows that a lost node has none of its old data.
            let is_out = facts.cluster.as_ref().is_some_and(|it| {
                it.removed_nodes.contains(name)
                    || (it.lost_nodes.contains(name)
                        && pod.has_volume
                        && has_data != Some(false)
                        && !it.members.contains_key(name))
            });
            if is_out {
                continue;
            }
            let is_member = facts.cluster.as_ref().map(|it| it.members.contains_key(name));
            let is_own = self.has_own_certificate(directory, name).await?;
            let is_new_cluster = facts.init == InitProgress::NotBegun;
            // Nobody can look into the volume of a stopped pod, so it counts as used if it can be.
            let may_be_used =
                is_member.unwrap_or(!is_new_cluster || is_own != Some(true)) && pod.has_volume;
            let has_data = has_data.unwrap_or(may_be_used);
            if is_own == Some(false) && !has_data && (is_new_cluster || is_member.is_some()) {
                return Err(CliError::NotDone(format!(
                    "the Secret {} has no valid certificate from this directory's CA. Run the command in the directory of that cluster, or delete the Secret if nothing needs it",
                    self.secret_of(name, "tls")
                )));
            }
            let mut changes = installed.list_changes(&wanted, name)?;
            if changes.is_empty() && !is_deployed {
                changes.push("an unfinished upgrade".to_owned());
            }
            let domain_id = domain_id_in(&installed, name)?;
            let has_key = self.release.tools.has("secret", &self.secret_of(name, "seal")).await?;
            // A member may have renewed the certificate in its Secret, and must get no other seal key.
            let is_usable = match has_data {
                true => is_own.is_some() || !has_key,
                false => is_own == Some(true) && has_key,
            };
            let node = NodeFacts {
                has_data,
                has_domain_id: domain_id.is_some(),
                has_current_domain_id: domain_id.is_some() && domain_id == current_id,
                certificate: if is_usable {
                    CertificateFacts::Usable
                } else {
                    CertificateFacts::Absent
                },
                changes,
                is_disabled: false,
                is_running: pod.is_running,
                is_stale: pod.is_stale,
            };
            facts.nodes.insert(name.clone(), node);
        }

        // A cluster that has lost its data needs no machines, but the advice of the rules.
        let may_grow = facts.cluster.is_some() || facts.init == InitProgress::NotBegun;
        if may_grow && pods.iter().any(|pod| !pod.has_volume) {
            check_capacity(&self.release, &wanted).await?;
        }
        facts.backups = self.check_location(&installed, &wanted, "backup.to").await?;
        facts.archive = self.check_location(&installed, &wanted, "audit.archive_to").await?;
        Ok(facts)
    }

    /// Looks into the data directory that the running pod has in its configuration.
    pub(super) async fn has_data(&self, node: &str) -> Result<bool, CliError> {
        let words = ["cluster", "session", "--has-data", "/etc/conclave/conclave.toml"];
        let answer = self.release.tools.exec(&self.release.pod_name(node), &words).await?;
        Ok(answer.trim() != "false")
    }

    /// An upgrade would delete the pod of a node that the values lack.
    fn refuse_dropped_node(&self, installed: &Manifests, facts: &Facts) -> Result<(), CliError> {
        let may_be_member = |node: &str| match &facts.cluster {
            Some(cluster) => cluster.members.contains_key(node),
            None => facts.init != InitProgress::NotBegun,
        };
        let mut nodes = installed.nodes().into_iter();
        match nodes.find(|node| !self.forwards.contains_key(*node) && may_be_member(node)) {
            Some(node) => Err(refuse(
                &self.release.values_path,
                format!(
                    "lacks the node {node}; list it until `conclave node remove {node}` is done"
                ),
            )),
            None => Ok(()),
        }
    }

    /// `None` if the node has no Secret for TLS.
    async fn has_own_certificate(
        &self,
        directory: &Directory,
        node: &str,
    ) -> Result<Option<bool>, CliError> {
        let secret = self.secret_of(node, "tls");
        let output = r"--output=jsonpath={.data.tls\.crt}";
        let words = ["get", "secret", &secret, "--ignore-not-found", output];
        let encoded = self.release.tools.kubectl(&words).await?;
        if encoded.trim().is_empty() {
            return Ok(None);
        }
        let pem = BASE64_STANDARD.decode(encoded.trim()).unwrap_or_default();
        let ca = directory.read_certificate("ca")?.unwrap_or_default();
        let identity = verify_certificate(ca.as_bytes(), &pem, SystemTime::now());
        Ok(Some(identity.is_ok_and(|identity| identity.name() == node)))
    }

    /// Tests a location that the release does not use yet, as far as that is possible without a pod.
    async fn check_location(
        &self,
        installed: &Manifests,
        wanted: &Manifests,
        setting: &str,
    ) -> Result<Option<LocationFacts>, CliError> {
        let Some(node) = wanted.nodes().first().copied() else { return Ok(None) };
        let Some(location) = read_setting(wanted.config(node), setting) else { return Ok(None) };
        let mut facts = LocationFacts { is_shared: true, has_backups: false };
        let is_in_use =
            |node: &str| read_setting(installed.config(node), setting).as_ref() == Some(&location);
        if installed.nodes().into_iter().any(is_in_use) {
            return Ok(Some(facts));
        }
        if !is_bucket(&location) {
            check_directory(&self.release, wanted.pod(node), &location).await?;
        } else if !self.has_own_s3_variables
            && !self.release.tools.has("secret", &self.s3_secret()).await?
        {
            if read_s3_access()?.is_none() {
                return Err(CliError::Usage(format!(
                    "the nodes need credentials for {location}; export AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or create the Secret {} with these variables (reference/s3.md)",
                    self.s3_secret()
                )));
            }
            // The nodes may not delete in the archive, so its bucket is only listed.
            facts.has_backups = probe_location(&location, setting == "backup.to").await?;
        }
        Ok(Some(facts))
    }
}

/// `open` pods run with data, and `closed` ones may have data.
async fn find_status(
    cluster: &Cluster<'_>,
    open: usize,
    closed: usize,
) -> Result<Option<StatusResponse>, CliError> {
    if open <= closed {
        return if open == 0 { Ok(None) } else { cluster.find_status(false).await };
    }
    for _ in 0..QUORUM_WAITS {
        if let Some(status) = cluster.find_status(true).await? {
            return Ok(Some(status));
        }
    }
    Ok(None)
}

fn domain_id_in(manifests: &Manifests, node: &str) -> Result<Option<DomainId>, CliError> {
    read_domain_id(manifests.config(node))
        .map_err(|error| CliError::NotDone(format!("the installed settings of {node}: {error}")))
}
