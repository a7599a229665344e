//! The directory of a development cluster: certificates, node configurations and client files.

#![expect(clippy::disallowed_methods, reason = "writes the seal keys of a development cluster")]

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use conclave_client::{Client, Endpoint, TIMEOUT_DEFAULT};
use conclave_crypto::SystemEntropy;
use conclave_pki::{
    CertificateAuthority, ClusterName, NodeName, PrincipalName, TlsFiles, create_ca, write_private,
    write_public,
};
use conclave_seal::FileKey;
use serde_json::json;
use zeroize::Zeroizing;

use super::key_store::DevKeyStore;
use super::ports::Ports;
use super::shell::{ENV_FILE, Environment, file_error};
use super::softhsm::SoftHsm;
use super::topology::Site;
use crate::app::ClientOptions;
use crate::error::CliError;
use crate::files::export_line;
use crate::tls_files::load_tls;

/// The cluster's name in its certificates.
const CLUSTER: &str = "dev";
/// The validity period of all certificates.
const DAYS: u32 = 30;
/// Each role gets a principal of the same name.
pub(super) const ROLES: [&str; 5] =
    ["operator", "key-administrator", "key-importer", "key-user", "auditor"];
/// The principal with all roles, used by `DIR/env`.
pub(super) const DEV_PRINCIPAL: &str = "dev";
pub(super) const OPERATOR_SHARES: u32 = 5;
/// The name in the certificate of a linked domain. The name is no principal.
const LINK_CLIENT: &str = "link";

/// The addresses and files of one node.
pub(super) struct NodePlan {
    pub(super) name: String,
    region: String,
    zone: String,
    pub(super) api: String,
    pub(super) peer: String,
    sigv4: Option<String>,
    pub(super) config: PathBuf,
    pub(super) log: PathBuf,
    /// Additional environment variables for the node's process.
    pub(super) env: BTreeMap<&'static str, PathBuf>,
    data_dir: PathBuf,
}

/// The paths of a development cluster. Client files stay in `staging` until the cluster is ready.
pub(super) struct Layout {
    pub(super) nodes: Vec<NodePlan>,
    pub(super) key_store: Option<DevKeyStore>,
    dir: PathBuf,
    staging: PathBuf,
    issuer: CertificateAuthority,
    ca_pem: String,
    /// The start of every certificate, so that no certificate outlives the CA.
    created: SystemTime,
    /// The domain id and the audit key, known after init.
    identity: std::sync::OnceLock<(String, String)>,
    /// Keeps the ports reserved, even while a node is down.
    _ports: Ports,
}

