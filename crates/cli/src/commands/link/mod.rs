//! `conclave link`: the links over which two domains exchange multi-region keys.

mod report;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use conclave_client::{Endpoint, Reply};
use conclave_pki::{RegionName, domain::DomainId};
use conclave_proto::LinkCondition;
use conclave_proto::v1::{AddLinkRequest, RemoveLinkRequest, StatusResponse, SuspendLinkRequest};
use serde_json::json;

use self::report::{Link, Report};
use crate::{
    app::App,
    commands::operator::approvals::{self, ApprovalArgs},
    error::CliError,
    output::{printable, with_meta},
};

/// How long `link add` waits for the first greeting, which needs a new TLS connection.
const GREETING_WAIT: Duration = Duration::from_secs(3);
/// Each look at a link has an audit entry.
const POLL_PERIOD: Duration = Duration::from_millis(300);

#[derive(Debug, Subcommand)]
pub(crate) enum LinkCommand {
    /// Link this domain to another domain, or make a suspended or removed link active again.
    ///
    /// Needs the approvals of k operators. Keys pass after the operators of the other domain have
    /// added the link too. See docs/guides/multi-region-keys.md.
    Add(AddArgs),
    /// Show the links, their problems, and the changes that wait for them.
    Status {
        /// Show the details of the link to this domain.
        name: Option<RegionName>,
    },
    /// Stop the exchange of keys at once, without approvals.
    ///
    /// All copies keep working. Rotations and deletions of the replicated keys wait, until
    /// `link add` or `link remove`.
    Suspend {
        /// The name of the other domain.
        name: RegionName,
    },
    /// Let the replicated keys go on without the other domain.
    ///
    /// Needs the approvals of k operators. The copies in the other domain keep working. See
    /// docs/guides/lose-a-domain.md.
    Remove(RemoveArgs),
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// The name of the other domain.
    name: RegionName,
    /// The API addresses of its nodes: https://HOST:PORT.
    #[arg(long, required = true, value_delimiter = ',', value_name = "URL,...")]
    to: Vec<Endpoint>,
    /// Its newest domain id. Ask its operators: `operator init` has printed the id, and so has
    /// each command that made new operator shares.
    #[arg(long, value_name = "ID")]
    id: DomainId,
    /// All regions that the other domain may allow. `conclave domain show` lists them there.
    #[arg(long, required = true, value_delimiter = ',', value_name = "REGION,...")]
    regions: Vec<RegionName>,
    #[command(flatten)]
    approvals: ApprovalArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// The name of the other domain.
    name: RegionName,
    /// Accept a name without a link. A key can list a copy in a domain that only a third domain
    /// has linked.
    #[arg(long)]
    never_linked: bool,
    #[command(flatten)]
    approvals: ApprovalArgs,
}

pub(crate) async fn run(app: &App, command: LinkCommand) -> Result<(), CliError> {
    match command {
        LinkCommand::Add(args) => add(app, &args).await,
        LinkCommand::Status { name } => status(app, name.as_ref()).await,
        LinkCommand::Suspend { name } => suspend(app, &name).await,
        LinkCommand::Remove(args) => remove(app, &args).await,
    }
}

async fn add(app: &App, args: &AddArgs) -> Result<(), CliError> {
    let name = args.name.to_string();
    let action = approvals::add_link(&args.name, args.id, &args.regions);
    let request = AddLinkRequest {
        name: name.clone(),
        domain_id: args.id.to_string(),
        regions: args.regions.iter().map(ToString::to_string).collect(),
        endpoints: args.to.iter().map(ToString::to_string).collect(),
        approvals: args.approvals.collect_for(&[action])?,
    };
    // A removed link keeps its row for good, so catch a mistyped name first.
    let client = app.client_without_request_id()?;
    let links =
        app.wait("waiting for the cluster", Report::fetch(&client)).await.map(|it| it.links);
    let is_twin = |link: &&Link| link.name() != name && link.is_to(args.id);
    if let Some(twin) = links.iter().flatten().find(is_twin) {
        return Err(CliError::NotDone(printable(&format!(
            "the link {} has this domain id already, and a link has its domain's name. Nothing was changed",
            twin.name()
        ))));
    }
    let reply = app.wait("adding the link", app.client()?.add_link(request)).await?;
    // The change is committed, so a failed look at the link must not fail the command.
    let report = app.wait("waiting for the other domain", wait_for_greeting(app, &name)).await.ok();
    let Some((report, link)) = report.as_ref().and_then(|it| Some((it, it.find(&name).ok()?)))
    else {
        let text = "added, but its state could not be read; run `conclave link status`";
        return show_change(app, &reply, &name, LinkCondition::Unknown, text);
    };
    if let Some(problem) = link.find_wrong_id() {
        return Err(CliError::NotDone(printable(&format!(
            "the link to {name} is stored, but carries no keys: {problem}"
        ))));
    }
    let mut json = link.to_json();
    let command =
        link.is_in(LinkCondition::Waiting).then(|| other_sides_command(app, &report.status));
    json["next_command"] = json!(command);
    app.show(&with_meta(json, &reply), |out| {
        link.write_summary(out)?;
        match &command {
            Some(command) => writeln!(out, "The operators of {name} run:\n  {command}"),
            None => Ok(()),
        }
    })?;
    match link.is_in(LinkCondition::Suspended) {
        true => Err(CliError::NotDone(format!(
            "the first greeting has suspended the link to {name}; correct --id or --regions, with new approvals"
        ))),
        false => Ok(()),
    }
}

