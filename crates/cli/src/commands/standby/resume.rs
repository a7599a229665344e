//! `conclave standby resume`: lifts the fences of a group that cannot reach all its voters.
//!
//! The command fetches the challenge of each fenced node, signs the challenges with an operator
//! share, and sends only the signature. A restarted fenced node cannot prove the domain id, so the
//! command prints no text of a node, and believes in success only once a node has a quorum.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use conclave_client::{Client, ClientError};
use conclave_pki::NodeName;
use conclave_proto::v1::{ListFencesRequest, ListFencesResponse, ResumeRequest, StatusRequest};
use conclave_proto::{Exception, MemberRole};
use conclave_seal::operator::resume;
use futures::future::join_all;
use serde_json::json;

use crate::commands::operator::shares::parse_or_prompt;
use crate::{app::App, error::CliError, time::now_ms};

/// A node waits up to 2 s for the other members.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const UNVERIFIED: &str = "the node answers with an error; see the log on its machine";

#[derive(Debug, Args)]
pub(crate) struct ResumeArgs {
    /// A file with one operator share; by default, the command prompts. The share stays on this machine.
    #[arg(long, value_name = "FILE")]
    share_file: Option<PathBuf>,
}

pub(super) async fn run(app: &App, args: &ResumeArgs) -> Result<(), CliError> {
    let share = parse_or_prompt(app, args.share_file.as_deref())?;
    let (client, tls) = (app.client()?, app.tls()?);
    let (node, found) = app.wait("asking the nodes", find_majority(&client)).await?;
    let fenced = names(found.fences.iter().map(|fence| &fence.name));
    let silent = names(found.silent_voters.iter());
    let json = json!({ "resumed": fenced, "silent_voters": silent });
    if found.fences.is_empty() {
        return app.show(&json, |out| writeln!(out, "No node is fenced. Nothing was changed."));
    }
    app.wait("asking the nodes", refuse_second_group(&client)).await?;
    let challenges = found.fences.into_iter().map(|fence| fence.challenge).collect();
    let statement = Some(resume::sign(&share, tls.identity().name(), challenges, now_ms()));
    let resumed = app.wait("resuming", node.resume(ResumeRequest { statement })).await;
    resumed.map_err(|error| error.keep_verified(explain_refusal, UNVERIFIED))?;
    app.wait("waiting for a quorum", wait_for_quorum(&client)).await?;
    app.show(&json, |out| {
        writeln!(out, "Resumed: {}. The domain has a quorum again.", fenced.join(", "))?;
        if !silent.is_empty() {
            writeln!(out, "Next: start or replace {}. Promote no standby.", silent.join(", "))?;
        }
        Ok(())
    })
}

/// The first endpoint that reaches a majority of the voters, with its fences. Fails if the nodes
/// could not serve after all, so that no fence is lifted in vain.
async fn find_majority(client: &Client) -> Result<(Client, ListFencesResponse), CliError> {
    match ask_for_fences(client).await {
        Err(CliError::Client(error)) if error.is_outage() => {
            // An ordinary call waits until a node answers.
            let answered = client.list_fences(ListFencesRequest {}).await;
            answered.map_err(|error| error.keep_verified(explain_refusal, UNVERIFIED))?;
            ask_for_fences(client).await
        }
        found => found,
    }
}

/// One round of [`find_majority`].
async fn ask_for_fences(client: &Client) -> Result<(Client, ListFencesResponse), CliError> {
    let probe = client.with_probe_timeout(CALL_TIMEOUT);
    let calls = client.endpoints().map(async |endpoint| {
        let found = probe.at(endpoint)?.list_fences(ListFencesRequest {}).await?.value;
        let node = client.at(endpoint)?;
        Ok::<_, ClientError>((node, found))
    });
    let (mut answers, mut errors) = (Vec::new(), Vec::new());
    for result in join_all(calls).await {
        match result {
            Ok(answer) => answers.push(answer),
            Err(error) => errors.push(error),
        }
    }
    let best = answers.into_iter().min_by_key(|(_, it)| (!it.is_majority, it.fences.is_empty()));
    match best {
        Some((node, found)) if found.is_majority => Ok((node, found)),
        Some((_, found)) => Err(CliError::NoQuorum(format!(
            "too few voters run with the root key, so nothing was changed. Start and unseal {}. If \
             these nodes are lost, run `conclave standby promote`.",
            names(found.silent_voters.iter()).join(", ")
        ))),
        None => {
            let error = errors.into_iter().min_by_key(|it| !matches!(it, ClientError::Refused(_)));
            let error = error.unwrap_or(ClientError::NoEndpoints);
            Err(error.keep_verified(explain_refusal, UNVERIFIED).into())
        }
    }
}

/// Fails if an endpoint serves, or waits for the end of its promotion. A client may reach a promoted
/// node that the old nodes do not reach. A refusal is safe, so the answers need no proof.
async fn refuse_second_group(client: &Client) -> Result<(), CliError> {
    let client = client.with_probe_timeout(CALL_TIMEOUT);
    let calls = client.endpoints().map(async |endpoint| {
        let status = client.at(endpoint).ok()?.status(StatusRequest { local_only: true }).await;
        let mut nodes = status.ok()?.value.nodes.into_iter();
        let is_in_use = nodes.any(|it| it.has_quorum || it.has_role(MemberRole::Recovered));
        is_in_use.then(|| endpoint.to_string())
    });
    match join_all(calls).await.into_iter().flatten().next() {
        None => Ok(()),
        Some(endpoint) => Err(CliError::NotDone(format!(
            "{endpoint} has a quorum or was promoted, so nothing was changed. A fenced node of the \
             same group resumes by itself. Stop and empty the nodes of an old group"
        ))),
    }
}

async fn wait_for_quorum(client: &Client) -> Result<(), CliError> {
    let deadline = Instant::now() + client.timeout();
    let open = client.only_open().with_probe_timeout(CALL_TIMEOUT);
    while Instant::now() < deadline {
        for endpoint in open.endpoints() {
            let status = open.at(endpoint)?.status(StatusRequest { local_only: true }).await;
            let nodes = status.map(|reply| reply.value.nodes).unwrap_or_default();
            if nodes.iter().any(|node| node.has_quorum && node.is_open()) {
                return Ok(());
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    let message =
        "a node has accepted the statement, but no endpoint serves yet; see `conclave status`.";
    Err(CliError::NoQuorum(message.to_owned()))
}

/// Our own text for the name of an error.
fn explain_refusal(name: &str, _: &str) -> Option<String> {
    let text = match Exception::parse(name)? {
        Exception::Validation => {
            "this is not a current operator share of this domain; use a share from the last `conclave operator deal`"
        }
        Exception::InvalidState => {
            "the node lacks the root key, has just restarted, or has just answered `conclave standby promote`; unseal a majority of the nodes, check that nobody has promoted, and repeat the command"
        }
        Exception::Throttling => "too many failed attempts; wait a minute",
        _ => return None,
    };
    Some(text.to_owned())
}

/// The valid node names, sorted.
fn names<'a>(texts: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut names: Vec<_> = texts.filter(|it| it.parse::<NodeName>().is_ok()).cloned().collect();
    names.sort();
    names
}
