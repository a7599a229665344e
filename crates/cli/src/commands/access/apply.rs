//! `conclave apply`: makes the cluster match a directory of files.

use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, mem, path::PathBuf};

use clap::Args;
use conclave_analysis::access::{Call, Kinds, Manifest, Model, Plan, Replay, ReplayReport, Step};
use conclave_client::Client;
use conclave_input::time::DAY_MS;
use conclave_inspect::access::{list_violations, load, load_links, load_rules};
use conclave_inspect::calls::{ACCESS_DENIED, except, retry_throttled};
use conclave_kms::residency::{Loosening, RuleChange, Rules};
use conclave_proto::Exception;
use conclave_proto::v1::{DescribeCustomKeyStoresRequest, ListIssuersRequest, ResidencyViolation};
use serde::Serialize;
use serde_json::{Value, json};

use super::{manifest::read_manifest, replay::replay, step::send};
use crate::commands::identity::trust::find_warnings;
use crate::{
    app::App, commands::operator::approvals::ApprovalArgs, error::CliError, files,
    output::indented, time::now_ms,
};

/// The text lists this many violations of residency rules, and JSON lists all.
const VIOLATIONS_SHOWN_MAX: usize = 20;
/// Likewise for obstacles, of which a missing right causes one in each step.
const OBSTACLES_SHOWN_MAX: usize = 100;
const REPLAY_DAYS: u64 = 90;

#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// The directory with the TOML files; see docs/guides/policies-as-files.md.
    #[arg(short = 'f', long = "files", value_name = "DIR")]
    dir: PathBuf,
    /// Print and check the plan, but change nothing.
    #[arg(long, conflicts_with = "yes")]
    plan: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Delete the roles, the principals, the residency rules and the aliases of listed keys that
    /// the files lack.
    ///
    /// Deletes roles only if a file has roles, and likewise principals and residency rules. The
    /// names of deleted roles and principals stay taken.
    #[arg(long)]
    prune: bool,
    /// Apply a plan that would deny requests that succeeded in the last 90 days.
    #[arg(long)]
    allow_breaking: bool,
    /// With --plan: write a change of residency rules that needs approvals to this file, for
    /// `conclave operator approve --residency-change`.
    #[arg(long, value_name = "FILE", requires = "plan", conflicts_with = "yes")]
    save_change: Option<PathBuf>,
    #[command(flatten)]
    operators: ApprovalArgs,
}

/// The facts about residency rules that a plan's steps do not show.
#[derive(Default)]
struct RulesReview {
    /// The rules after the plan. `None` if the rules were not read.
    rules: Option<Rules>,
    to_approve: Option<(RuleChange, Loosening)>,
    violations: Vec<ResidencyViolation>,
    /// Shown even if the plan has no step.
    warnings: Vec<String>,
}

/// Borrows the lists that grow with the plan, because a tree of values would take more memory than
/// the plan itself.
#[derive(Serialize)]
struct PlanJson<'a> {
    changes: Vec<ChangeJson<'a>>,
    obstacles: &'a [String],
    warnings: &'a [String],
    #[serde(flatten)]
    rest: Value,
}

#[derive(Serialize)]
struct ChangeJson<'a> {
    operation: &'a str,
    subject: &'a str,
    diff: &'a str,
}

pub(crate) async fn run(app: &App, args: &ApplyArgs) -> Result<(), CliError> {
    let manifest = read_manifest(&args.dir)?;
    let client = app.client_without_request_id()?;
    let current = app.wait("reading the cluster", load(&client, manifest.kinds, &manifest)).await?;
    let mut plan = Plan::new(&current, &manifest, args.prune)?;
    app.wait("reading the key stores", check_key_stores(&client, &manifest)).await?;
    let planning = plan_rules(&client, &current, &manifest, args.prune, &mut plan);
    let RulesReview { rules, to_approve, violations, warnings } =
        app.wait("reading the residency rules", planning).await?;
    drop(manifest);
    if plan.has_replications()
        && let Some(links) = app.wait("reading the links", load_links(&client, &current)).await?
    {
        plan.check_replications(&links, rules.as_ref());
    }
    app.wait("reading the issuers", review_trusts(&client, &mut plan)).await?;
    prepare_approvals(&mut plan, to_approve, args)?;
    if plan.steps.is_empty() {
        let text =
            warnings_text(&plan.drift) + &warnings_text(&warnings) + &violations_text(&violations);
        let json = to_json(&plan, &violations, None, false);
        let heading = current.account.heading();
        return app.show(&json, |out| writeln!(out, "{heading}{text}no changes"));
    }
    // Only the replay still needs the planned keys.
    let keys = mem::take(&mut plan.model.keys);
    let planned = Model { keys, ..plan.model.clone() };
    let report = app.wait("replaying", try_replay(app, &client, current, planned, &plan)).await?;
    let refusal = refusal(&plan, report.as_ref(), args);
    let will_apply = !args.plan && refusal.is_none();
    let text = fmt::from_fn(|out| write_text(out, &plan, &violations, report.as_ref()));
    app.show_for_review(&text, will_apply && !args.yes)?;
    if will_apply {
        if !args.yes {
            app.confirm("Apply this plan?")?;
        }
        app.wait("applying", send_all(app, &client, &plan)).await?;
    }
    app.show(&to_json(&plan, &violations, report.as_ref(), will_apply), |out| {
        let verb = if will_apply { "applied" } else { "planned" };
        writeln!(out, "changes {verb}: {}", plan.steps.len())
    })?;
    refusal
        .map_or(Ok(()), |reason| Err(CliError::NotDone(format!("nothing was changed: {reason}"))))
}