impl Layout {
    /// Writes the certificates and configurations into `dir`, which is absolute.
    pub(super) fn create(
        dir: PathBuf,
        sites: &[Site],
        snapshot_entries: Option<u64>,
        softhsm: Option<&SoftHsm>,
        with_sigv4: bool,
    ) -> Result<Self, CliError> {
        let staging = dir.join(".staging");
        let pki = staging.join("pki");
        fs::create_dir_all(&pki).map_err(|error| file_error("create", &pki, error))?;
        fs::create_dir_all(staging.join("operator-shares"))
            .map_err(|error| file_error("create", &staging, error))?;

        let now = SystemTime::now();
        let cluster: ClusterName = CLUSTER.parse()?;
        let ca = create_ca(&cluster, DAYS, now)?;
        write_public(&pki.join("ca.pem"), ca.certificate_pem.as_bytes())?;
        ca.key_pem.write_to(&pki.join("ca.key"))?;
        let issuer = CertificateAuthority::from_issued(&ca)?;
        for name in ROLES.iter().chain([&DEV_PRINCIPAL]) {
            let client: PrincipalName = name.parse()?;
            let issued = issuer.issue_client(&client, DAYS, now)?;
            write_public(&pki.join(format!("{name}.pem")), issued.certificate_pem.as_bytes())?;
            issued.key_pem.write_to(&pki.join(format!("{name}.key")))?;
        }

        let ports = Ports::claim(sites.len() * 3).map_err(CliError::Runtime)?;
        let mut plans = Vec::new();
        for (site, ports) in sites.iter().zip(ports.numbers.as_chunks::<3>().0) {
            let Site { name, region, zone } = site.clone();
            let node_dir = dir.join(&name);
            fs::create_dir_all(&node_dir)
                .map_err(|error| file_error("create", &node_dir, error))?;
            let node: NodeName = name.parse()?;
            let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
            let issued = issuer.issue_node(&node, Some(&region), &hosts, DAYS, now)?;
            write_public(&node_dir.join("ca.pem"), ca.certificate_pem.as_bytes())?;
            write_public(&node_dir.join("node.pem"), issued.certificate_pem.as_bytes())?;
            issued.key_pem.write_to(&node_dir.join("node.key"))?;
            let mut plan = NodePlan {
                api: format!("127.0.0.1:{}", ports[0]),
                peer: format!("127.0.0.1:{}", ports[1]),
                sigv4: with_sigv4.then(|| format!("127.0.0.1:{}", ports[2])),
                config: node_dir.join("conclave.toml"),
                log: node_dir.join("log"),
                data_dir: node_dir.join("data"),
                env: BTreeMap::new(),
                name,
                region: region.to_string(),
                zone,
            };
            let mut text = configuration(&plan, snapshot_entries);
            if let Some(softhsm) = softhsm {
                let token = softhsm.create_token(&node_dir.join("hsm"), &plan.name)?;
                text.push_str(&token.section);
                plan.env.insert("SOFTHSM2_CONF", token.softhsm2_conf);
            }
            write_public(&plan.config, text.as_bytes())?;
            plans.push(plan);
        }
        Ok(Self {
            nodes: plans,
            key_store: None,
            dir,
            staging,
            issuer,
            ca_pem: ca.certificate_pem,
            created: now,
            identity: std::sync::OnceLock::new(),
            _ports: ports,
        })
    }

    /// Gives every node the seal `file`, with a key of its own.
    pub(super) fn add_key_files(&self) -> Result<(), CliError> {
        for node in &self.nodes {
            let key = FileKey::generate(&mut SystemEntropy).to_text();
            write_private(&node.config.with_file_name("seal.key"), key.as_bytes())?;
        }
        self.extend_configurations("\n[seal]\ntype = \"file\"\n")
    }

    /// Names the store in every node's configuration. The nodes with a seal's token see it already.
    pub(super) fn add_key_store(&mut self, store: DevKeyStore) -> Result<(), CliError> {
        for node in &mut self.nodes {
            node.env.entry("SOFTHSM2_CONF").or_insert_with(|| store.softhsm2_conf.clone());
        }
        self.extend_configurations(&store.section())?;
        self.key_store = Some(store);
        Ok(())
    }

    /// Issues a further certificate, and writes `pki/NAME.env`, which makes a shell use it.
    pub(super) fn add_client(&self, name: &str) -> Result<(), CliError> {
        let issued = self.issuer.issue_client(&name.parse()?, DAYS, self.created)?;
        let staged = self.staged_tls_files(name);
        write_public(&staged.cert, issued.certificate_pem.as_bytes())?;
        issued.key_pem.write_to(&staged.key)?;
        let TlsFiles { cert, key, .. } = tls_files(&self.dir, name);
        let script = export_line("CONCLAVE_CLIENT_CERT", &cert.display().to_string())
            + &export_line("CONCLAVE_CLIENT_KEY", &key.display().to_string());
        Ok(write_public(&staged.cert.with_extension(ENV_FILE), script.as_bytes())?)
    }

    /// Gives every node the TLS files for its link to the domain `name`, from that domain's CA.
    pub(super) fn write_link_files(&self, name: &str, other: &Self) -> Result<(), CliError> {
        let issued = other.issuer.issue_client(&LINK_CLIENT.parse()?, DAYS, other.created)?;
        for node in &self.nodes {
            let dir = node.config.with_file_name("links").join(name);
            fs::create_dir_all(&dir).map_err(|error| file_error("create", &dir, error))?;
            write_public(&dir.join("ca.pem"), other.ca_pem.as_bytes())?;
            write_public(&dir.join("client.pem"), issued.certificate_pem.as_bytes())?;
            issued.key_pem.write_to(&dir.join("client.key"))?;
        }
        Ok(())
    }

