//! Carries out the steps of a plan in Kubernetes.

#![expect(clippy::disallowed_methods, reason = "puts TLS and seal keys into Kubernetes secrets")]

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use conclave_crypto::SystemEntropy;
use conclave_inspect::access::all_roles;
use conclave_pki::create_request;
use conclave_proto::v1::CreateRoleRequest;
use conclave_seal::FileKey;
use conclave_setup::up::helm::{APP, APP_POLICY, ISSUER};
use conclave_setup::up::{InitProgress, Refusal, Step};
use conclave_setup::{node_config, read_setting};
use serde_json::{Value, json};

use super::forward::Forward;
use super::{Kubernetes, is_bucket, save_forwarded_endpoint};
use crate::commands::access::role;
use crate::commands::cluster::up::certify::{SiteKeys, certify};
use crate::commands::cluster::up::cluster::{Cluster, parse, words};
use crate::commands::cluster::up::directory::Directory;
use crate::commands::cluster::up::machines::read_s3_access;
use crate::commands::cluster::up::steps::BACKUP_WAIT_MAX;
use crate::{error::CliError, files, start_codes::NamedCode};

impl Kubernetes {
    pub(super) async fn run_step(
        &mut self,
        step: &Step,
        cluster: &Cluster<'_>,
    ) -> Result<(), CliError> {
        let directory = cluster.directory;
        self.save_description(directory)?;
        match step {
            Step::Certify { nodes, clients } => self.certify(cluster, nodes, clients).await,
            // The release has all nodes, so the first of these steps does the work of the others.
            Step::Install(_) | Step::InstallCertificate(_) | Step::Reconfigure(..) => {
                self.deploy(directory).await
            }
            Step::SetDomainId(_) => {
                self.domain_id = Some(cluster.current_domain_id().await?);
                self.deploy(directory).await
            }
            Step::Start(name) => self.start(name).await,
            Step::Initialize => {
                self.check_before_init(directory).await?;
                self.save_start_codes(directory).await?;
                cluster.initialize().await?;
                save_forwarded_endpoint(directory)
            }
            Step::Restart(name) => {
                cluster.wait_until_spare(name).await?;
                self.start(name).await?;
                cluster.wait_until_open().await
            }
            Step::RestartAll => {
                let names: Vec<_> = self.forwards.keys().map(String::as_str).collect();
                self.release.delete_pods(&names).await?;
                for name in names {
                    self.start(name).await?;
                }
                cluster.wait_until_open().await
            }
            Step::ProveShares => cluster.prove_shares().await,
            Step::AdoptBackups => cluster.adopt_backups().await,
            Step::StartJournal => cluster.start_journal().await,
            Step::CreateKey => {
                cluster.create_key().await?;
                self.trust_application(cluster).await
            }
            Step::AddNodes(names) => {
                self.save_start_codes(directory).await?;
                cluster.add_nodes(names).await
            }
            Step::ReplaceNode(name) => {
                self.save_start_codes(directory).await?;
                cluster.replace_node(name).await
            }
            Step::RequestApprovals(names) => {
                self.save_start_codes(directory).await?;
                let status = cluster.require_status().await?;
                Err(CliError::Hinted(
                    Box::new(cluster.request_admissions(names, &status)),
                    "In Kubernetes, a holder reads a code with `kubectl exec POD -- conclave node start-code`.",
                ))
            }
            Step::CreatePrincipal(name) => cluster.create_principal(name).await,
            // The description has no agents, because a pod cannot renew a certificate in a Secret.
            Step::StartAgent(..) => Ok(()),
            Step::VerifyBackup => self.verify_backup(cluster).await,
            Step::EndFirstSetup => directory.end_first_setup(),
        }
    }