/// Refuses a store that does not exist. For a caller who may not list the stores, CreateKey does that.
async fn check_key_stores(client: &Client, manifest: &Manifest) -> Result<(), CliError> {
    let names: BTreeSet<_> = manifest.keys.values().filter_map(|key| key.hsm.clone()).collect();
    for custom_key_store_name in names {
        let request =
            DescribeCustomKeyStoresRequest { custom_key_store_name, ..Default::default() };
        if let Err(error) = client.describe_custom_key_stores(request).await
            && error.name() == Exception::CustomKeyStoreNotFound.name()
        {
            return Err(error.into());
        }
    }
    Ok(())
}

async fn plan_rules(
    client: &Client,
    current: &Model,
    manifest: &Manifest,
    prune: bool,
    plan: &mut Plan,
) -> Result<RulesReview, CliError> {
    let Some(stored) = load_rules(client, current, manifest).await? else {
        return Ok(RulesReview::default());
    };
    let earlier_warnings = plan.warnings.len();
    let planned = plan.put_rules(current, &stored, manifest, prune)?;
    let mut violations = Vec::new();
    // A key administrator may apply a directory whose rules are stored already.
    let may_list = current.denial_of_caller("conclave:ListResidencyViolations", "*").is_none();
    if manifest.residency.is_some() && may_list {
        for rules in plan.rules_to_check(current, &planned.rules) {
            violations.extend(list_violations(client, &rules).await?);
        }
        violations = plan.lasting_violations(current, &planned.rules, violations);
    } else if !planned.rules.iter().eq(stored.rules.iter()) {
        plan.warnings.push(
            "existing keys were not checked against the rules, because you lack conclave:ListResidencyViolations; run `conclave doctor` afterwards"
                .to_owned(),
        );
    }
    let warnings = plan.warnings[earlier_warnings..].to_vec();
    Ok(RulesReview {
        rules: Some(planned.rules),
        to_approve: planned.to_approve,
        violations,
        warnings,
    })
}

async fn review_trusts(client: &Client, plan: &mut Plan) -> Result<(), CliError> {
    if plan.widenings.is_empty() {
        return Ok(());
    }
    let added = plan.widenings.iter().filter(|step| step.adds_trust);
    plan.warnings.extend(added.flat_map(|step| &step.trusts).flat_map(find_warnings));
    let listed = except(ACCESS_DENIED, client.list_issuers(ListIssuersRequest {}).await)?;
    plan.check_trust_terms(listed.as_ref().map(|reply| &reply.value.issuers[..]));
    Ok(())
}

/// Saves the change for the operators, or adds their approvals to the plan's first step.
fn prepare_approvals(
    plan: &mut Plan,
    to_approve: Option<(RuleChange, Loosening)>,
    args: &ApplyArgs,
) -> Result<(), CliError> {
    let Some((change, loosening)) = to_approve else {
        let problem = "--save-change: the plan needs no approvals of operators; apply it without";
        return args.save_change.as_ref().map_or(Ok(()), |_| Err(CliError::Usage(problem.into())));
    };
    if let Some(path) = &args.save_change {
        files::write_output(Some(path), (change.to_text() + "\n").as_bytes(), files::SECRET)?;
    }
    let approvals = args.operators.collect_for(&[change.to_action()])?;
    let needs = format!("{loosening}, which needs the approvals of k operators");
    if approvals.is_empty() && !args.plan {
        plan.obstacles.push(format!(
            "{needs}. Give --share-file or --approval; see docs/guides/pin-keys.md."
        ));
    } else {
        plan.warnings.push(needs);
    }
    if let Some((_, Step { call: Call::PutResidencyRules(request), .. })) = plan.steps.first_mut() {
        request.approvals = approvals;
    }
    Ok(())
}

