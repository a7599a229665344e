//! The last screen of `conclave cluster up`: what exists, how an application connects, and what to do
//! with the safe.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use conclave_analysis::health::{Report, Severity};
use conclave_kms::access::BuiltInRole;
use conclave_proto::v1::{DescribeKeyRequest, StatusResponse};
use conclave_setup::up::{AgentFacts, FIRST_ALIAS, Facts, administrator};
use conclave_setup::{Description, node_config, read_setting};
use serde_json::json;

use super::cluster::{Cluster, domain_id_of};
use crate::commands::cluster::session::messages::{AGENT_ADDRESS, AGENT_CREDENTIALS};
use crate::commands::doctor::{self, DoctorArgs};
use crate::{error::CliError, output::printable};

/// Nodes that have just started need a moment for their checks, such as that of their shares.
const SETTLING_TIME_MAX: Duration = Duration::from_secs(10);

/// What a site adds to the screen.
#[derive(Default)]
pub(super) struct Advice {
    /// Lines about how people and applications reach the cluster.
    pub(super) access: String,
    /// The flags that a later run needs, each after a space.
    pub(super) flags: String,
}

/// Runs `doctor`, and prints the result. Fails after that if `doctor` has found a failure.
pub(super) async fn show(
    cluster: &Cluster<'_>,
    facts: &Facts,
    steps: &[String],
    notes: &[String],
    advice: &Advice,
) -> Result<(), CliError> {
    let directory = cluster.directory;
    let description = &directory.workspace.description;
    let app = cluster.administrator()?;
    let deadline =
        Instant::now() + if steps.is_empty() { Duration::ZERO } else { SETTLING_TIME_MAX };
    let report = loop {
        let (report, _) = doctor::examine(&app, &DoctorArgs::default()).await?;
        if report.problems().is_empty() || Instant::now() >= deadline {
            break report;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    };
    let status = cluster.require_status().await?;
    let (name, roles) = administrator(description);
    let mut key = None;
    if roles.contains(&BuiltInRole::KeyAdministrator) {
        let request = DescribeKeyRequest { key_id: FIRST_ALIAS.to_owned(), ..Default::default() };
        // The key may have been deleted since, which the screen need not explain.
        let described = app.client()?.describe_key(request).await.ok();
        key = described.and_then(|it| it.value.key_metadata).map(|it| it.arn);
    }
    let is_safe_outdated = directory.is_safe_outdated()?;
    let has_safe =
        !is_safe_outdated && (facts.has_shares || directory.safe.join("ca.key").exists());
    let mut notes = notes.to_vec();
    if is_safe_outdated {
        notes.push(format!(
            "{} has the domain id of other operator shares, so its shares open no new backup, and it was not updated",
            directory.safe.display()
        ));
    }
    let others = description.clients.iter().filter(|client| client.name != *name);
    let keys = others.map(|client| directory.pki.join(format!("{}.key", client.name)));
    let keys: Vec<_> =
        keys.filter(|path| path.exists()).map(|it| it.display().to_string()).collect();
    if !keys.is_empty() {
        notes.push(format!(
            "whoever has {} acts as that client; give each key to its user, and delete it here",
            keys.join(", ")
        ));
    }
    let client_env = directory.workspace.setup_dir().join("client.env");
    let problems = report.problems();
    let json = json!({
        "steps": steps,
        "notes": notes,
        "domain_id": domain_id_of(&status)?.to_string(),
        "nodes": Vec::from_iter(status.nodes.iter().map(|node| &node.id)),
        "endpoints": Vec::from_iter(status.nodes.iter().map(|node| format!("https://{}", node.api))),
        "key_arn": key,
        "client_env": client_env,
        "safe": has_safe.then_some(&directory.safe),
        "problems": problems,
        "choices": report.choices,
    });
    cluster.app.show(&json, |out| {
        writeln!(out, "\nThe cluster is up.")?;
        write_parts(out, description, facts, &status)?;
        if let Some(arn) = &key {
            writeln!(out, "  key      {FIRST_ALIAS}, {}", printable(arn))?;
        }
        let roles: Vec<_> = roles.iter().map(|role| role.name()).collect();
        writeln!(
            out,
            "  you      {name} ({}), after `source {}`",
            roles.join(", "),
            client_env.display()
        )?;
        write_agents(out, description, facts)?;
        write!(out, "{}", advice.access)?;
        write_findings(out, &report, &notes)?;
        if has_safe {
            write_safe_advice(out, &directory.safe.display().to_string(), facts, &advice.flags)?;
        }
        Ok(())
    })?;
    match problems.iter().any(|problem| problem.severity == Severity::Failure) {
        true => {
            Err(CliError::NotDone("the cluster has problems; see `conclave doctor`".to_owned()))
        }
        false => Ok(()),
    }
}

fn write_parts(
    out: &mut dyn Write,
    description: &Description,
    facts: &Facts,
    status: &StatusResponse,
) -> io::Result<()> {
    let nodes: Vec<_> =
        status.nodes.iter().map(|node| format!("{} ({})", node.id, node.api)).collect();
    writeln!(out, "  nodes    {}", printable(&nodes.join(", ")))?;
    let config = node_config(description, &description.nodes[0]);
    let journal = match facts.cluster.as_ref().is_some_and(|cluster| cluster.has_journal) {
        true => "with the key journal",
        false => "WITHOUT the key journal",
    };
    match read_setting(&config, "backup.to") {
        Some(location) => writeln!(out, "  backups  {}, {journal}", printable(&location))?,
        None => writeln!(out, "  backups  NONE")?,
    }
    match read_setting(&config, "audit.archive_to") {
        Some(location) => {
            writeln!(out, "  audit    archived in {}, as plaintext", printable(&location))
        }
        None => writeln!(out, "  audit    grows on the nodes' disks, without an archive"),
    }
}

fn write_agents(out: &mut dyn Write, description: &Description, facts: &Facts) -> io::Result<()> {
    let runs = |client: &str| matches!(facts.agents.get(client), Some(AgentFacts::Present { .. }));
    let agents = description.agents.iter().filter(|it| runs(it.client.as_ref()));
    let agents: Vec<_> = agents.map(|it| format!("{} on {}", it.client, it.ssh.host)).collect();
    if agents.is_empty() {
        return Ok(());
    }
    writeln!(out, "  agents   {}", agents.join(", "))?;
    writeln!(
        out,
        "\nOn an agent's machine, root connects like this. Give any other user a private copy of the file:"
    )?;
    writeln!(
        out,
        "  export AWS_ENDPOINT_URL_KMS=http://{AGENT_ADDRESS} AWS_REGION={}",
        description.domain_name
    )?;
    writeln!(out, "  export AWS_SHARED_CREDENTIALS_FILE={AGENT_CREDENTIALS}")?;
    writeln!(out, "  export no_proxy=127.0.0.1,$no_proxy NO_PROXY=127.0.0.1,$NO_PROXY")?;
    writeln!(
        out,
        "Give old SDKs the endpoint in code, or they call AWS. Other clients need this setting:"
    )?;
    let is_member =
        |name: &str| facts.cluster.as_ref().is_some_and(|it| it.members.contains_key(name));
    let members = description.nodes.iter().filter(|node| is_member(node.name.as_ref()));
    let endpoints: Vec<_> = members.map(conclave_setup::Node::endpoint).collect();
    writeln!(out, "  CONCLAVE_ENDPOINTS={}", endpoints.join(","))
}

fn write_findings(out: &mut dyn Write, report: &Report, notes: &[String]) -> io::Result<()> {
    writeln!(out)?;
    for choice in &report.choices {
        writeln!(out, "choice: {}", printable(&choice.message))?;
    }
    let problems = report.problems();
    for problem in &problems {
        let mark = if problem.severity == Severity::Failure { "FAIL" } else { "WARN" };
        writeln!(
            out,
            "{mark}  {}\n      Next: {}",
            printable(&problem.message),
            problem.next_step
        )?;
    }
    notes.iter().try_for_each(|note| writeln!(out, "NOTE  {}", printable(note)))?;
    if problems.is_empty() {
        writeln!(out, "`conclave doctor` finds no problem.")?;
    }
    Ok(())
}

fn write_safe_advice(
    out: &mut dyn Write,
    safe: &str,
    facts: &Facts,
    flags: &str,
) -> io::Result<()> {
    writeln!(
        out,
        "\nNothing can be restored without the directory {safe}, and whoever has it can read everything."
    )?;
    writeln!(out, "Keep two copies offline, apart from the backups, and none on this machine.")?;
    if facts.is_safe_on_node {
        writeln!(
            out,
            "Then prove a copy: conclave operator prove --share-file COPY/operator-share-1"
        )?;
    }
    writeln!(
        out,
        "You need it again to add a node or a client: conclave cluster up{flags} --safe COPY"
    )
}
