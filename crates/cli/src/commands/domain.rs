//! `conclave domain`: the allowed regions, the survival goal and the home region.

use std::collections::BTreeMap;
use std::io;

use clap::{Args, Subcommand};
use conclave_analysis::health::{PlacementJson, has_quorum};
use conclave_client::Client;
use conclave_pki::RegionName;
use conclave_proto::v1::{NodeStatus, SetPlacementRequest, StatusRequest, StatusResponse};
use conclave_seal::membership::SurvivalGoal;
use serde_json::{Value, json};

use crate::app::App;
use crate::commands::operator::approvals::{self, ApprovalArgs};
use crate::commands::placement::current_goal_line;
use crate::commands::status::EMPTY_NODE_ADVICE;
use crate::error::CliError;
use crate::output::{or_dash, printable, table, with_meta};

#[derive(Debug, Subcommand)]
pub(crate) enum DomainCommand {
    /// Change the allowed regions, the survival goal or the home region.
    ///
    /// A setting that is not given stays. The command also records the region and the zone with
    /// which each member runs, so all members must be open. A change of the allowed regions, or of
    /// a member's region, needs the approvals of k operators.
    Set(SetArgs),
    /// Show the regions with their nodes, and whether the survival goal is met.
    Show,
}

#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// All allowed regions: only nodes whose certificate names one of them get the root key.
    #[arg(long, value_delimiter = ',', value_name = "REGION,...")]
    regions: Vec<RegionName>,
    /// The loss that the domain must survive: zone, region or standby.
    #[arg(long, value_name = "GOAL")]
    survive: Option<SurvivalGoal>,
    /// Remove the survival goal.
    #[arg(long, conflicts_with = "survive")]
    no_goal: bool,
    /// The region in which the leader stays.
    #[arg(long, value_name = "REGION")]
    home: Option<RegionName>,
    /// Let the leader be in any region.
    #[arg(long, conflicts_with = "home")]
    no_home: bool,
    #[command(flatten)]
    approvals: ApprovalArgs,
}

pub(crate) async fn run(app: &App, command: DomainCommand) -> Result<(), CliError> {
    let client = app.client()?;
    let status = fetch_status(app, &client).await?;
    match command {
        DomainCommand::Set(args) => set(app, &client, &args, &status).await,
        DomainCommand::Show => app.show(&to_json(&status), |out| print(out, &status)),
    }
}

async fn fetch_status(app: &App, client: &Client) -> Result<StatusResponse, CliError> {
    let request = StatusRequest { local_only: false };
    let status = app.wait("waiting for the cluster", client.status(request)).await?.value;
    super::status::require_first_account(&status)?;
    if !status.initialized {
        return Err(CliError::Server(format!("this node is empty: {EMPTY_NODE_ADVICE}")));
    }
    Ok(status)
}

async fn set(
    app: &App,
    client: &Client,
    args: &SetArgs,
    before: &StatusResponse,
) -> Result<(), CliError> {
    let regions: Vec<String> = args.regions.iter().map(ToString::to_string).collect();
    // Sign only a list that the operator has typed: the status may come from an impostor.
    if regions.is_empty() && args.approvals.has_share_files() {
        let problem = "with --share-file, name all allowed regions with --regions; other settings need no shares";
        return Err(CliError::Usage(problem.to_owned()));
    }
    let request = SetPlacementRequest {
        approvals: args.approvals.collect_for(&[approvals::allow_regions(&args.regions)])?,
        regions,
        survive: args.survive.map(|it| it.to_string()).or_else(|| args.no_goal.then(String::new)),
        home: args
            .home
            .as_ref()
            .map(ToString::to_string)
            .or_else(|| args.no_home.then(String::new)),
    };
    let reply = app.wait("changing the domain", client.set_placement(request)).await?;
    // The change is committed, so a failed status must not fail the command.
    let after = fetch_status(app, &client.at(&reply.endpoint)?).await.ok();
    let placement = reply.value.placement.clone();
    let status = StatusResponse { placement, ..after.unwrap_or_else(|| before.clone()) };
    for (region, _) in nodes_by_region(&status).iter().filter(|(_, nodes)| nodes.is_empty()) {
        let region = printable(region);
        app.print_note(&format!(
            "The allowed region {region} has no node. If the name is mistyped, correct --regions."
        ));
    }
    let mut json = to_json(&status);
    json["moved"] = json!(reply.value.moved);
    app.show(&with_meta(json, &reply), |out| {
        print(out, &status)?;
        if reply.value.moved.is_empty() {
            return Ok(());
        }
        writeln!(
            out,
            "Recorded a new region or zone for {}.",
            printable(&reply.value.moved.join(", "))
        )
    })
}

/// The nodes of each region. An allowed region may have none.
fn nodes_by_region(status: &StatusResponse) -> BTreeMap<&str, Vec<&NodeStatus>> {
    let allowed = status.placement.iter().flat_map(|placement| &placement.regions);
    let mut regions: BTreeMap<_, _> = allowed.map(|name| (name.as_str(), Vec::new())).collect();
    status.nodes.iter().for_each(|node| regions.entry(&node.region).or_default().push(node));
    regions
}

fn to_json(status: &StatusResponse) -> Value {
    let node = |node: &NodeStatus| {
        json!({
            "id": node.id,
            "region": node.region,
            "zone": node.zone,
            "role": node.role,
            "round_trip_us": node.round_trip_us,
            "lag_ms": node.lag_ms,
        })
    };
    json!({
        "domain": status.domain,
        "leader": Some(&status.leader).filter(|leader| !leader.is_empty()),
        "placement": PlacementJson::of(status),
        "nodes": status.nodes.iter().map(node).collect::<Vec<_>>(),
    })
}

fn print(out: &mut dyn io::Write, status: &StatusResponse) -> io::Result<()> {
    let home = status.placement.as_ref().map_or("", |placement| &placement.home);
    let rows = nodes_by_region(status).into_iter().map(|(region, nodes)| {
        let list = |field: fn(&NodeStatus) -> &String| {
            or_dash(&nodes.iter().map(|it| or_dash(field(it))).collect::<Vec<_>>().join(" "))
        };
        let largest =
            |field: fn(&NodeStatus) -> Option<u64>| nodes.iter().filter_map(|it| field(it)).max();
        let round_trip = largest(|node| node.round_trip_us.map(|us| us.div_ceil(1_000)));
        let ms = |ms: Option<u64>| or_dash(&ms.map(|ms| format!("{ms} ms")).unwrap_or_default());
        let is_home = !home.is_empty() && region == home;
        let has_leader = nodes.iter().any(|node| node.id == status.leader);
        let notes = [(is_home, "home"), (has_leader, "leader")].into_iter().filter(|it| it.0);
        [
            or_dash(region),
            list(|node| &node.id),
            list(|node| &node.zone),
            ms(round_trip),
            ms(largest(|node| node.lag_ms)),
            notes.map(|(_, note)| note).collect::<Vec<_>>().join(", "),
        ]
    });
    writeln!(out, "{}", table(["REGION", "NODES", "ZONES", "ROUND TRIP", "LAG", ""], rows))?;
    match &status.placement {
        Some(placement) => {
            writeln!(out, "goal {}", current_goal_line(placement, has_quorum(status)))
        }
        None => writeln!(
            out,
            "A node of any region may join. To limit the regions, run `conclave domain set --regions …`."
        ),
    }
}
