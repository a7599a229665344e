//! `conclave node`: manages the members of the cluster.
//!
//! Each member holds a Shamir share of the *root key*, which protects all other keys. A change of
//! members therefore creates a new *share epoch*, a numbered set of shares. The epoch is *pending*
//! until all members have stored their shares.
//!
//! A new node needs *approvals*: signatures of k operators, made with the operators' own Shamir
//! shares. An approval names the node's *start code*, which identifies a single process and is read
//! on the node's machine.

#![expect(clippy::disallowed_methods, reason = "writes a join token")]

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Arg, Args, Subcommand};
use conclave_analysis::health::cause_of;
use conclave_analysis::health::restart_readiness::{NEEDED_NODES_REMEDY, describe_needed_nodes};
use conclave_client::{Client, Endpoint};
use conclave_crypto::SystemEntropy;
use conclave_pki::{NodeName, write_private};
use conclave_proto::seal::{JoinPeer, NodeLocation};
use conclave_proto::v1::{
    AddNodesRequest, DrainNodeRequest, ExcludeNodeRequest, NodeStatus, RemoveNodeRequest,
    SealedCause, SetNodeLocationRequest, StatusRequest,
};
use conclave_seal::membership::SurvivalGoal;
use conclave_seal::{DomainId, JoinToken, approval};
use futures::{StreamExt, stream::FuturesUnordered};
use serde_json::{Value, json};

use crate::commands::operator::shares::parse_share;
use crate::{
    app::App,
    commands::hsm::node_checks::check_new_nodes,
    commands::operator::approvals::{self, ApprovalArgs, Hours, RegionArgs},
    commands::operator::deal::{self, DealArgs},
    commands::status::{describe_partial, members, node_json, nodes_table, state},
    error::CliError,
    output::{or_dash, table, with_meta},
    start_codes::{self, NamedCode, StartCodes},
    values::Member,
};

/// A new node opens within a few round trips of its addition.
const OPENING_TIME_MAX: Duration = Duration::from_secs(5);
const OPENING_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    #[command(flatten)]
    Member(Box<MemberCommand>),
    /// Print the start code of the node on this machine or in this container. Needs no certificate.
    StartCode {
        /// The start_code_file of the node's configuration.
        #[arg(long, value_name = "FILE", default_value = start_codes::NODE_FILE)]
        file: PathBuf,
    },
}