    /// The URLs of the nodes' API.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| format!("https://{}", node.api)).collect()
    }

    pub(super) fn parse_endpoints(&self) -> Result<Vec<Endpoint>, CliError> {
        Ok(self.endpoints().iter().map(|url| url.parse()).collect::<Result<_, _>>()?)
    }

    /// A client with all roles, and its files. Call after [`Layout::publish_client_files`].
    pub(super) fn dev_client(&self) -> Result<(Client, TlsFiles), CliError> {
        let files = tls_files(&self.dir, DEV_PRINCIPAL);
        let domain_id = self.identity.get().and_then(|(id, _)| id.parse().ok());
        let domain_id = domain_id.ok_or(CliError::Protocol("the domain id is malformed"))?;
        let options = ClientOptions { timeout: TIMEOUT_DEFAULT, recovery_file: None };
        let client = options.create(self.parse_endpoints()?, Some(domain_id), load_tls(&files)?)?;
        Ok((client, files))
    }

    /// The table for a file of profiles in the parent directory.
    pub(super) fn profile(&self, name: &str) -> String {
        let (domain_id, audit_key) = self.identity.get().cloned().unwrap_or_default();
        format!(
            "[{name}]\nendpoints = {endpoints:?}\ndomain_id = {domain_id:?}\n\
             ca_cert = \"{name}/pki/ca.pem\"\nclient_cert = \"{name}/pki/{DEV_PRINCIPAL}.pem\"\n\
             client_key = \"{name}/pki/{DEV_PRINCIPAL}.key\"\naudit_key = {audit_key:?}\n",
            endpoints = self.endpoints(),
        )
    }

    /// The files to which the nodes write their *start codes*. A start code authenticates a node's
    /// process during init and unseal.
    pub(super) fn start_code_files(&self) -> Vec<PathBuf> {
        self.nodes.iter().map(|node| node.data_dir.with_file_name("start-code")).collect()
    }

    /// Appends `sections` to the configuration of every node.
    pub(super) fn extend_configurations(&self, sections: &str) -> Result<(), CliError> {
        for NodePlan { config, .. } in &self.nodes {
            fs::read_to_string(config)
                .and_then(|text| {
                    fs::write(
                        config,
                        format!(
                            "{text}
{sections}"
                        ),
                    )
                })
                .map_err(|error| file_error("write", config, error))?;
        }
        Ok(())
    }

    /// The TLS files of a principal before [`Layout::publish_client_files`].
    pub(super) fn staged_tls_files(&self, principal: &str) -> TlsFiles {
        tls_files(&self.staging, principal)
    }

    /// Writes each operator share to a separate file.
    pub(super) fn write_shares(&self, shares: &[Zeroizing<String>]) -> Result<(), CliError> {
        for (number, share) in (1..).zip(shares) {
            write_private(&share_file(&self.staging, number), format!("{}\n", **share).as_bytes())?;
        }
        Ok(())
    }

    pub(super) fn backup_dir(&self) -> PathBuf {
        self.dir.join("backups")
    }

    /// Records the domain id and the audit verifier key for the client environment.
    pub(super) fn set_identity(&self, domain_id: &[u8], audit_key: String) {
        let _ = self.identity.set((hex::encode(domain_id), audit_key));
    }

    /// Writes `env`, then renames the files of the clients into place.
    pub(super) fn publish_client_files(&self, environment: &Environment) -> Result<(), CliError> {
        environment.write(&self.staging)?;
        ["pki", "operator-shares", ENV_FILE].into_iter().try_for_each(|name| self.unstage(name))
    }

    /// Writes `cluster.json`. Scripts take this file as the sign that everything serves.
    pub(super) fn publish_description(&self, pids: &BTreeMap<String, u32>) -> Result<(), CliError> {
        let nodes: Vec<_> = self
            .nodes
            .iter()
            .map(|node| {
                json!({
                    "id": node.name,
                    "pid": pids.get(&node.name),
                    "region": node.region,
                    "zone": node.zone,
                    "api": node.api,
                    "peer": node.peer,
                    "sigv4": node.sigv4,
                    "data_dir": node.data_dir,
                    "config": node.config,
                    "env": node.env,
                })
            })
            .collect();
        let cluster = format!("{:#}\n", json!({ "cluster": CLUSTER, "nodes": nodes }));
        write_public(&self.staging.join("cluster.json"), cluster.as_bytes())?;
        self.unstage("cluster.json")?;
        fs::remove_dir(&self.staging).map_err(|error| file_error("remove", &self.staging, error))
    }

    fn unstage(&self, name: &str) -> Result<(), CliError> {
        let to = self.dir.join(name);
        fs::rename(self.staging.join(name), &to).map_err(|error| file_error("write", &to, error))
    }

    /// The client environment for the principal with all roles.
    pub(super) fn environment(&self) -> Environment {
        let pki = self.dir.join("pki");
        let path = |name: String| pki.join(name).display().to_string();
        let start_codes: Vec<String> =
            self.start_code_files().iter().map(|file| file.display().to_string()).collect();
        let (domain_id, audit_key) = self.identity.get().cloned().unwrap_or_default();
        let mut variables = vec![
            ("CONCLAVE_ENDPOINTS", self.endpoints().join(",")),
            ("CONCLAVE_START_CODES", start_codes.join(":")),
            ("CONCLAVE_CA_CERT", path("ca.pem".to_owned())),
            ("CONCLAVE_CLIENT_CERT", path(format!("{DEV_PRINCIPAL}.pem"))),
            ("CONCLAVE_CLIENT_KEY", path(format!("{DEV_PRINCIPAL}.key"))),
            ("CONCLAVE_DOMAIN_ID", domain_id.clone()),
            ("CONCLAVE_DOMAIN", domain_id.clone()),
            (conclave_client::settings::variables::DEV_DOMAIN_ID, domain_id),
            ("CONCLAVE_AUDIT_KEY", audit_key),
            // The user's own profiles would lead the commands to a real domain.
            ("CONCLAVE_PROFILE", String::new()),
            ("CONCLAVE_PROFILES", String::new()),
        ];
        let sigv4 = self.nodes.iter().map(|node| Some(format!("https://{}", node.sigv4.as_ref()?)));
        if let Some(endpoints) = sigv4.collect::<Option<Vec<_>>>() {
            variables.push(("CONCLAVE_SIGV4_ENDPOINTS", endpoints.join(",")));
        }
        if let Some(store) = &self.key_store {
            variables.push(("SOFTHSM2_CONF", store.softhsm2_conf.display().to_string()));
        }
        Environment { set: variables.into_iter().collect(), unset: &[] }
    }
}

