//! Carries out the steps of a plan.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use conclave_setup::up::Step;
use conclave_setup::{SetupFile, node_config};

use super::certify::{SiteKeys, certify};
use super::cluster::Cluster;
use super::machines::Machines;
use crate::commands::cluster::install::read_if_present;
use crate::commands::cluster::session::messages::{AgentIdentity, Request};
use crate::{error::CliError, files, start_codes::NamedCode};

/// The nodes make their first backup at once.
pub(super) const BACKUP_WAIT_MAX: Duration = Duration::from_secs(120);
/// The arguments with which `conclave cluster request` finds the key of the packaged agent.
const AGENT_KEY_ARGUMENTS: &str = "client --dir /var/lib/conclave-agent --user conclave-agent";

pub(super) async fn carry_out(
    step: &Step,
    machines: &mut Machines<'_>,
    cluster: &Cluster<'_>,
) -> Result<(), CliError> {
    match step {
        Step::Certify { nodes, clients } => {
            cluster.directory.save_description()?;
            cluster.directory.provide_ca()?;
            certify(cluster, nodes, clients, provide_keys(machines, nodes, clients).await?).await
        }
        Step::Install(name) | Step::InstallCertificate(name) | Step::Reconfigure(name, _) => {
            install(machines, cluster, name, step).await
        }
        Step::SetDomainId(name) => {
            let request = Request::SetDomainId(cluster.current_domain_id().await?.to_string());
            machines.call(&machines.node(name).ssh, &request).await
        }
        Step::Start(name) => machines.call(&machines.node(name).ssh, &Request::RestartNode).await,
        Step::Initialize => {
            save_start_codes(machines, cluster).await?;
            cluster.initialize().await
        }
        Step::Restart(name) => {
            machines.call::<()>(&machines.node(name).ssh, &Request::CheckNode).await?;
            cluster.wait_until_spare(name).await?;
            machines.call::<()>(&machines.node(name).ssh, &Request::RestartNode).await?;
            cluster.wait_until_open().await
        }
        Step::RestartAll => {
            for request in [Request::StopNode, Request::RestartNode] {
                for node in &machines.description.nodes {
                    machines.call::<()>(&node.ssh, &request).await?;
                }
            }
            cluster.wait_until_open().await
        }
        Step::ProveShares => cluster.prove_shares().await,
        Step::AdoptBackups => cluster.adopt_backups().await,
        Step::StartJournal => cluster.start_journal().await,
        Step::CreateKey => cluster.create_key().await,
        Step::AddNodes(names) => {
            save_start_codes(machines, cluster).await?;
            cluster.add_nodes(names).await
        }
        Step::ReplaceNode(name) => {
            save_start_codes(machines, cluster).await?;
            cluster.replace_node(name).await
        }
        Step::RequestApprovals(names) => {
            save_start_codes(machines, cluster).await?;
            Err(cluster.request_admissions(names, &cluster.require_status().await?))
        }
        Step::CreatePrincipal(name) => cluster.create_principal(name).await,
        Step::StartAgent(client, endpoints) => {
            start_agent(machines, cluster, client, endpoints).await
        }
        Step::VerifyBackup => verify_backup(machines, cluster).await,
        Step::EndFirstSetup => cluster.directory.end_first_setup(),
    }
}

/// Each key is made on the machine that uses it, and stays the same in later runs.
async fn provide_keys(
    machines: &mut Machines<'_>,
    nodes: &[String],
    clients: &[String],
) -> Result<SiteKeys, CliError> {
    let mut wanted = Vec::new();
    for name in nodes {
        let target = &machines.node(name).ssh;
        wanted.push((name, target, Request::ProvideNodeKey(name.clone()), name.as_str()));
    }
    for name in clients {
        if let Some(target) = machines.agent_target(name) {
            wanted.push((name, target, Request::ProvideAgentKey, AGENT_KEY_ARGUMENTS));
        }
    }
    let mut keys = SiteKeys::default();
    for (name, target, request, arguments) in wanted {
        keys.requests.insert(name.clone(), machines.call(target, &request).await?);
        let command = format!("ssh {target} sudo conclave cluster request {arguments}");
        keys.request_commands.insert(name.clone(), command);
    }
    Ok(keys)
}