/// Replays the recent requests, if the caller may read the audit log and the whole configuration.
async fn try_replay(
    app: &App,
    client: &Client,
    current: Model,
    planned: Model,
    plan: &Plan,
) -> Result<Option<ReplayReport>, CliError> {
    let may_read = current.denial_of_caller("conclave:ListAudit", "*").is_none();
    if !may_read || current.known != Kinds::ALL || !plan.obstacles.is_empty() {
        return Ok(None);
    }
    let since_ms = now_ms().saturating_sub(REPLAY_DAYS * DAY_MS);
    let source = app.audit_source(client).await?;
    except(ACCESS_DENIED, replay(&source, Replay::new(current, planned), since_ms).await)
}

fn refusal(plan: &Plan, report: Option<&ReplayReport>, args: &ApplyArgs) -> Option<String> {
    if !plan.obstacles.is_empty() {
        let (shown, others) =
            plan.obstacles.split_at(plan.obstacles.len().min(OBSTACLES_SHOWN_MAX));
        let mut text = shown.join("\n");
        if !others.is_empty() {
            text += &format!("\n{} more obstacles; --output json lists all", others.len());
        }
        return Some(format!("you cannot apply this plan.\n{}", indented(&text).trim_end()));
    }
    let breakage = report?.breakage().filter(|_| !args.allow_breaking)?;
    Some(format!("{breakage}; correct the files, or give --allow-breaking"))
}

async fn send_all(app: &App, client: &Client, plan: &Plan) -> Result<(), CliError> {
    if let Some(request) = plan.to_trust_plan() {
        let call = retry_throttled(client, || client.request_trust_plan(request.clone()));
        call.await.inspect_err(|_| app.print_warning("Nothing was changed."))?;
    }
    let mut new_arns = BTreeMap::new();
    for (done, (operation, Step { call, subject, resource, .. })) in plan.steps.iter().enumerate() {
        let arn = new_arns.get(resource).unwrap_or(resource);
        let call = call.clone().with_real_keys(&new_arns);
        let sent = retry_throttled(client, || send(call.clone(), client, arn)).await.inspect_err(|_| {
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

fn warnings_text(warnings: &[String]) -> String {
    warnings.iter().map(|warning| format!("warning: {warning}\n")).collect()
}

fn violations_text(violations: &[ResidencyViolation]) -> String {
    let mut text = String::new();
    for ResidencyViolation { key_id, rules, copies } in violations.iter().take(VIOLATIONS_SHOWN_MAX)
    {
        let rules = rules.join(", ");
        text += &format!("warning: key {key_id} violates the residency rule {rules}");
        text += &match copies.join(", ") {
            copies if copies.is_empty() => ", and keeps working\n".to_owned(),
            copies => format!(
                " with its copy in {copies}, which is outside the rule or lacks the rule. The copy keeps working, and gets no new version\n"
            ),
        };
    }
    if violations.len() > VIOLATIONS_SHOWN_MAX {
        let more = violations.len() - VIOLATIONS_SHOWN_MAX;
        text += &format!("warning: {more} more keys violate a rule; --output json lists all\n");
    }
    text
}

fn write_text(
    out: &mut fmt::Formatter<'_>,
    plan: &Plan,
    violations: &[ResidencyViolation],
    report: Option<&ReplayReport>,
) -> fmt::Result {
    out.write_str(&plan.model.account.heading())?;
    for (operation, Step { subject, diff, .. }) in &plan.steps {
        writeln!(out, "{subject}: {operation}\n{}", indented(diff))?;
    }
    for warning in &plan.warnings {
        writeln!(out, "warning: {warning}")?;
    }
    out.write_str(&violations_text(violations))?;
    match report {
        Some(report) => out.write_str(&report.to_text()),
        None if plan.obstacles.is_empty() => out.write_str(
            "Past requests were not replayed, because a replay needs the rights of an auditor.\n",
        ),
        None => Ok(()),
    }
}

fn to_json<'a>(
    plan: &'a Plan,
    violations: &[ResidencyViolation],
    report: Option<&ReplayReport>,
    is_applied: bool,
) -> PlanJson<'a> {
    let mut changes = Vec::with_capacity(plan.steps.len());
    for (operation, Step { subject, diff, .. }) in &plan.steps {
        changes.push(ChangeJson { operation, subject, diff });
    }
    let violations = violations
        .iter()
        .map(|it| json!({ "key_id": it.key_id, "rules": it.rules, "copies": it.copies }));
    let mut rest = json!({
        "violations": violations.collect::<Value>(),
        "replay": report.map(ReplayReport::to_json),
        "applied": is_applied,
    });
    plan.model.account.add_to(&mut rest);
    PlanJson { changes, obstacles: &plan.obstacles, warnings: &plan.warnings, rest }
}