/// Returns as soon as the link works or is suspended, and otherwise the last report.
async fn wait_for_greeting(app: &App, name: &str) -> Result<Report, CliError> {
    let (client, deadline) = (app.client_without_request_id()?, Instant::now() + GREETING_WAIT);
    loop {
        let report = Report::fetch(&client).await?;
        let link = report.find(name)?;
        let is_open = link.is_in(LinkCondition::Waiting) || link.is_in(LinkCondition::Broken);
        if !is_open || Instant::now() >= deadline {
            return Ok(report);
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

/// The command that links the other domain to this domain. A status can come from an attacker of an
/// older identity key, so the command has the id only if the user has configured the same id.
fn other_sides_command(app: &App, status: &StatusResponse) -> String {
    let id = app.domain().filter(|id| id.0 == *status.domain_id);
    let id = id.map_or("NEWEST_DOMAIN_ID".to_owned(), |id| id.to_string());
    let reachable = status.nodes.iter().filter_map(|node| node.api.parse::<Endpoint>().ok());
    let endpoints: Vec<_> = reachable.map(|endpoint| endpoint.to_string()).collect();
    let regions = status.placement.as_ref().map(|it| it.regions.join(",")).unwrap_or_default();
    printable(&format!(
        "conclave link add {} --to {} --id {id} --regions {regions} --share-file …",
        status.domain,
        endpoints.join(",")
    ))
}

async fn status(app: &App, name: Option<&RegionName>) -> Result<(), CliError> {
    let report = app.wait("waiting for the cluster", Report::fetch(&app.client()?)).await?;
    let Some(name) = name else {
        let links: Vec<_> = report.links.iter().map(Link::to_json).collect();
        return app.show(&json!({ "links": links }), |out| report.write_table(out));
    };
    let link = report.find(name.as_ref())?;
    app.show(&json!({ "links": [link.to_json()] }), |out| link.write_details(out))
}

async fn suspend(app: &App, name: &RegionName) -> Result<(), CliError> {
    let request = SuspendLinkRequest { name: name.to_string() };
    let reply = app.wait("suspending the link", app.client()?.suspend_link(request)).await?;
    let text = format!(
        "suspended. All copies keep working, and their changes wait.\n\
         To go on with {name}, run `conclave link add {name}`; without {name}, `conclave link remove {name}`."
    );
    show_change(app, &reply, name.as_ref(), LinkCondition::Suspended, &text)
}

async fn remove(app: &App, args: &RemoveArgs) -> Result<(), CliError> {
    let name = args.name.to_string();
    let approvals = args.approvals.collect_for(&[approvals::remove_link(&args.name)])?;
    // The service accepts any name, so a typo would look like a success.
    if !args.never_linked {
        let client = app.client_without_request_id()?;
        let report = app.wait("waiting for the cluster", Report::fetch(&client)).await?;
        report.find(&name).map_err(|error| {
            CliError::NotDone(format!(
                "{error}. Nothing was changed. If a key lists a copy in {name} anyway, give --never-linked"
            ))
        })?;
    }
    let request = RemoveLinkRequest { name: name.clone(), approvals };
    let reply = app.wait("removing the link", app.client()?.remove_link(request)).await?;
    let text = format!(
        "removed. The copies in {name} keep working, and get no new versions.\n\
         If {name} is lost and had primary keys, run `conclave key promote --all`."
    );
    show_change(app, &reply, &name, LinkCondition::Removed, &text)
}

fn show_change<T>(
    app: &App,
    reply: &Reply<T>,
    name: &str,
    state: LinkCondition,
    text: &str,
) -> Result<(), CliError> {
    let json = with_meta(json!({ "name": name, "state": state.as_str() }), reply);
    app.show(&json, |out| writeln!(out, "{name}: {text}"))
}