/// A change of settings keeps the node's certificates, from which it may have renewed its present one.
async fn install(
    machines: &mut Machines<'_>,
    cluster: &Cluster<'_>,
    name: &str,
    step: &Step,
) -> Result<(), CliError> {
    let (node, directory) = (machines.node(name), cluster.directory);
    let state = machines.read_node(node).await?;
    let s3 = machines.s3_access_for(node, &state)?;
    let pems = match matches!(step, Step::Reconfigure(..)) {
        true => state.certificate.zip(state.ca),
        false => directory.read_certificate(name)?.zip(directory.read_certificate("ca")?),
    };
    let (certificate, ca) = pems.ok_or_else(|| {
        CliError::NotDone(format!("{}: /etc/conclave lacks {name}.pem or ca.pem", node.address))
    })?;
    let config = node_config(machines.description, node);
    let setup = SetupFile { node: node.name.clone(), config, certificate, ca }.to_text();
    let setup = setup.map_err(|error| CliError::Usage(format!("node {name}: {error}")))?;
    let replace = !matches!(step, Step::Install(_));
    machines.call(&node.ssh, &Request::Install { setup, replace, s3 }).await
}

/// Updates the file of start codes from the machines themselves. A machine vouches only for its own node.
pub(super) async fn save_start_codes(
    machines: &mut Machines<'_>,
    cluster: &Cluster<'_>,
) -> Result<(), CliError> {
    let path = cluster.directory.start_codes_path();
    let old = read_if_present(&path)?.unwrap_or_default();
    let old = old.lines().filter_map(|line| line.trim().parse::<NamedCode>().ok());
    let mut codes: BTreeMap<_, _> = old.map(|it| (it.name, it.code)).collect();
    for node in machines.connected_nodes() {
        let line = machines.read_node(node).await?.start_code.unwrap_or_default();
        let own = line.trim().parse::<NamedCode>().ok().filter(|it| it.name == node.name);
        codes.extend(own.map(|it| (it.name, it.code)));
    }
    let lines: Vec<_> = codes.iter().map(|(name, code)| format!("{name} {code}\n")).collect();
    files::write_output(Some(&path), lines.concat().as_bytes(), files::SECRET)
}

async fn start_agent(
    machines: &mut Machines<'_>,
    cluster: &Cluster<'_>,
    client: &str,
    endpoints: &[String],
) -> Result<(), CliError> {
    let directory = cluster.directory;
    let domain_id = cluster.current_domain_id().await?.to_string();
    let pems = directory.read_certificate(client)?.zip(directory.read_certificate("ca")?);
    let first = pems.map(|(certificate, ca)| AgentIdentity { certificate, ca, domain_id });
    let target =
        machines.agent_target(client).expect("a step names only agents of the description");
    machines.call(target, &Request::RestartAgent { endpoints: endpoints.join(","), first }).await
}

/// With a directory for each node, only one of them may have a backup so far.
async fn verify_backup(machines: &mut Machines<'_>, cluster: &Cluster<'_>) -> Result<(), CliError> {
    let domain_id = cluster.current_domain_id().await?.to_string();
    let deadline = Instant::now() + BACKUP_WAIT_MAX;
    while Instant::now() < deadline {
        for node in machines.connected_nodes() {
            let Some(location) = machines.setting(node, "backup.to") else { continue };
            let request = Request::VerifyBackups { location, domain_id: domain_id.clone() };
            if machines.call(&node.ssh, &request).await? {
                return Ok(());
            }
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Err(CliError::NotDone(
        "the nodes have made no backup; run `source setup/client.env` and `conclave doctor`"
            .to_owned(),
    ))
}
