//! A cluster of real processes, operated through the command line like a production cluster.

mod delay;
pub(crate) mod dns;
pub(crate) mod key_store;
pub(crate) mod network;
mod node;
pub(crate) mod topology;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use conclave_client::{Client, ClientConfig};
use conclave_pki::{
    CertificateAuthority, IdentityKind, IssuedCertificate, TlsFiles, TlsMaterial, domain::DomainId,
};
use conclave_proto::v1::{StatusRequest, StatusResponse};
use serde_json::Value;

use self::dns::NameServers;
use self::network::{Network, command_in};
pub(crate) use self::node::{Node, Seal, Setup};
use self::topology::{Placement, REGIONS, Topology};
use crate::system::{block_on, output, retry};

/// The principal with all roles.
pub(crate) const ADMIN: &str = "admin";
/// The principal that initializes the cluster and runs the operator commands.
const OPERATOR: &str = "operator";

/// The options with enough operator shares, for a command in [`Cluster::dir`].
pub(crate) const SHARES: &str =
    "--share-file shares/operator-share-1 --share-file shares/operator-share-2";

/// The options that run a command as [`ADMIN`], in place of the operator.
pub(crate) const AS_ADMIN: &str = "--client-cert admin.pem --client-key admin.key";

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    /// The first `members` nodes belong to the domain. Only the last node ever leaves.
    pub(crate) members: usize,
    pub(crate) network: Network,
    name_servers: Option<NameServers>,
    pub(crate) topology: Option<Topology>,
    conclave: PathBuf,
    seal: Seal,
    /// `None` after [`Cluster::take_ca_key`].
    ca: Option<CertificateAuthority>,
    /// The domain id and the audit verifier key, after the initialization.
    identity: Option<(DomainId, String)>,
    /// The last field, so that the disks are unmounted before the directory is removed.
    root: tempfile::TempDir,
}

impl Cluster {
    /// Starts and initializes a cluster, and waits until all nodes are ready.
    pub(crate) fn start(setup: Setup) -> Result<Self> {
        std::fs::create_dir_all(setup.logs)?;
        let root = tempfile::Builder::new().prefix("jepsen-").tempdir()?;
        let ca = provide_ca(root.path(), setup.ca_from)?;
        let topology = setup.placement.map(|placement| placement.topology);
        let network = Network::create(setup.nodes, topology, setup.ipv6)?;
        let mut name_servers = None;
        if let Some((records, topology)) = setup.dns.zip(topology) {
            let regions = topology.regions();
            name_servers = Some(NameServers::start(records, &network, regions, root.path())?);
        }
        let create_token = || key_store::Original::create(setup.conclave, root.path());
        let token = setup.has_key_stores.then(create_token).transpose()?;
        let mut nodes = Vec::new();
        for index in 0..setup.nodes {
            let mut node = Node::create(setup, root.path(), index, &network, token.as_ref())?;
            let region = topology.map(|it| REGIONS[it.region_of(index)].parse()).transpose()?;
            let issued =
                ca.issue_node(&node.name.parse()?, region.as_ref(), &node.hosts, 29, yesterday())?;
            save(root.path(), &node.name, &issued)?;
            node.start()?;
            retry(|| node.get("/healthz"))?;
            nodes.push(node);
        }
        let mut cluster = Self {
            nodes,
            members: setup.nodes,
            network,
            name_servers,
            topology,
            conclave: setup.conclave.to_owned(),
            seal: setup.seal,
            ca: Some(ca),
            identity: None,
            root,
        };
        cluster.initialize(setup.domain, setup.placement)?;
        Ok(cluster)
    }

    /// The working directory of the operator's commands.
    pub(crate) fn dir(&self) -> &Path {
        self.root.path()
    }

    /// The domain id.
    pub(crate) fn domain_id(&self) -> Result<DomainId> {
        Ok(self.identity.as_ref().context("the cluster is not initialized")?.0)
    }

    pub(crate) fn name_servers(&self) -> Result<&NameServers> {
        self.name_servers.as_ref().context("the cluster has no name servers")
    }

    /// Deletes the key of the CA from the directory and from the harness, and returns the only copy as PEM.
    pub(crate) fn take_ca_key(&mut self) -> Result<String> {
        let file = self.dir().join("ca.key");
        let key = std::fs::read_to_string(&file)?;
        std::fs::remove_file(file)?;
        self.ca = None;
        Ok(key)
    }

