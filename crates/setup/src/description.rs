//! The file `cluster.toml`.
//!
//! The parser checks names, addresses and everything that spans several nodes. The sections that go
//! into a node's configuration stay tables, which the server's own parser checks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZero;
use std::str::FromStr;

use conclave_kms::access::BuiltInRole;
use conclave_pki::{ClusterName, NodeName, PrincipalName, RegionName};
use conclave_proto::record;
use conclave_seal::init::is_region_name;
use conclave_seal::members::MEMBERS_MAX;
use conclave_seal::membership::Placement;
use serde::Deserialize;
use toml::Table;

use crate::host::Host;
use crate::ssh_target::SshTarget;
use crate::terms::{FirstAccount, RawAccount, RawIssuer, RawIssuingCa, Terms};
use crate::text::{SetupError, decode, parse_toml, refuse};

/// The limit on a description. Three nodes take about 500 bytes.
pub const DESCRIPTION_BYTES_MAX: usize = 64 * 1024;
/// The name in the certificate of Prometheus, which needs no principal.
pub const MONITOR: &str = "prometheus";

const CLIENTS_MAX: usize = 64;
const BALANCER_ADDRESSES_MAX: usize = 16;
const PORTS_DEFAULT: Ports = Ports { api: 7400, peer: 7401, probe: 7402, sigv4: None };

/// The settings that `[settings]` must not have, each with its real source.
const GENERATED_SETTINGS: [(&str, &str); 11] = [
    ("api", "`address`, `listen` and `ports`"),
    ("peer", "`address`, `listen` and `ports`"),
    ("probe", "`listen` and `ports`"),
    ("tls", "`conclave cluster install`"),
    ("zone", "`zone` of the node"),
    ("region", "`region` of the node"),
    ("seal", "[seal]"),
    ("backup", "[backup]"),
    ("proxy_protocol_from", "[balancer]"),
    ("domain_id", "`conclave cluster set-domain-id`"),
    ("domain", "`conclave cluster set-domain-id`"),
];

/// A checked description of a cluster with one domain.
#[derive(Clone, Debug)]
pub struct Description {
    /// The SPIFFE trust domain in all certificates.
    pub cluster: ClusterName,
    /// The region in ARNs.
    pub domain_name: String,
    /// 12 digits.
    pub account: String,
    /// `K-of-M`, as written. The command line owns the parser.
    pub shares: Option<String>,
    /// The person who initializes the cluster.
    pub operator: PrincipalName,
    /// The other first principals, sorted by name.
    pub clients: Vec<Client>,
    /// The agents that `conclave cluster up` installs, sorted by client, each on another machine.
    pub agents: Vec<Agent>,
    /// The allowed regions, which include the region of each node.
    pub placement: Option<Placement>,
    /// At least one, in the order of the file.
    pub nodes: Vec<Node>,
    /// A TCP load balancer that sends the PROXY protocol.
    pub balancer: Option<Balancer>,
    /// The issuing CA, the issuers and the first accounts.
    pub terms: Terms,
    /// The settings of all nodes, with the sections `seal`, `backup` and `audit`.
    pub(crate) settings: Table,
}

/// A person or an application.
#[derive(Clone, Debug)]
pub struct Client {
    /// The name in the certificate.
    pub name: PrincipalName,
    /// The roles from the start.
    pub roles: Vec<BuiltInRole>,
}

/// The agent of an application.
#[derive(Clone, Debug)]
pub struct Agent {
    /// One of [`Description::clients`], and neither an operator nor a person.
    pub client: PrincipalName,
    /// The application's machine.
    pub ssh: SshTarget,
}

/// A node and its machine.
#[derive(Clone, Debug)]
pub struct Node {
    /// The name in the certificate.
    pub name: NodeName,
    /// Where clients and other nodes reach the node.
    pub address: Host,
    /// Where `conclave cluster up` logs in.
    pub ssh: SshTarget,
    /// The address that the listeners bind.
    pub listen: IpAddr,
    /// Used by no other listener at the same address.
    pub ports: Ports,
    /// Goes into the configuration.
    pub zone: Option<String>,
    /// Goes into the certificate.
    pub region: Option<RegionName>,
    /// Overrides [`Description::settings`].
    pub(crate) settings: Table,
}

impl Node {
    /// The URL of the node's API.
    pub fn endpoint(&self) -> String {
        format!("https://{}", self.address.with_port(self.ports.api))
    }
}

