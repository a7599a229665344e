//! Collects the facts, and finds what would stop a step. Leaves every machine as it was.

use std::net::SocketAddr;
use std::time::SystemTime;

use conclave_analysis::health::describe_clock_offset;
use conclave_input::time::now_ms;
use conclave_pki::{CertificateRequest, domain::DomainId, verify_certificate};
use conclave_proto::v1::{CertificateInfo, NodeStatus};
use conclave_setup::up::{AgentFacts, CertificateFacts, Facts, LocationFacts, NodeFacts};
use conclave_setup::{
    Node, SshTarget, differing_settings, node_config, read_domain_id, read_setting,
};

use super::cluster::{Cluster, domain_id_of};
use super::connection::refuse_loopback;
use super::directory::Directory;
use super::machines::Machines;
use super::validation::{judge, judge_with_family, node_subject};
use crate::commands::cluster::session::dial;
use crate::commands::cluster::session::messages::{AGENT_ADDRESS, AgentState, NodeState, Request};
use crate::error::CliError;

/// Collects the facts. Fails at the first machine that is unusable.
pub(super) async fn survey(
    machines: &mut Machines<'_>,
    cluster: &Cluster<'_>,
) -> Result<Facts, CliError> {
    let (directory, description) = (cluster.directory, machines.description);
    // The machine of a removed node may be gone, so the cluster comes first.
    let mut status = cluster.find_status(false).await?;
    let mut nodes = Vec::new();
    for node in &description.nodes {
        let name = node.name.to_string();
        let is_lost = status.as_ref().is_some_and(|it| it.lost_nodes.contains(&name));
        if !is_lost && status.as_ref().is_some_and(|it| it.removed_nodes.contains(&name)) {
            continue;
        }
        // A lost node's machine may be gone too, or still have the data from before a recovery.
        let is_out = is_lost && status.iter().flat_map(|it| &it.nodes).all(|it| it.id != name);
        match read_machine(machines, node).await {
            Ok(state) if is_out && state.has_data => {}
            Ok(state) => nodes.push((node, state)),
            Err(error) if is_out => {
                cluster.app.report_warning(&format!("{name} stays out: {error}"))
            }
            Err(error) => return Err(error),
        }
    }
    let running = nodes.iter().filter(|(_, state)| state.has_data && state.is_running).count();
    // An interrupted run may still be adding a node, which is a member before it has data.
    if 2 * running > nodes.iter().filter(|(_, state)| state.has_data).count() || status.is_some() {
        status = cluster.find_status(true).await?;
    }

    let mut facts = read_directory(directory)?;
    let domain_id = status.as_ref().map(domain_id_of).transpose()?;
    if let Some(status) = &status {
        facts.cluster = Some(cluster.read_facts(status).await?);
    }
    let mut inventory = Vec::new();
    if status.is_some() && nodes.iter().any(|(_, it)| !(it.has_data && it.can_load_certificate)) {
        inventory = cluster.fetch_inventory().await?;
    }
    for (node, state) in &nodes {
        facts.is_safe_on_node |= machines.connect(&node.ssh).await?.is_local;
        let wanted = node_config(description, node);
        let certificate = judge_certificate(directory, node, state, &inventory)?;
        let compared = compare_node(node, &wanted, state, certificate, domain_id);
        facts.nodes.insert(node.name.to_string(), compared?);
    }

    let mut agents = Vec::new();
    for client in description.agents.iter().map(|agent| agent.client.to_string()) {
        let was_removed = facts.created_clients.contains(&client)
            && facts.cluster.as_ref().is_some_and(|it| !it.principals.contains(&client));
        let Some(target) = machines.agent_target(&client).filter(|_| !was_removed) else {
            continue;
        };
        let is_on_removed_node = description
            .nodes
            .iter()
            .any(|node| node.ssh == *target && !facts.nodes.contains_key(node.name.as_ref()));
        let reached = match is_on_removed_node {
            true => Err(CliError::NotDone("its machine is that of a removed node".to_owned())),
            false => check_clock(machines, target).await,
        };
        // One application's machine must not hold up a change of the cluster.
        if let Err(error) = &reached
            && facts.cluster.as_ref().is_some_and(|it| it.principals.contains(&client))
            && !facts.is_first_setup
        {
            cluster.app.report_warning(&format!("the agent of {client} is left as it is: {error}"));
            continue;
        }
        reached?;
        let state: AgentState = machines.call(target, &Request::ReadAgent).await?;
        facts.agents.insert(client.clone(), compare_agent(directory, &client, &state)?);
        agents.push((target, state));
    }

    // Nodes that may be about to open need their ports.
    if facts.cluster.is_some() || nodes.iter().all(|(_, state)| !state.has_data) {
        let is_first = facts.is_first_setup;
        check_network(machines, &nodes, &agents).await?;
        facts.backups = check_location(machines, &nodes, "backup.to", is_first).await?;
        facts.archive = check_location(machines, &nodes, "audit.archive_to", is_first).await?;
        for target in nodes.iter().map(|(node, _)| &node.ssh).chain(agents.iter().map(|it| it.0)) {
            machines.call::<()>(target, &Request::EndChecks).await?;
        }
    }
    Ok(facts)
}