    /// The indexes of the nodes in `region`. Empty without a topology.
    pub(crate) fn nodes_in(&self, region: usize) -> Range<usize> {
        self.topology.map_or(0..0, |topology| topology.nodes_in(region))
    }

    /// The certificate of a principal, issued at the first use.
    pub(crate) fn tls(&self, principal: &str) -> Result<TlsMaterial> {
        let root = self.root.path();
        let [cert, key] = ["pem", "key"].map(|kind| root.join(format!("{principal}.{kind}")));
        if !cert.exists() {
            let ca = self.ca.as_ref().context("the key of the CA is offline")?;
            save(root, principal, &ca.issue_client(&principal.parse()?, 29, yesterday())?)?;
        }
        let files = TlsFiles { ca: root.join("ca.pem"), cert, key };
        Ok(TlsMaterial::load(&files, &[IdentityKind::Client], SystemTime::now())?)
    }

    /// A client with new connections that retries at all nodes.
    pub(crate) fn client(&self, principal: &str) -> Result<Client> {
        self.client_of(principal, 0..self.nodes.len())
    }

    /// A client that sits in `region`, and retries at all nodes. The first call goes to the `number`th node of the region.
    pub(crate) fn client_in(
        &self,
        principal: &str,
        region: usize,
        number: usize,
    ) -> Result<Client> {
        let mut order = Vec::from_iter(self.nodes_in(region));
        let first = number % order.len();
        order.rotate_left(first);
        order.extend((0..self.nodes.len()).filter(|node| !self.nodes_in(region).contains(node)));
        let _in_region = self.network.enter(region);
        self.client_at(principal, order.iter().map(|it| self.nodes[*it].advertised_api.clone()))
    }

    /// A client with new connections that knows only `nodes`.
    pub(crate) fn client_of(
        &self,
        principal: &str,
        nodes: impl IntoIterator<Item = usize>,
    ) -> Result<Client> {
        self.client_at(principal, nodes.into_iter().map(|node| self.nodes[node].api.to_string()))
    }

    fn client_at(
        &self,
        principal: &str,
        endpoints: impl Iterator<Item = String>,
    ) -> Result<Client> {
        Ok(Client::new(ClientConfig {
            endpoints: endpoints.map(|endpoint| endpoint.parse()).collect::<Result<_, _>>()?,
            domain: self.identity.as_ref().map(|(domain, _)| *domain),
            tls: self.tls(principal)?,
            timeout: conclave_client::TIMEOUT_DEFAULT,
        })?)
    }

    /// The command `conclave WORDS` of the operator.
    pub(crate) fn command(&self, words: &str) -> Command {
        self.as_operator(Command::new(&self.conclave), words)
    }

    /// [`Cluster::command`] on a machine in `region`.
    pub(crate) fn command_in(&self, region: usize, words: &str) -> Command {
        let namespace = self.network.namespace(self.network.client_host(region));
        self.as_operator(command_in(&namespace, &self.conclave), words)
    }

    fn as_operator(&self, mut command: Command, words: &str) -> Command {
        let endpoints: Vec<_> = self.nodes.iter().map(|node| &node.advertised_api[..]).collect();
        let code = |node: &Node| format!("{}/start-code", node.name);
        command
            .args(words.split_whitespace())
            .current_dir(&self.root)
            .env_clear()
            .env("CONCLAVE_ENDPOINTS", endpoints.join(","))
            .env("CONCLAVE_START_CODES", self.nodes.iter().map(code).collect::<Vec<_>>().join(":"))
            .env("CONCLAVE_CA_CERT", "ca.pem")
            .env("CONCLAVE_CLIENT_CERT", format!("{OPERATOR}.pem"))
            .env("CONCLAVE_CLIENT_KEY", format!("{OPERATOR}.key"));
        if let Some((domain, audit_key)) = &self.identity {
            command.env("CONCLAVE_DOMAIN", domain.to_string()).env("CONCLAVE_AUDIT_KEY", audit_key);
        }
        command
    }

    /// [`Cluster::command`] with enough operator shares.
    pub(crate) fn approved_command(&self, words: &str) -> Command {
        self.command(&format!("{words} {SHARES}"))
    }

    /// The status as `node` reports it: of the node alone, or of all members.
    pub(crate) fn status(&self, node: usize, local_only: bool) -> Result<StatusResponse> {
        let client = pinned(&self.client(OPERATOR)?, node);
        Ok(block_on(client.status(StatusRequest { local_only }))?.value)
    }

