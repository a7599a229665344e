//! Linked domains and multi-region keys, and the helper that starts and links small domains.

mod agent;
mod commands;
mod evidence;
mod sdks;
mod server;

use std::collections::BTreeMap;
use std::fs;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::time::Duration;

use conclave_client::{Client, ClientError};
use conclave_input::time::unix_time;
use conclave_pki::domain::DomainId;
use conclave_proto::{seal, v1};
use conclave_seal::approval;
use conclave_seal::operator_share::OperatorShare;
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use crate::harness::faults::proxy::Proxy;
use crate::harness::{Cluster, LONG, conclave, load, run, wait_for};

/// A cluster with its own CA, a domain name and one allowed region. Dereferences to the cluster.
pub struct Domain {
    pub name: String,
    pub region: String,
    cluster: Cluster,
    /// The advertised address of each node, which linked domains learn from a greeting.
    advertised: Vec<Proxy>,
    /// The ways to our nodes, by the name of the calling domain.
    routes: Mutex<BTreeMap<String, Vec<Proxy>>>,
    client: Client,
    runtime: Runtime,
}

/// Starts a domain of one node for each name and region, without links.
pub fn start_domains<const N: usize>(places: [(&str, &str); N]) -> [Domain; N] {
    std::thread::scope(|scope| {
        let starts = places.map(|(name, region)| scope.spawn(|| Domain::start(name, region, 1)));
        starts.map(|start| start.join().unwrap())
    })
}

/// Like [`start_domains`], with an active link between each two domains.
pub fn start_linked<const N: usize>(places: [(&str, &str); N]) -> [Domain; N] {
    let domains = start_domains(places);
    for (index, one) in domains.iter().enumerate() {
        domains[..index].iter().for_each(|other| link(one, other));
    }
    domains
}

/// Adds the link on both sides, and waits until both sides are active.
pub fn link(one: &Domain, other: &Domain) {
    one.add_link(other);
    other.add_link(one);
    one.wait_link(&other.name, "active");
    other.wait_link(&one.name, "active");
}

/// Closes the network between two domains. Clients and other links keep working.
pub fn cut(one: &Domain, other: &Domain) {
    one.set_cut(&other.name, true);
    other.set_cut(&one.name, true);
}

/// Ends a [`cut`], and waits until both leaders have connected again. The link must be active.
pub fn heal(one: &Domain, other: &Domain) {
    one.set_cut(&other.name, false);
    other.set_cut(&one.name, false);
    for (own, name) in [(one, &other.name), (other, &one.name)] {
        wait_for("the link to work", LONG, || own.finding("link", name).is_none().then_some(()));
    }
}

impl Domain {
    pub fn start(name: &str, region: &str, nodes: usize) -> Self {
        Self::start_with(name, region, nodes, &[])
    }

    /// Starts with more flags for `conclave dev`, such as `--sigv4`.
    pub fn start_with(name: &str, region: &str, nodes: usize, flags: &[&str]) -> Self {
        Self::from_cluster(Cluster::start_with(nodes, flags), name, region)
    }

    /// Empties the nodes of `cluster`, and initializes them as the domain `name`.
    pub fn from_cluster(mut cluster: Cluster, name: &str, region: &str) -> Self {
        let advertised: Vec<Proxy> = cluster.nodes.iter().map(|it| Proxy::to(&it.api)).collect();
        for (node, proxy) in cluster.nodes.iter().zip(&advertised) {
            let config = fs::read_to_string(&node.config).unwrap();
            let section = format!("[api]\nadvertise = \"{}\"", proxy.address);
            fs::write(&node.config, config.replacen("[api]", &section, 1)).unwrap();
        }
        cluster.empty_in(&vec![region; advertised.len()]);
        cluster.init_again(&["--domain", name, "--regions", region]).unwrap();
        let runtime = Runtime::new().unwrap();
        let client = runtime.block_on(async { load::client(&cluster, 0, LONG) });
        let (name, region) = (name.to_owned(), region.to_owned());
        Self { name, region, cluster, advertised, routes: Mutex::default(), client, runtime }
    }

    /// The newest domain id.
    pub fn id(&self) -> String {
        self.env()["CONCLAVE_DOMAIN"].clone()
    }

    /// Runs calls of the client with all built-in roles: `eu.call(async |it| it.encrypt(…).await)`.
    pub fn call<T>(&self, calls: impl AsyncFnOnce(&Client) -> T) -> T {
        self.runtime.block_on(calls(&self.client))
    }

    /// The folder with the TLS files of node `id` for the link `name`.
    pub fn link_dir(&self, id: &str, name: &str) -> PathBuf {
        self.node(id).config.with_file_name("links").join(name)
    }