/// The TCP ports of a node, all above 0.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    /// For clients and Prometheus.
    pub api: u16,
    /// For other nodes.
    pub peer: u16,
    /// For health checks without TLS.
    pub probe: u16,
    /// For access keys and temporary credentials.
    pub sigv4: Option<u16>,
}

/// A load balancer in front of the API ports.
#[derive(Clone, Debug)]
pub struct Balancer {
    /// The name that clients dial. TLS ends at the nodes, so each node's certificate has the name.
    pub name: Host,
    /// The port that clients dial.
    pub port: u16,
    /// The source addresses of the balancer's connections to the nodes.
    pub addresses: Vec<IpAddr>,
}

impl Description {
    /// Parses the contents of `cluster.toml`.
    ///
    /// # Errors
    /// The first mistake, with its line or setting.
    pub fn parse(bytes: &[u8]) -> Result<Self, SetupError> {
        let raw: RawDescription = parse_toml(&decode(bytes, DESCRIPTION_BYTES_MAX)?)?;
        if !is_region_name(&raw.domain_name) {
            return refuse(
                "domain_name: write a name that AWS SDKs take as a region, such as eu-1",
            );
        }
        if raw.account.len() != 12 || !raw.account.bytes().all(|byte| byte.is_ascii_digit()) {
            return refuse("account: write 12 digits");
        }
        if !(1..=MEMBERS_MAX).contains(&raw.nodes.len()) {
            return refuse(format!(
                "nodes: list 1 to {MEMBERS_MAX} nodes, not {}",
                raw.nodes.len()
            ));
        }
        if raw.clients.len() > CLIENTS_MAX {
            return refuse(format!("clients: list at most {CLIENTS_MAX}, and create more later"));
        }
        let placement = parse_placement(&raw)?;
        let clients = raw
            .clients
            .iter()
            .map(|(name, roles)| (name.as_str(), BuiltInRole::Operator.is_in(roles)));
        let first = FirstAccount {
            id: &raw.account,
            principals: clients.chain([(raw.operator.as_str(), true)]).collect(),
        };
        let terms = Terms::parse(raw.issuing_ca, raw.issuers, raw.accounts, &first)?;
        let ports = raw.ports.or(PORTS_DEFAULT);
        let nodes = raw.nodes.into_iter().map(|node| parse_node(node, ports));
        let mut description = Self {
            cluster: parse_value("cluster", &raw.cluster)?,
            domain_name: raw.domain_name,
            account: raw.account,
            shares: raw.shares,
            operator: parse_value("operator", &raw.operator)?,
            clients: raw.clients.into_iter().map(parse_client).collect::<Result<_, _>>()?,
            agents: raw.agents.into_iter().map(parse_agent).collect::<Result<_, _>>()?,
            placement,
            nodes: nodes.collect::<Result<_, _>>()?,
            balancer: raw.balancer.map(parse_balancer).transpose()?,
            terms,
            settings: join_settings("settings", raw.settings, raw.seal, raw.backup)?,
        };
        if let Some(audit) = raw.audit {
            join_audit(&mut description.settings, audit)?;
        }
        description.check_names()?;
        description.check_agents()?;
        description.check_addresses()?;
        description.check_regions()?;
        description.check_balancer()?;
        Ok(description)
    }

    /// The names and addresses that the certificate of `node` must cover.
    pub fn hosts_of(&self, node: &Node) -> Vec<String> {
        let mut hosts = vec![node.address.to_string()];
        hosts.extend(self.balancer.iter().map(|balancer| balancer.name.to_string()));
        hosts.dedup();
        hosts
    }

    /// Each name has the files `NAME.pem` and `NAME.key` in a common folder.
    fn check_names(&self) -> Result<(), SetupError> {
        let mut names: Vec<&str> = vec![self.operator.as_ref()];
        names.extend(self.nodes.iter().map(|node| node.name.as_ref()));
        names.extend(self.clients.iter().map(|client| client.name.as_ref()));
        names.extend(self.terms.operators().map(String::as_str));
        let mut seen = BTreeSet::new();
        for name in names {
            if ["ca", MONITOR].contains(&name) {
                return refuse(format!("the name {name} is reserved; choose another name"));
            }
            if !seen.insert(name) {
                return refuse(format!(
                    "the name {name} is used twice; the operator, the clients and the nodes need different names"
                ));
            }
        }
        Ok(())
    }

