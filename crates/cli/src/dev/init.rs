//! Initializes a development cluster with the same calls as an operator.
//!
//! `conclave dev` calls `initialize_cluster` after starting the node processes. The steps:
//!
//! 1. Wait until every node answers.
//! 2. Read each node's *start code*, which authenticates the node's process.
//! 3. Prepare the init, save the operators' Shamir shares, and commit the init.
//! 4. Wait until a leader exists and every node is *open* (has the root key and serves).
//! 5. Prove the operator shares, so that the cluster knows a way to open again.
//! 6. Create a principal for each role, and a principal with all roles.
//! 7. Turn off the deletion protection.
//! 8. Create the further accounts.
//! 9. Connect the key store.

use std::path::Path;
use std::time::{Duration, Instant};

use conclave_client::{Client, ClientConfig};
use conclave_proto::v1;
use conclave_seal::membership::Placement;
use conclave_seal::operator::share_proof;
use conclave_seal::operator_share::OperatorShare;
use zeroize::Zeroizing;

use super::layout::{DEV_PRINCIPAL, Layout, NodePlan, OPERATOR_SHARES, ROLES};
use super::nodes::Nodes;
use super::topology::Topology;
use crate::error::CliError;
use crate::start_codes::StartCodes;
use crate::time::now_ms;
use crate::tls_files::load_tls;

/// The time limit until all nodes are open.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const OPERATOR_THRESHOLD: u32 = 3;

/// The means to operate a new domain.
pub(super) struct Operators {
    /// A client with the role `operator`.
    pub(super) client: Client,
    pub(super) domain_id: Vec<u8>,
    /// Enough operator shares for an approval.
    pub(super) shares: Vec<Zeroizing<String>>,
}

/// Initializes the cluster, waits until all nodes are open, and creates the principals.
pub(super) async fn initialize_cluster(
    layout: &Layout,
    nodes: &mut Nodes,
    topology: &Topology,
    proves_shares: bool,
) -> Result<Operators, CliError> {
    let deadline = Instant::now() + START_TIMEOUT;
    let operator = client(layout, "operator")?;
    for endpoint in operator.endpoints() {
        let one = operator.at(endpoint)?.with_timeout(Duration::from_secs(1));
        while one.status(v1::StatusRequest { local_only: true }).await.is_err() {
            check_startup(layout, nodes, deadline)?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    let start_codes = StartCodes::from_files(layout.start_code_files());
    let member = |node: &NodePlan| {
        let start_code = start_codes.get(&node.name)?.to_string();
        Ok(v1::InitMember { name: node.name.clone(), peer: node.peer.clone(), start_code })
    };
    let members = layout.nodes.iter().map(member).collect::<Result<_, CliError>>()?;
    let first = operator.at_first();
    let plan = v1::InitPlan {
        members,
        domain: topology.domain.clone(),
        account: topology.account.as_str().to_owned(),
        shares: OPERATOR_SHARES,
        threshold: OPERATOR_THRESHOLD,
        principal: "operator".to_owned(),
        placement: topology.placement.as_ref().map(Placement::to_record),
    };
    let start_key = start_codes.check(&first).await?;
    let prepared = start_key.prepare_init(&first, &plan).await?;
    let mut shares: Vec<Zeroizing<String>> =
        prepared.operator_shares.into_iter().map(Zeroizing::new).collect();
    layout.write_shares(&shares)?;
    layout.set_identity(&prepared.domain_id, prepared.audit_verifier_key);
    start_key.commit_init(&first, &prepared.init_id).await?;

    loop {
        let status = operator.status(v1::StatusRequest { local_only: false }).await?.value;
        let open = status.nodes.iter().filter(|node| node.is_open()).count();
        if open == layout.nodes.len() && !status.leader.is_empty() {
            break;
        }
        check_startup(layout, nodes, deadline)?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    if proves_shares {
        prove_shares(&operator, &plan.principal, &shares).await?;
    }

    // Init has created the principal `operator`, with that role only.
    let all = ROLES.map(str::to_owned).to_vec();
    for (name, roles) in ROLES[1..]
        .iter()
        .map(|role| (*role, vec![(*role).to_owned()]))
        .chain([(DEV_PRINCIPAL, all)])
    {
        operator
            .create_principal(v1::CreatePrincipalRequest {
                name: name.to_owned(),
                roles,
                ..Default::default()
            })
            .await?;
    }
    // The keys are throw-away keys, so a recent use does not prevent a deletion.
    let defaults = operator.get_access_settings(v1::GetAccessSettingsRequest {}).await?.value;
    let settings =
        defaults.settings.map(|it| v1::AccessSettings { deletion_protection_days: 0, ..it });
    operator.put_access_settings(v1::PutAccessSettingsRequest { settings }).await?;
    for account in &topology.further_accounts {
        account.create(&operator, |name| client(layout, name)).await?;
    }
    if let Some(store) = &layout.key_store {
        store.connect(&client(layout, "key-administrator")?).await?;
    }
    shares.truncate(OPERATOR_THRESHOLD as usize);
    Ok(Operators { client: operator, domain_id: prepared.domain_id, shares })
}

/// Does what each holder does with `conclave operator prove`. `principal` is the name of `client`.
async fn prove_shares(
    client: &Client,
    principal: &str,
    shares: &[Zeroizing<String>],
) -> Result<(), CliError> {
    for text in shares {
        let share = OperatorShare::from_text(text)
            .map_err(|_| CliError::Protocol("an operator share is malformed"))?;
        let proof = share_proof::sign(&share, principal, now_ms());
        client.prove_share(v1::ProveShareRequest { proof: Some(proof) }).await?;
    }
    Ok(())
}

fn client(layout: &Layout, name: &str) -> Result<Client, CliError> {
    let endpoints = layout.parse_endpoints()?;
    let tls = load_tls(&layout.staged_tls_files(name))?;
    Ok(Client::new(ClientConfig {
        endpoints,
        domain: None,
        tls,
        timeout: Duration::from_secs(30),
    })?)
}

/// Fails if a node has exited or the deadline has passed. The error includes the last log lines.
fn check_startup(layout: &Layout, nodes: &mut Nodes, deadline: Instant) -> Result<(), CliError> {
    if let Some(name) = nodes.find_exited() {
        let log = layout.nodes.iter().find(|node| node.name == name).map(|node| node.log.as_path());
        return Err(CliError::Server(format!(
            "node {name} has exited:\n{}",
            log.map(tail).unwrap_or_default()
        )));
    }
    if Instant::now() >= deadline {
        let logs: Vec<String> = layout
            .nodes
            .iter()
            .map(|node| format!("--- {}\n{}", node.name, tail(&node.log)))
            .collect();
        return Err(CliError::Server(format!(
            "the cluster was not ready within {} s:\n{}",
            START_TIMEOUT.as_secs(),
            logs.join("\n")
        )));
    }
    Ok(())
}

fn tail(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(15)..].join("\n")
}