/// The facts that the directory and the safe have.
pub(super) fn read_directory(directory: &Directory) -> Result<Facts, CliError> {
    let created = directory.workspace.load_initial_values()?.unwrap_or_default().into_keys();
    Ok(Facts {
        init: directory.init_progress(),
        is_first_setup: directory.is_first_setup(),
        has_shares: !directory.share_files()?.is_empty(),
        created_clients: created
            .filter_map(|key| Some(key.strip_prefix("clients.")?.to_owned()))
            .collect(),
        unfinished_clients: directory.unfinished_clients(),
        ..Facts::default()
    })
}

async fn read_machine(machines: &mut Machines<'_>, node: &Node) -> Result<NodeState, CliError> {
    refuse_loopback(&node.address)?;
    check_clock(machines, &node.ssh).await?;
    machines.read_node(node).await
}

async fn check_clock(machines: &mut Machines<'_>, target: &SshTarget) -> Result<(), CliError> {
    let connection = machines.connect(target).await?;
    let began_ms = now_ms();
    let clock_ms = connection.call(&Request::ReadClock).await?;
    let seen = NodeStatus { clock_ms, ..NodeStatus::default() };
    match describe_clock_offset(&seen, &(began_ms..=now_ms())) {
        Some(offset) => Err(connection.refuse(&format!("its clock {offset}; turn on NTP on both"))),
        None => Ok(()),
    }
}

/// A node with data may have renewed its certificate, and then outlives the configured one.
fn judge_certificate(
    directory: &Directory,
    node: &Node,
    state: &NodeState,
    inventory: &[CertificateInfo],
) -> Result<CertificateFacts, CliError> {
    if state.has_data && state.can_load_certificate {
        return Ok(CertificateFacts::Usable);
    }
    let Some(pem) = &state.certificate else { return Ok(CertificateFacts::Absent) };
    let ca = directory.read_certificate("ca")?.unwrap_or_default();
    let subject = node_subject(&directory.workspace.description, node, &[])?;
    let judged = match judge(pem, &ca, &subject, inventory) {
        CertificateFacts::Revoked => CertificateFacts::Revoked,
        _ if !state.has_data && state.ca.as_ref() != Some(&ca) => CertificateFacts::Absent,
        _ if !state.has_data && !state.can_load_certificate => CertificateFacts::Unusable,
        judged => judged,
    };
    Ok(judge_with_family(judged, state.has_data, pem, inventory))
}

fn compare_node(
    node: &Node,
    wanted: &str,
    state: &NodeState,
    certificate: CertificateFacts,
    current_id: Option<DomainId>,
) -> Result<NodeFacts, CliError> {
    let refused = |error| {
        CliError::NotDone(format!("{}: /etc/conclave/conclave.toml: {error}", node.address))
    };
    let config = state.config.as_deref().unwrap_or_default();
    let domain_id = read_domain_id(config).map_err(refused)?;
    let mut changes = differing_settings(config, wanted).map_err(refused)?;
    changes.retain(|name| name != "domain_id" && name != "domain");
    Ok(NodeFacts {
        has_data: state.has_data,
        has_domain_id: domain_id.is_some(),
        has_current_domain_id: domain_id.is_some() && domain_id == current_id,
        certificate,
        changes,
        is_disabled: !state.is_enabled,
        is_running: state.is_running,
        is_stale: state.is_stale,
    })
}