/// The commands that call the cluster.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// Add running nodes with empty data directories, all in one membership change.
    Add {
        /// The node's name and its peer listener.
        #[arg(value_name = "NAME=HOST:PORT", required = true)]
        nodes: Vec<Member>,
        #[command(flatten)]
        admission: AdmissionArgs,
        /// Add the nodes even if the domain then misses its survival goal.
        #[arg(long)]
        force: bool,
    },
    /// Remove a node. The other nodes refuse its connections and get shares of a new root key.
    ///
    /// If the cluster's first issuing CA has renewed nodes, and was enabled at feature level 26 or higher,
    /// the removal also revokes the certificates that the node has used.
    #[command(mut_args(require_compromised))]
    Remove {
        /// The name of the node.
        name: NodeName,
        /// Also replace all keys that an attacker found on the node, and the operator shares. Needs
        /// the approvals of k operators and the start codes of the other nodes. Unreachable members
        /// must be replaced afterwards.
        #[arg(long, requires = "shares_out")]
        compromised: bool,
        /// Remove the node even if the domain then misses its survival goal.
        #[arg(long)]
        force: bool,
        /// Remove the node even if no majority of the others has the complete audit history. The
        /// audit log records what each of them lacks.
        #[arg(long)]
        accept_audit_loss: bool,
        #[command(flatten)]
        deal: DealArgs,
    },
    /// Stop waiting for a node in a pending rotation of the root key.
    ///
    /// The node remains a member, but has no share, and cannot serve until `conclave node replace`.
    /// `conclave node remove` ends the wait too.
    Exclude {
        /// The name of the node.
        name: NodeName,
    },
    /// Take a node out of service for maintenance.
    ///
    /// The node transfers leadership, finishes its requests and sends clients to other nodes.
    /// Replication and voting continue.
    Drain {
        /// The name of the node.
        name: NodeName,
    },
    /// Put a drained node back into service; a restart does the same.
    Undrain {
        /// The name of the node.
        name: NodeName,
    },
    /// Replace a node that lost its disk with a new member of the same name.
    ///
    /// Start the node with an empty data directory first. After an interruption, repeat the command
    /// to resume.
    Replace {
        /// The node's name and its peer listener.
        #[arg(value_name = "NAME=HOST:PORT")]
        node: Member,
        #[command(flatten)]
        admission: AdmissionArgs,
        /// Replace the node even if no majority of the others has the complete audit history. The
        /// audit log records what each of them lacks.
        #[arg(long)]
        accept_audit_loss: bool,
    },
    /// Change the region of a node, or give a node its first region.
    ///
    /// Needs the approvals of k operators. The node must be open, and among the endpoints.
    /// Afterwards, restart the node with a certificate of the new region.
    SetRegion {
        /// The name of the node.
        #[arg(id = "set_region", value_name = "NAME", requires = "new_region")]
        name: NodeName,
        #[command(flatten)]
        region: RegionArgs,
        #[command(flatten)]
        approvals: ApprovalArgs,
        /// Change the region even if the domain then misses its survival goal.
        #[arg(long)]
        force: bool,
    },
    /// Create a join token, so that an orchestrator can add a node without reading its start code.
    Token {
        /// The node's name, as in its certificate.
        name: NodeName,
        /// The file to create. Anyone with the file and the node's certificate can join as the
        /// node, once.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Approve with the operator share in this file; repeat for k shares. Shares are not sent.
        #[arg(long = "share-file", value_name = "FILE")]
        share_files: Vec<PathBuf>,
        /// The validity period of the join token, 1 to 168 hours.
        #[arg(long, value_name = "HOURS", default_value = "24")]
        valid_hours: Hours,
    },
    /// List the nodes.
    List,
}

/// The proof that a new machine may receive a share of the root key.
#[derive(Debug, Args)]
pub(crate) struct AdmissionArgs {
    #[command(flatten)]
    approvals: ApprovalArgs,
    #[command(flatten)]
    start_codes: StartCodes,
}

impl AdmissionArgs {
    fn request_for(&self, nodes: &[Member]) -> Result<AddNodesRequest, CliError> {
        let codes = &self.start_codes;
        let actions = nodes.iter().map(|node| approvals::add_node(node.name(), codes));
        Ok(AddNodesRequest {
            nodes: nodes.iter().map(|node| node.to_proto(codes)).collect::<Result<_, _>>()?,
            approvals: self.approvals.collect_for(&actions.collect::<Result<Vec<_>, _>>()?)?,
            ..AddNodesRequest::default()
        })
    }
}

pub(crate) async fn run(app: &App, command: NodeCommand) -> Result<(), CliError> {
    match command {
        NodeCommand::Member(command) => call_cluster(app, *command).await,
        NodeCommand::StartCode { file } => {
            let NamedCode { name, code } = NamedCode::read(&file)?;
            let json = json!({ "name": name.as_ref(), "start_code": code.to_string() });
            app.show(&json, |out| writeln!(out, "{name} {code}"))
        }
    }
}

/// `None` unless a node answers at once.
async fn has_goal_standby(client: &Client) -> Option<bool> {
    let status = client.status(StatusRequest { local_only: true });
    let status = tokio::time::timeout(Duration::from_secs(2), status).await.ok()?.ok()?;
    Some(status.value.placement.is_some_and(|it| it.survive == SurvivalGoal::Standby.as_str()))
}