    /// Creates the missing Secrets of these nodes. Their keys never reach this machine's disk.
    async fn certify(
        &self,
        cluster: &Cluster<'_>,
        nodes: &[String],
        clients: &[String],
    ) -> Result<(), CliError> {
        let directory = cluster.directory;
        let tools = &self.release.tools;
        directory.provide_ca()?;
        let (mut requests, mut keys) = (BTreeMap::new(), BTreeMap::new());
        for name in nodes {
            if !tools.has("secret", &self.secret_of(name, "tls")).await? {
                let generated = create_request()?;
                requests.insert(name.clone(), generated.request_pem);
                keys.insert(name.clone(), generated.key_pem);
            }
        }
        let more_hosts = vec![self.release.values.service_host(), Forward::HOST.to_owned()];
        let uncertified: Vec<_> = keys.keys().cloned().collect();
        let site_keys = SiteKeys { requests, more_hosts, ..SiteKeys::default() };
        certify(cluster, &uncertified, clients, site_keys).await?;

        if !tools.has("namespace", &tools.namespace).await? {
            let labels = json!({ "pod-security.kubernetes.io/enforce": "restricted" });
            let metadata = json!({ "name": tools.namespace, "labels": labels });
            let namespace =
                json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata });
            tools.create(&namespace).await?;
        }
        for (name, key) in &keys {
            let certificate = directory.read_certificate(name)?;
            let entries = json!({ "tls.crt": certificate, "tls.key": key.expose() });
            self.create_secret(&self.secret_of(name, "tls"), "kubernetes.io/tls", entries).await?;
        }
        for secret in nodes.iter().map(|name| self.secret_of(name, "seal")) {
            if !tools.has("secret", &secret).await? {
                let key = FileKey::generate(&mut SystemEntropy).to_text();
                self.create_secret(&secret, "Opaque", json!({ "seal.key": key.as_str() })).await?;
            }
        }
        Ok(())
    }

    async fn create_secret(&self, name: &str, kind: &str, entries: Value) -> Result<(), CliError> {
        let secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "type": kind,
            "metadata": { "name": name },
            "stringData": entries,
        });
        self.release.tools.create(&secret).await
    }

    async fn deploy(&mut self, directory: &Directory) -> Result<(), CliError> {
        let identity = self.identity(directory)?;
        if self.deployed.as_ref() == Some(&identity) {
            return Ok(());
        }
        self.provide_s3_secret(directory).await?;
        self.save_values(directory)?;
        self.release.deploy(&identity, &directory.workspace.setup_dir()).await?;
        self.deployed = Some(identity);
        Ok(())
    }

    /// Passes on this shell's access to the bucket, unless the nodes have their own.
    async fn provide_s3_secret(&self, directory: &Directory) -> Result<(), CliError> {
        let name = self.s3_secret();
        let mut locations =
            ["backup.to", "audit.archive_to"].map(|it| setting(directory, it)).into_iter();
        if self.has_own_s3_variables
            || !locations.any(|location| location.is_some_and(|it| is_bucket(&it)))
            || self.release.tools.has("secret", &name).await?
        {
            return Ok(());
        }
        let Some(access) = read_s3_access()? else { return Ok(()) };
        let mut entries = access.variables;
        if let Some(pem) = access.ca_bundle {
            entries.insert("CA_BUNDLE".to_owned(), pem);
            entries.insert("AWS_CA_BUNDLE".to_owned(), "/run/secrets/s3/CA_BUNDLE".to_owned());
        }
        self.create_secret(&name, "Opaque", json!(entries)).await
    }

    async fn start(&self, name: &str) -> Result<(), CliError> {
        self.release.update_pod(name).await?;
        self.forwards[name].renew().await;
        Ok(())
    }

    /// Only running pods can tell what their volumes and their locations hold. So the rules may have
    /// planned without these facts.
    async fn check_before_init(&self, directory: &Directory) -> Result<(), CliError> {
        let refused = |refusal: Refusal| Err(CliError::NotDone(refusal.to_string()));
        for name in self.forwards.keys() {
            self.start(name).await?;
        }
        for name in self.forwards.keys() {
            if self.has_data(name).await? {
                return match directory.init_progress() {
                    InitProgress::NotBegun => refused(Refusal::ForeignNode(name.clone())),
                    _ => Ok(()),
                };
            }
        }
        if matches!(directory.init_progress(), InitProgress::Committed | InitProgress::Finished) {
            return refused(Refusal::AllDataLost);
        }
        for name in self.forwards.keys() {
            if let Some(location) = setting(directory, "audit.archive_to") {
                self.probe(name, &location, !is_bucket(&location)).await?;
            }
            if let Some(location) = setting(directory, "backup.to")
                && self.probe(name, &location, true).await?
            {
                return refused(Refusal::HasBackups);
            }
        }
        Ok(())
    }

    /// Tests a pod's access to a location, and returns whether the location has backups.
    async fn probe(&self, node: &str, location: &str, writes: bool) -> Result<bool, CliError> {
        let mut words = vec!["cluster", "session", "--probe", location];
        words.extend(writes.then_some("--write"));
        Ok(self.release.tools.exec(&self.release.pod_name(node), &words).await?.trim() == "true")
    }

    /// Reads the start codes of the running pods. A pod vouches only for its own node.
    pub(super) async fn save_start_codes(&self, directory: &Directory) -> Result<(), CliError> {
        let mut lines = String::new();
        for name in self.forwards.keys() {
            if !self.release.read_pod(name).await?.is_running {
                continue;
            }
            let pod = self.release.pod_name(name);
            let line = self.release.tools.exec(&pod, &["node", "start-code"]).await?;
            if line.trim().parse::<NamedCode>().is_ok_and(|it| it.name.as_ref() == name.as_str()) {
                lines.extend([line.trim(), "\n"]);
            }
        }
        files::write_output(Some(&directory.start_codes_path()), lines.as_bytes(), files::SECRET)
    }

    /// Lets the first application's service account use the first key. Skips what an earlier run has done.
    async fn trust_application(&self, cluster: &Cluster<'_>) -> Result<(), CliError> {
        let subject = self.release.values.app_subject();
        cluster.app.print_warning(&format!("- let {subject} use the key"));
        let app = cluster.administrator()?;
        let client = app.client()?;
        let existing = all_roles(&client).await?.into_iter().find(|role| role.name == APP);
        if existing.is_none() {
            let policies = [(APP.to_owned(), APP_POLICY.to_owned())].into();
            let request =
                CreateRoleRequest { name: APP.to_owned(), policies, ..Default::default() };
            client.create_role(request).await?;
        }
        if existing.is_some_and(|role| !role.trusts.is_empty()) {
            return Ok(());
        }
        let mut words = words(&["trust", APP, "--issuer", ISSUER, "--subject", &subject]);
        words.extend(cluster.share_options(&cluster.require_status().await?)?);
        role::run(&app, parse(words)?).await
    }

    async fn verify_backup(&self, cluster: &Cluster<'_>) -> Result<(), CliError> {
        let location = setting(cluster.directory, "backup.to").unwrap_or_default();
        let status = cluster.require_status().await?;
        let (node, domain_id) = (&status.answered_by, hex::encode(&status.domain_id));
        let deadline = Instant::now() + BACKUP_WAIT_MAX;
        while !self.probe(node, &location, false).await? {
            if Instant::now() >= deadline {
                return Err(CliError::NotDone(format!(
                    "the nodes have made no backup in {location}; see the logs of their pods"
                )));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let words = ["backup", "verify", &location, "--domain-id", &domain_id];
        self.release.tools.exec(&self.release.pod_name(node), &words).await.map(drop)
    }
}

/// A setting that all nodes have in common.
fn setting(directory: &Directory, name: &str) -> Option<String> {
    let description = &directory.workspace.description;
    read_setting(&node_config(description, description.nodes.first()?), name)
}
