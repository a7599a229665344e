//! `conclave apply`: makes the cluster match a folder of files.

use std::{collections::BTreeMap, path::PathBuf};

use clap::Args;
use conclave_client::Client;
use serde_json::{Value, json};

use super::{
    load::{ACCESS_DENIED, except, load},
    manifest::Manifest,
    model::{DAY_MS, Kinds, Model},
    plan::Plan,
    replay::{Report, replay},
    step::Step,
};
use crate::{app::App, calls::retry_throttled, error::CliError, output::indented, time::now_ms};

const REPLAY_DAYS: u64 = 90;

#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// The folder with the TOML files; see docs/guides/policies-as-files.md.
    #[arg(short = 'f', long = "files", value_name = "DIR")]
    dir: PathBuf,
    /// Print and check the plan, but change nothing.
    #[arg(long, conflicts_with = "yes")]
    plan: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Delete the roles, the principals and the aliases of listed keys that the files lack.
    ///
    /// Deletes roles only if a file has roles, and principals only if a file has principals. The
    /// names of deleted roles and principals stay taken.
    #[arg(long)]
    prune: bool,
    /// Apply a plan that would deny requests that succeeded in the last 90 days.
    #[arg(long)]
    allow_breaking: bool,
}

pub(crate) async fn run(app: &App, args: &ApplyArgs) -> Result<(), CliError> {
    let manifest = Manifest::read(&args.dir)?;
    let client = app.client_without_request_id()?;
    let current = app.wait("reading the cluster", load(&client, manifest.kinds, &manifest)).await?;
    let plan = Plan::new(&current, &manifest, args.prune)?;
    if plan.steps.is_empty() {
        return app.show(&to_json(&plan, None, false), |out| writeln!(out, "no changes"));
    }
    let report = app.wait("replaying", try_replay(&client, current, &plan)).await?;
    let refusal = refusal(&plan, report.as_ref(), args);
    let will_apply = !args.plan && refusal.is_none();
    app.show_for_review(&to_text(&plan, report.as_ref()), will_apply && !args.yes)?;
    if will_apply {
        if !args.yes {
            app.confirm("Apply this plan?")?;
        }
        app.wait("applying", send_all(app, &client, &plan)).await?;
    }
    app.show(&to_json(&plan, report.as_ref(), will_apply), |out| {
        let verb = if will_apply { "applied" } else { "planned" };
        writeln!(out, "changes {verb}: {}", plan.steps.len())
    })?;
    refusal
        .map_or(Ok(()), |reason| Err(CliError::NotDone(format!("nothing was changed: {reason}"))))
}

/// Replays the recent requests, if the caller may read the audit log and the whole configuration.
async fn try_replay(
    client: &Client,
    current: Model,
    plan: &Plan,
) -> Result<Option<Report>, CliError> {
    let may_read = current.denial_of_caller("conclave:ListAudit", "*").is_none();
    if !may_read || current.known != Kinds::ALL || !plan.obstacles.is_empty() {
        return Ok(None);
    }
    let since_ms = now_ms().saturating_sub(REPLAY_DAYS * DAY_MS);
    except(ACCESS_DENIED, replay(client, current, plan.model.clone(), since_ms).await)
}

fn refusal(plan: &Plan, report: Option<&Report>, args: &ApplyArgs) -> Option<String> {
    if !plan.obstacles.is_empty() {
        return Some(format!(
            "you cannot apply this plan.\n{}",
            indented(&plan.obstacles.join("\n")).trim_end()
        ));
    }
    let breakage = report?.breakage().filter(|_| !args.allow_breaking)?;
    Some(format!("{breakage}; correct the files, or give --allow-breaking"))
}

async fn send_all(app: &App, client: &Client, plan: &Plan) -> Result<(), CliError> {
    let mut new_arns = BTreeMap::new();
    for (done, (operation, Step { call, subject, resource, .. })) in plan.steps.iter().enumerate() {
        let arn = new_arns.get(resource).unwrap_or(resource);
        let sent = retry_throttled(client, || call.clone().send(client, arn)).await.inspect_err(|_| {
            app.print_warning(&format!(
                "Stopped at {operation} for {subject}, after {done} of {} changes. Remove the cause below, \
                 and run the same command again for the rest.",
                plan.steps.len()
            ));
        });
        if let Some(arn) = sent? {
            new_arns.insert(resource, arn);
        }
    }
    Ok(())
}

fn to_text(plan: &Plan, report: Option<&Report>) -> String {
    let mut text = String::new();
    for (operation, Step { subject, diff, .. }) in &plan.steps {
        text += &format!("{subject}: {operation}\n{}\n", indented(diff));
    }
    for warning in &plan.warnings {
        text += &format!("warning: {warning}\n");
    }
    match report {
        Some(report) => text + &report.to_text(),
        None if plan.obstacles.is_empty() => {
            text + "Past requests were not replayed, because a replay needs the rights of an auditor.\n"
        }
        None => text,
    }
}

fn to_json(plan: &Plan, report: Option<&Report>, is_applied: bool) -> Value {
    let changes = plan.steps.iter().map(|(operation, Step { subject, diff, .. })| {
        json!({ "operation": operation, "subject": subject, "diff": diff })
    });
    json!({
        "changes": changes.collect::<Value>(),
        "obstacles": plan.obstacles,
        "warnings": plan.warnings,
        "replay": report.map(Report::to_json),
        "applied": is_applied,
    })
}