async fn call_cluster(app: &App, command: MemberCommand) -> Result<(), CliError> {
    let client = app.client()?;
    match command {
        MemberCommand::Add { nodes, admission, force } => {
            let request = AddNodesRequest { force, ..admission.request_for(&nodes)? };
            add(app, &client, request).await
        }
        MemberCommand::Remove { name, compromised: true, deal, .. } => {
            let client =
                app.wait("waiting for the cluster", pin_to_other_node(&client, &name)).await?;
            deal::run(app, &client, &deal, Some(&name), true).await
        }
        MemberCommand::Remove { name, force, accept_audit_loss, .. } => {
            let request = RemoveNodeRequest {
                name: name.to_string(),
                force,
                compromised: false,
                accept_audit_loss,
            };
            let reply = app.wait("removing", client.remove_node(request)).await?;
            let warning = has_goal_standby(&client).await.unwrap_or(force).then(|| format!(
                "If {name} has missed its removal, its disk can still be promoted, and no fence would then stop the other nodes. Never promote it."
            ));
            let revoked = &reply.value.revoked_serials;
            let json =
                json!({ "name": name.as_ref(), "warning": warning, "revoked_serials": revoked });
            app.show(&with_meta(json, &reply), |out| {
                writeln!(out, "{name} is removed; stop it and wipe its data directory")?;
                if !revoked.is_empty() {
                    let serials = revoked.join(", ");
                    writeln!(
                        out,
                        "Its certificates are revoked, so it needs a new one to return: {serials}"
                    )?;
                }
                warning.iter().try_for_each(|warning| writeln!(out, "{warning}"))
            })
        }
        MemberCommand::Exclude { name } => {
            let request = ExcludeNodeRequest { name: name.to_string() };
            let reply = app.wait("excluding", client.exclude_node(request)).await?;
            app.show(&with_meta(json!({ "name": name.as_ref() }), &reply), |out| {
                writeln!(out, "The rotation no longer waits for {name}.")?;
                writeln!(
                    out,
                    "{name} has no share, and cannot serve until `conclave node replace`."
                )
            })
        }
        MemberCommand::Drain { name } => {
            let request = DrainNodeRequest { name: name.to_string(), drained: true };
            let reply = app.wait("draining", client.drain_node(request)).await?;
            let spare = reply.value.spare_voters;
            let json = json!({ "name": name.as_ref(), "drained": true, "spare_voters": spare });
            let next = match spare {
                Some(0) => {
                    format!("Do not stop {name} now: the domain needs every node that is open")
                }
                Some(1) => {
                    format!("If {name} stops, no other node may stop until {name} is open again")
                }
                Some(spare) => format!("{spare} nodes may stop, {name} included"),
                None => "The leader does not answer: look at `conclave status` first".to_owned(),
            };
            app.show(&with_meta(json, &reply), |out| {
                writeln!(
                    out,
                    "{name} is drained until a restart or `conclave node undrain {name}`.\n{next}"
                )
            })
        }
        MemberCommand::Undrain { name } => {
            let request = DrainNodeRequest { name: name.to_string(), drained: false };
            let reply = app.wait("undraining", client.drain_node(request)).await?;
            let json = json!({ "name": name.as_ref(), "drained": false });
            app.show(&with_meta(json, &reply), |out| writeln!(out, "{name} serves again"))
        }
        MemberCommand::Replace { node, admission, accept_audit_loss } => {
            let request = AddNodesRequest {
                replace: true,
                accept_audit_loss,
                ..admission.request_for(&[node])?
            };
            add(app, &client, request).await
        }
        MemberCommand::SetRegion { name, region, approvals, force } => {
            set_region(app, &client, region.location_of(&name), &approvals, force).await
        }
        MemberCommand::Token { name, out, share_files, valid_hours } => {
            create_join_token(app, &client, &name, &out, &share_files, valid_hours).await
        }
        MemberCommand::List => {
            let nodes = members(app, &client).await?;
            let listed: Vec<Value> = nodes.iter().map(node_json).collect();
            app.show(&json!({ "nodes": listed }), |out| {
                let rows = nodes.iter().map(|node| {
                    [
                        node.id.clone(),
                        node.raft_id.to_string(),
                        node.role.clone(),
                        state(node),
                        or_dash(&node.peer),
                        or_dash(&node.api),
                        or_dash(&node.region),
                        or_dash(&node.zone),
                    ]
                });
                let header = ["NODE", "RAFT ID", "ROLE", "STATE", "PEER", "API", "REGION", "ZONE"];
                writeln!(out, "{}", table(header, rows))
            })
        }
    }
}