fn compare_agent(
    directory: &Directory,
    client: &str,
    state: &AgentState,
) -> Result<AgentFacts, CliError> {
    let ca = directory.read_certificate("ca")?;
    let verify = |pem: &String| {
        verify_certificate(ca.as_ref()?.as_bytes(), pem.as_bytes(), SystemTime::now()).ok()
    };
    let Some(certificate) = &state.certificate else {
        if state.is_running {
            return Ok(AgentFacts::Foreign);
        }
        let request = state.request.as_deref().map(CertificateRequest::from_pem).transpose()?;
        let issued = directory.read_certificate(client)?.as_ref().and_then(verify);
        let has_key = request.zip(issued).is_some_and(|(request, it)| request.has_key_of(&it));
        return Ok(AgentFacts::Absent { has_key });
    };
    // An expired certificate of this cluster is a matter for `doctor`.
    let is_own =
        verify(certificate).map_or(ca.is_some() && state.ca == ca, |it| it.name() == client);
    let endpoints = state.endpoints.iter().filter(|_| state.is_enabled && state.is_running);
    let endpoints = endpoints.flat_map(|list| list.split(',')).map(str::to_owned).collect();
    Ok(if is_own { AgentFacts::Present { endpoints } } else { AgentFacts::Foreign })
}

/// Lets each new node's ports listen, and dials every path that has a new machine at either end.
async fn check_network(
    machines: &mut Machines<'_>,
    nodes: &[(&Node, NodeState)],
    agents: &[(&SshTarget, AgentState)],
) -> Result<(), CliError> {
    for (Node { ssh, listen, ports, .. }, _) in nodes.iter().filter(|(_, state)| !state.is_running)
    {
        for port in [ports.api, ports.peer, ports.probe].into_iter().chain(ports.sigv4) {
            machines.call::<()>(ssh, &Request::Listen(SocketAddr::new(*listen, port))).await?;
        }
    }
    let new_agents =
        agents.iter().filter(|(_, state)| state.certificate.is_none() && !state.is_running);
    let new_agents: Vec<_> = new_agents.map(|(target, _)| *target).collect();
    for target in &new_agents {
        let address = AGENT_ADDRESS.parse().expect("a constant address");
        machines.call::<()>(target, &Request::Listen(address)).await?;
    }
    for (node, state) in nodes {
        let api = node.address.with_port(node.ports.api);
        if !state.has_data {
            tokio::task::block_in_place(|| dial(&api))?;
        }
        for (target, _) in agents.iter().filter(|it| !state.has_data || new_agents.contains(&it.0))
        {
            machines.call::<()>(target, &Request::Dial(api.clone())).await?;
        }
        for (other, _) in nodes.iter().filter(|(_, other)| !(state.has_data && other.has_data)) {
            let peer = node.address.with_port(node.ports.peer);
            machines.call::<()>(&other.ssh, &Request::Dial(peer)).await?;
        }
    }
    Ok(())
}

/// Tests the location in `setting`, on each node that is about to use it for the first time.
async fn check_location(
    machines: &mut Machines<'_>,
    nodes: &[(&Node, NodeState)],
    setting: &str,
    is_first_setup: bool,
) -> Result<Option<LocationFacts>, CliError> {
    let locations: Vec<_> = nodes.iter().map(|(node, _)| machines.setting(node, setting)).collect();
    if locations.iter().all(Option::is_none) {
        return Ok(None);
    }
    let is_same = locations.iter().all(|location| *location == locations[0]);
    let mut facts = LocationFacts { is_shared: is_same, has_backups: false };
    for ((node, state), location) in nodes.iter().zip(locations) {
        let old = state.config.as_deref().and_then(|config| read_setting(config, setting));
        let is_new = is_first_setup || !state.has_data || old != location;
        let Some(location) = location.filter(|_| is_new) else { continue };
        let marker = format!(".conclave-up-{}", uuid::Uuid::new_v4());
        let request = Request::CheckLocation {
            location: location.clone(),
            marker: marker.clone(),
            is_archive: setting != "backup.to",
            s3: machines.s3_access_for(node, state)?,
        };
        facts.has_backups |= machines.call::<bool>(&node.ssh, &request).await?;
        let request = Request::FindMarker { location, marker };
        for (other, _) in nodes {
            facts.is_shared &= machines.call::<bool>(&other.ssh, &request).await?;
        }
    }
    Ok(Some(facts))
}