    /// Every caller of an agent acts as its client, who must therefore not count as a person.
    fn check_agents(&self) -> Result<(), SetupError> {
        let people = self.terms.issuing_ca.as_ref().map_or(&[][..], |ca| &ca.people);
        let mut hosts = BTreeSet::new();
        for Agent { client: name, ssh } in &self.agents {
            let Some(client) = self.clients.iter().find(|client| client.name == *name) else {
                return refuse(format!(
                    "agents.{name}: list {name} under `clients`, with its roles"
                ));
            };
            if client.roles.contains(&BuiltInRole::Operator) || people.contains(&name.to_string()) {
                return refuse(format!(
                    "agents.{name}: an operator or a person cannot be an agent's client"
                ));
            }
            if !hosts.insert(&ssh.host) {
                return refuse(format!(
                    "agents.{name}: {} has another agent already, and the package runs only one",
                    ssh.host
                ));
            }
        }
        Ok(())
    }

    fn check_addresses(&self) -> Result<(), SetupError> {
        let mut seen = BTreeSet::new();
        for Node { name, address, ports, settings, .. } in &self.nodes {
            if ports.sigv4.is_some()
                && [&self.settings, settings].iter().any(|it| it.contains_key("sigv4"))
            {
                return refuse(format!(
                    "node {name}: remove `settings.sigv4`, which comes from `ports.sigv4`"
                ));
            }
            for port in [ports.api, ports.peer, ports.probe].into_iter().chain(ports.sigv4) {
                if !seen.insert((address, port)) {
                    return refuse(format!(
                        "node {name}: {} is used twice; change `address` or `ports`",
                        address.with_port(port)
                    ));
                }
            }
        }
        Ok(())
    }

    /// A listed address must send the PROXY header, which a node never sends.
    fn check_balancer(&self) -> Result<(), SetupError> {
        let Some(balancer) = &self.balancer else { return Ok(()) };
        for Node { name, address, .. } in &self.nodes {
            if balancer.addresses.iter().any(|it| Host::Address(*it) == *address) {
                return refuse(format!(
                    "balancer.addresses: {address} is also the address of {name}; give the balancer a machine of its own"
                ));
            }
        }
        Ok(())
    }