fn share_file(dir: &Path, number: u32) -> PathBuf {
    dir.join("operator-shares").join(format!("operator-share-{number:02}"))
}

fn tls_files(dir: &Path, principal: &str) -> TlsFiles {
    let pki = dir.join("pki");
    TlsFiles {
        ca: pki.join("ca.pem"),
        cert: pki.join(format!("{principal}.pem")),
        key: pki.join(format!("{principal}.key")),
    }
}

/// Renders a node's configuration. Each node gets one worker thread, because all nodes share the
/// processors of one machine.
fn configuration(plan: &NodePlan, snapshot_entries: Option<u64>) -> String {
    let mut text = format!(
        "data_dir = \"data\"\ncache_dir = \"cache\"\nstart_code_file = \"start-code\"\n\
         zone = {zone:?}\nworker_threads = 1\n\n[drill]\npause_secs = 0\n\n\
         [api]\nlisten = \"{api}\"\n\n[peer]\nlisten = \"{peer}\"\n\n\
         [tls]\nca = \"ca.pem\"\ncert = \"node.pem\"\nkey = \"node.key\"\n",
        zone = plan.zone,
        api = plan.api,
        peer = plan.peer,
    );
    if let Some(address) = &plan.sigv4 {
        let _ = write!(text, "\n[sigv4]\nlisten = \"{address}\"\n");
    }
    if let Some(entries) = snapshot_entries {
        let _ = write!(text, "\n[raft]\nsnapshot_entries = {entries}\n");
    }
    text
}