    /// Gives our nodes TLS files from the CA of `other`. Returns the value for `link add --to`.
    pub fn prepare_link(&self, other: &Self) -> String {
        for node in &self.nodes {
            let dir = self.link_dir(&node.id, &other.name);
            if !dir.exists() {
                fs::create_dir_all(&dir).unwrap();
                fs::copy(other.pki().join("ca.pem"), dir.join("ca.pem")).unwrap();
                let mut issue = conclave();
                issue.args(["pki", "issue", "client", "client", "--days", "1", "--dir"]);
                run(issue.arg(other.pki()).arg("--out").arg(&dir));
            }
        }
        let mut routes = other.routes.lock();
        let new = || other.nodes.iter().map(|node| Proxy::to(&node.api)).collect();
        let proxies = routes.entry(self.name.clone()).or_insert_with(new);
        let urls: Vec<_> = proxies.iter().map(|it| format!("https://{}", it.address)).collect();
        urls.join(",")
    }

    /// Adds our side of the link, without waiting.
    pub fn add_link(&self, other: &Self) {
        let endpoints = self.prepare_link(other);
        self.add_link_to(&other.name, &other.id(), &other.region, &endpoints).unwrap();
    }

    /// Like [`Self::add_link`], with any values. The lists are separated by commas.
    pub fn add_link_to(
        &self,
        name: &str,
        id: &str,
        regions: &str,
        endpoints: &str,
    ) -> Result<(), ClientError> {
        let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
        let (name, regions, endpoints) = (name.to_owned(), list(regions), list(endpoints));
        let domain_id = id.parse::<DomainId>().unwrap().0.to_vec();
        let action = seal::AddLink { name: name.clone(), domain_id, regions: regions.clone() };
        let approvals = self.approve(&approval::Action::AddLink(action));
        let domain_id = id.to_owned();
        let request = v1::AddLinkRequest { name, domain_id, regions, endpoints, approvals };
        self.call(async |client| client.add_link(request).await).map(drop)
    }

    pub fn remove_link(&self, name: &str) {
        let action = approval::Action::RemoveLink(seal::RemoveLink { name: name.to_owned() });
        let approvals = self.approve(&action);
        let request = v1::RemoveLinkRequest { name: name.to_owned(), approvals };
        self.call(async |client| client.remove_link(request).await).unwrap();
    }

    pub fn link_status(&self, name: &str) -> v1::LinkStatus {
        let listed = self.call(async |client| client.list_links(v1::ListLinksRequest {}).await);
        listed.unwrap().value.links.into_iter().find(|link| link.name == name).unwrap()
    }

    /// Waits until the link has `state`. An active link must also have no waiting change.
    pub fn wait_link(&self, name: &str, state: &str) -> v1::LinkStatus {
        wait_for(&format!("the link from {} to {name} to be {state}", self.name), LONG, || {
            let link = self.link_status(name);
            let is_busy = state == "active" && link.waiting_changes > 0;
            (link.state == state && !is_busy).then_some(link)
        })
    }

    /// The detail of a finding about `subject` whose code, such as `link_broken`, begins with `code`.
    pub fn finding(&self, code: &str, subject: &str) -> Option<String> {
        let status = self.call(async |client| client.status(v1::StatusRequest::default()).await);
        let mut findings = status.unwrap().value.nodes.into_iter().flat_map(|node| node.findings);
        let found = findings.find(|it| it.kind().code().starts_with(code) && it.subject == subject);
        found.map(|finding| finding.detail)
    }

    /// Delays the calls of all linked domains to our nodes.
    pub fn set_round_trip(&self, round_trip: Duration) {
        let routes = self.routes.lock();
        let proxies = routes.values().flatten().chain(&self.advertised);
        proxies.for_each(|proxy| proxy.set_round_trip(round_trip));
    }

    fn set_cut(&self, caller: &str, is_cut: bool) {
        let routes = self.routes.lock();
        routes.get(caller).into_iter().flatten().for_each(|proxy| proxy.set_cut(is_cut));
        let is_any_cut = routes.values().flatten().any(Proxy::is_cut);
        self.advertised.iter().for_each(|proxy| proxy.set_cut(is_any_cut));
    }

    fn approve(&self, action: &approval::Action) -> Vec<seal::SignedApproval> {
        let now = unix_time();
        let sign = |number| {
            let text = fs::read_to_string(self.share_file(number)).unwrap();
            let share = OperatorShare::from_text(&text).unwrap();
            approval::sign(action, &share, u64::try_from(now.as_millis()).unwrap(), 60_000)
        };
        (1..=3).map(sign).collect()
    }
}

impl Deref for Domain {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Domain {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}