    fn check_regions(&self) -> Result<(), SetupError> {
        let Some(placement) = &self.placement else { return Ok(()) };
        for Node { name, region, .. } in &self.nodes {
            if !region.as_ref().is_some_and(|region| placement.allows(region.as_ref())) {
                return refuse(format!("node {name}: set `region` to one of `regions`"));
            }
        }
        Ok(())
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawDescription {
    cluster: String,
    domain_name: String,
    account: String,
    shares: Option<String>,
    operator: String,
    #[serde(default)]
    clients: BTreeMap<String, Vec<String>>,
    #[serde(default)]
    agents: BTreeMap<String, String>,
    regions: Option<Vec<String>>,
    survive: Option<String>,
    home: Option<String>,
    #[serde(default)]
    ports: RawPorts,
    nodes: Vec<RawNode>,
    balancer: Option<RawBalancer>,
    issuing_ca: Option<RawIssuingCa>,
    #[serde(default)]
    issuers: BTreeMap<String, RawIssuer>,
    #[serde(default)]
    accounts: BTreeMap<String, RawAccount>,
    audit: Option<Table>,
    seal: Option<Table>,
    backup: Option<Table>,
    #[serde(default)]
    settings: Table,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `name` and `address`")]
struct RawNode {
    name: String,
    address: String,
    ssh: Option<String>,
    listen: Option<IpAddr>,
    #[serde(default)]
    ports: RawPorts,
    zone: Option<String>,
    region: Option<String>,
    seal: Option<Table>,
    backup: Option<Table>,
    #[serde(default)]
    settings: Table,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `api`, `peer`, `probe` and `sigv4`")]
struct RawPorts {
    api: Option<NonZero<u16>>,
    peer: Option<NonZero<u16>>,
    probe: Option<NonZero<u16>>,
    sigv4: Option<NonZero<u16>>,
}

impl RawPorts {
    fn or(&self, default: Ports) -> Ports {
        Ports {
            api: self.api.map_or(default.api, NonZero::get),
            peer: self.peer.map_or(default.peer, NonZero::get),
            probe: self.probe.map_or(default.probe, NonZero::get),
            sigv4: self.sigv4.map(NonZero::get).or(default.sigv4),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `name` and `addresses`")]
struct RawBalancer {
    name: String,
    port: Option<NonZero<u16>>,
    addresses: Vec<IpAddr>,
}

fn parse_value<T: FromStr<Err: Display>>(key: &str, text: &str) -> Result<T, SetupError> {
    text.parse().map_err(|error| SetupError(format!("{key}: {error}")))
}

fn parse_placement(raw: &RawDescription) -> Result<Option<Placement>, SetupError> {
    let Some(regions) = raw.regions.clone() else {
        return match raw.survive.is_some() || raw.home.is_some() {
            true => refuse("`survive` and `home` need `regions`; list the allowed regions"),
            false => Ok(None),
        };
    };
    let survive = raw.survive.clone().unwrap_or_default();
    let home = raw.home.clone().unwrap_or_default();
    let parsed = Placement::parse(&record::Placement { regions, survive, home, changed_ms: 0 });
    parsed.map(Some).map_err(|error| SetupError(format!("regions, survive and home: {error}")))
}

fn parse_client((name, roles): (String, Vec<String>)) -> Result<Client, SetupError> {
    let name: PrincipalName = parse_value("clients", &name)?;
    let parse_role = |text: &String| {
        BuiltInRole::ALL.into_iter().find(|role| role.name() == text).ok_or_else(|| {
            let roles = BuiltInRole::ALL.map(BuiltInRole::name).join(", ");
            SetupError(format!("clients.{name}: {text:?} is no built-in role; choose from {roles}"))
        })
    };
    let roles: BTreeSet<&String> = roles.iter().collect();
    let roles = roles.into_iter().map(parse_role).collect::<Result<_, _>>()?;
    Ok(Client { name, roles })
}

fn parse_agent((name, ssh): (String, String)) -> Result<Agent, SetupError> {
    let client: PrincipalName = parse_value("agents", &name)?;
    Ok(Agent { ssh: parse_value(&format!("agents.{client}"), &ssh)?, client })
}

fn parse_node(raw: RawNode, ports: Ports) -> Result<Node, SetupError> {
    let name: NodeName = parse_value("nodes", &raw.name)?;
    let key = |field: &str| format!("node {name}: {field}");
    let address: Host = parse_value(&key("address"), &raw.address)?;
    let listen = raw.listen.unwrap_or(match address {
        Host::Address(address) if address.is_loopback() => address,
        Host::Address(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    });
    let region = raw.region.map(|text| parse_value(&key("region"), &text)).transpose()?;
    let settings = join_settings(&key("settings"), raw.settings, raw.seal, raw.backup)?;
    let ssh = parse_value(&key("ssh"), raw.ssh.as_ref().unwrap_or(&raw.address))?;
    let ports = raw.ports.or(ports);
    Ok(Node { name, address, ssh, listen, ports, zone: raw.zone, region, settings })
}

fn parse_balancer(raw: RawBalancer) -> Result<Balancer, SetupError> {
    if !(1..=BALANCER_ADDRESSES_MAX).contains(&raw.addresses.len())
        || raw.addresses.iter().any(IpAddr::is_unspecified)
    {
        return refuse(format!(
            "balancer.addresses: list the 1 to {BALANCER_ADDRESSES_MAX} addresses from which the balancer connects to the nodes"
        ));
    }
    Ok(Balancer {
        name: parse_value("balancer.name", &raw.name)?,
        port: raw.port.map_or(PORTS_DEFAULT.api, NonZero::get),
        addresses: raw.addresses,
    })
}

fn join_settings(
    key: &str,
    mut settings: Table,
    seal: Option<Table>,
    backup: Option<Table>,
) -> Result<Table, SetupError> {
    for (name, source) in GENERATED_SETTINGS {
        if settings.contains_key(name) {
            return refuse(format!("{key}: remove `{name}`, which comes from {source}"));
        }
    }
    for (name, section) in [("seal", seal), ("backup", backup)] {
        if let Some(section) = section {
            settings.insert(name.to_owned(), section.into());
        }
    }
    Ok(settings)
}

/// Adds `[audit]` to `settings.audit`, which may hold other fields of the same section.
fn join_audit(settings: &mut Table, audit: Table) -> Result<(), SetupError> {
    let section = settings.entry("audit").or_insert_with(|| Table::new().into());
    let Some(section) = section.as_table_mut() else {
        return refuse("settings.audit: write a table");
    };
    if let Some(name) = audit.keys().find(|name| section.contains_key(name.as_str())) {
        return refuse(format!("settings: remove `audit.{name}`, which comes from [audit]"));
    }
    section.extend(audit);
    Ok(())
}