    /// The index of the leader. The first node must run.
    pub(crate) fn leader(&self) -> Result<usize> {
        retry(|| {
            let leader = self.status(0, false)?.leader;
            self.nodes.iter().position(|node| node.name == leader).context("no node leads")
        })
    }

    /// Ends all faults, replaces damaged nodes, and waits until all members are ready.
    pub(crate) fn heal(&mut self) -> Result<()> {
        self.network.heal()?;
        self.nodes.iter_mut().try_for_each(Node::heal)?;
        for index in 0..self.nodes.len() {
            if std::mem::take(&mut self.nodes[index].is_damaged) {
                let Node { name, advertised_peer: peer, .. } = &self.nodes[index];
                let mut replace = self.approved_command(&format!("node replace {name}={peer}"));
                retry(|| output(&mut replace))?;
            }
        }
        self.wait_until_ready()
    }

    /// Waits until all members are ready, and enters operator shares at sealed nodes without an HSM.
    pub(crate) fn wait_until_ready(&mut self) -> Result<()> {
        retry(|| {
            let members = &mut self.nodes[..self.members];
            match members.iter_mut().try_for_each(Node::check_running) {
                Ok(()) => self.check_ready().map(Ok),
                ended => Ok(ended),
            }
        })?
    }

    fn check_ready(&self) -> Result<()> {
        let mut waiting = Vec::new();
        for (index, node) in self.nodes[..self.members].iter().enumerate() {
            if node.is_ready() {
                continue;
            }
            let Some(status) = self.status(index, true)?.nodes.pop() else {
                bail!("{} has no status", node.name)
            };
            if self.seal == Seal::Operator && status.state == "sealed" {
                let unseal = format!("operator unseal --endpoints {}", node.api);
                output(&mut self.approved_command(&unseal))?;
            }
            waiting.push(format!("{} is {} ({})", node.name, status.state, status.detail));
        }
        ensure!(waiting.is_empty(), "not ready: {}", waiting.join("; "));
        Ok(())
    }

    fn initialize(&mut self, domain: &str, placement: Option<Placement>) -> Result<()> {
        self.tls(OPERATOR)?;
        let mut init = self.command(&format!(
            "operator init --output json --domain {domain} --account 000000000000 --shares 2-of-3 --shares-out shares",
        ));
        init.args(
            self.nodes
                .iter()
                .map(|node| format!("--member={}={}", node.name, node.advertised_peer)),
        );
        init.args(placement.map(Placement::options).unwrap_or_default().split_whitespace());
        let result: Value = serde_json::from_str(&output(&mut init)?)?;
        let text = |field: &'static str| result[field].as_str().context(field);
        self.identity = Some((text("domain_id")?.parse()?, text("audit_verifier_key")?.to_owned()));
        let mut create = self.command(&format!("principal create {ADMIN}"));
        let roles = ["operator", "key-administrator", "key-user", "auditor"];
        output(create.args(roles.map(|role| format!("--role={role}"))))?;
        self.wait_until_ready()
    }
}

/// The same client, with one attempt at `node` for each call.
pub(crate) fn pinned(client: &Client, node: usize) -> Client {
    let endpoint = client.endpoints().nth(node).expect("a client has the endpoints of all nodes");
    client.at(endpoint).expect("the endpoint comes from the client")
}

/// Writes a new CA into `root`, or copies the CA of another cluster's directory.
fn provide_ca(root: &Path, from: Option<&Path>) -> Result<CertificateAuthority> {
    const FILES: [&str; 2] = ["ca.pem", "ca.key"];
    match from {
        Some(from) => {
            for file in FILES {
                std::fs::copy(from.join(file), root.join(file))?;
            }
        }
        None => save(root, "ca", &conclave_pki::create_ca(&"jepsen".parse()?, 30, yesterday())?)?,
    }
    let [certificate, key] = FILES.map(|file| std::fs::read_to_string(root.join(file)));
    Ok(CertificateAuthority::load(&certificate?, &key?)?)
}

/// Certificates begin a day early, for nodes whose clocks are set back.
fn yesterday() -> SystemTime {
    SystemTime::now() - Duration::from_secs(86_400)
}

fn save(root: &Path, name: &str, issued: &IssuedCertificate) -> Result<()> {
    conclave_pki::write_public(
        &root.join(format!("{name}.pem")),
        issued.certificate_pem.as_bytes(),
    )?;
    conclave_pki::write_private(
        &root.join(format!("{name}.key")),
        issued.key_pem.expose().as_bytes(),
    )?;
    Ok(())
}