/// Restricts the options borrowed from `conclave operator deal` to `--compromised`.
fn require_compromised(arg: Arg) -> Arg {
    match arg.get_id().as_str() {
        "shares_out" | "share_files" | "approvals" => arg.required(false).requires("compromised"),
        _ => arg,
    }
}

/// Pins the client to the first reachable endpoint that does not belong to the node `name`.
async fn pin_to_other_node(client: &Client, name: &NodeName) -> Result<Client, CliError> {
    /// The head start of an endpoint over the next endpoint.
    const HEAD_START: Duration = Duration::from_millis(300);
    let mut calls = FuturesUnordered::new();
    for (position, endpoint) in (0..).zip(client.endpoints()) {
        let node = client.at(endpoint)?.with_retries(true);
        calls.push(async move {
            tokio::time::sleep(HEAD_START * position).await;
            // The stolen node may well be switched off, which needs no warning.
            let found = node.on_retryable_failure(|_| {}).fetch_node_name().await;
            found.map(|found| (node, found))
        });
    }
    let mut failure = None;
    while let Some(called) = calls.next().await {
        match called {
            Ok((node, found)) if found != name.as_ref() => return Ok(node),
            Ok(_) => {}
            Err(error) => failure = Some(error),
        }
    }
    if let Some(error) = failure {
        return Err(error.into());
    }
    Err(CliError::Server(format!(
        "no endpoint leads to another node, and {name} cannot carry out its own removal; give --endpoints"
    )))
}

async fn set_region(
    app: &App,
    client: &Client,
    location: NodeLocation,
    approvals: &ApprovalArgs,
    force: bool,
) -> Result<(), CliError> {
    let (name, region) = (location.name.clone(), location.region().to_owned());
    let approvals =
        approvals.collect_for(&[approval::Action::SetNodeLocation(location.clone())])?;
    let request = SetNodeLocationRequest { location: Some(location), approvals, force };
    let reply = app.wait("changing the region", client.set_node_location(request)).await?;
    let needs_restart = reply.value.certificate_region != region;
    let json = json!({ "name": name, "region": region, "needs_restart": needs_restart });
    app.show(&with_meta(json, &reply), |out| {
        let (region, flag) = match region.as_str() {
            "" => ("no region".to_owned(), String::new()),
            region => (format!("the region {region}"), format!(" --region {region}")),
        };
        writeln!(out, "{name} has {region}.")?;
        if !needs_restart {
            return Ok(());
        }
        writeln!(out, "Until its restart, a Deny also applies under the region of its certificate.")?;
        writeln!(out, "Next: restart {name} with a certificate from `conclave pki issue node {name}{flag} --host …`")
    })
}

/// Writes a *join token* file: a seed, the addresses of the voters, and the approvals. The new node
/// derives its keys from the seed, so operators can approve the start code before the node exists.
async fn create_join_token(
    app: &App,
    client: &Client,
    name: &NodeName,
    file: &Path,
    share_files: &[PathBuf],
    valid_hours: Hours,
) -> Result<(), CliError> {
    let domain = app.domain().ok_or_else(|| {
        CliError::Usage(
            "set CONCLAVE_DOMAIN_ID to the domain id: the new node enters this domain only"
                .to_owned(),
        )
    })?;
    let request = StatusRequest { local_only: false };
    let status =
        app.wait("waiting for the cluster", client.only_open().status(request)).await?.value;
    let members = status.nodes.into_iter().filter(|node| node.is_voter());
    let peers = members.map(|node| JoinPeer { name: node.id, peer: node.peer }).collect();
    let name = name.to_string();
    let token = JoinToken::new(name.clone(), DomainId(domain.0), peers, &mut SystemEntropy);
    let start_code = token.keys().1.code;
    let mut text = token.to_text();
    for share_file in share_files {
        let action = approvals::add_process(&name, &start_code);
        let signed = approvals::sign(&action, &parse_share(share_file)?, valid_hours);
        text.push('\n');
        text.push_str(&approval::to_text(&signed));
    }
    text.push('\n');
    write_private(file, text.as_bytes())?;
    let (approved, threshold) = (share_files.len(), status.operator_threshold);
    let json = json!({
        "name": name,
        "file": file,
        "start_code": start_code.to_string(),
        "approvals": approved,
        "approvals_needed": threshold,
    });
    app.show(&json, |out| {
        let file = file.display();
        writeln!(out, "{file} is the join token of {name}: keep the file secret, and use it for one node only.")?;
        if approved < threshold as usize {
            writeln!(out, "The token has {approved} of {threshold} approvals. To approve, a share holder runs")?;
            writeln!(out, "  conclave operator approve --add-node {name} --start-code {name}={start_code} --valid-hours … --share-file …")?;
            writeln!(out, "Append each printed approval to {file}.")?;
        }
        writeln!(out, "Put the file on a tmpfs of the new node, such as /run, never on its disk.")?;
        writeln!(out, "Configure the node with `join_token = \"FILE\"`, and start it.")
    })
}

async fn add(app: &App, client: &Client, request: AddNodesRequest) -> Result<(), CliError> {
    let names: Vec<String> = request.nodes.iter().map(|node| node.name.clone()).collect();
    let reply = app.wait("adding nodes", client.add_nodes(request)).await?;
    let nodes = &app.wait("opening", await_opening(client, reply.value.nodes.clone())).await;
    let listed: Vec<Value> = nodes.iter().map(node_json).collect();
    warn_of_needed_nodes(app, client, &reply.endpoint).await;
    for warning in app.wait("checking the key stores", check_new_nodes(client, &names)).await {
        app.report_warning(&warning);
    }
    app.show(&with_meta(json!({ "nodes": listed }), &reply), |out| {
        writeln!(out, "{}", nodes_table(nodes))?;
        for partial in nodes.iter().filter_map(describe_partial) {
            writeln!(out, "{partial}; keep the disks of the other nodes.")?;
        }
        if nodes.iter().any(|node| cause_of(node) == SealedCause::NeedsOperatorShares) {
            writeln!(
                out,
                "Next: `conclave operator unseal` at each new node that is sealed, so that the node can store \
                 its share; see `conclave status`"
            )?;
        } else if !nodes.iter().all(NodeStatus::is_open) {
            writeln!(out, "Not all nodes are open. `conclave status` names the next step, if any.")?;
        }
        Ok(())
    })
}

/// Warns if a change of the members has left a rekey pending, so that a restart needs certain nodes.
/// The node at `endpoint` has applied the change.
async fn warn_of_needed_nodes(app: &App, client: &Client, endpoint: &Endpoint) {
    let Ok(client) = client.at(endpoint) else { return };
    let Ok(status) = client.status(StatusRequest { local_only: true }).await else { return };
    if let Some(needs) = status.value.restart_readiness.as_ref().and_then(describe_needed_nodes) {
        app.print_warning(&format!("{needs}. Next: {NEEDED_NODES_REMEDY}."));
    }
}

/// The status of `nodes`, once those that open by themselves have done so, or after a short time.
async fn await_opening(client: &Client, mut nodes: Vec<NodeStatus>) -> Vec<NodeStatus> {
    let client = client.only_open();
    let poll = async {
        while nodes.iter().any(|node| cause_of(node) == SealedCause::Opening) {
            tokio::time::sleep(OPENING_POLL_INTERVAL).await;
            let Ok(status) = client.status(StatusRequest { local_only: false }).await else {
                break;
            };
            nodes = status.value.nodes;
        }
    };
    // The nodes are added, whatever happens here.
    let _ = tokio::time::timeout(OPENING_TIME_MAX, poll).await;
    nodes
}
