//! `conclave policy check`: finds the errors and the traps in files, or in the stored policies.

use std::path::{Path, PathBuf};

use clap::Args;
use conclave_analysis::access::{CheckedPolicy, Manifest, check_policy, kind_label, try_plan};
use conclave_analysis::account::CallerAccount;
use conclave_input::InputError;
use conclave_inspect::access::{ReviewedPolicy, review};
use conclave_kms::any_environment;
use conclave_policy::{ConditionKey, Environment, PolicyKind, is_role_name};
use serde::Serialize;
use serde_json::json;

use crate::{
    app::App,
    commands::access::manifest::{policy_name, read_manifest},
    commands::identity::account::parse_account_id,
    error::CliError,
    files::{directory::find_files, printed::read_policy},
    output::{escaped, indented},
    time::now_ms,
};

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// A policy in JSON, or a directory with policies and the TOML files of `conclave apply`.
    #[arg(value_name = "FILE|DIR", required_unless_present = "stored")]
    paths: Vec<PathBuf>,
    /// The id of your account, to find principals and ARNs of other accounts. Repeat it for each
    /// account with which the policies share keys.
    #[arg(long, value_name = "ID", value_parser = parse_account_id)]
    account: Vec<String>,
    /// Check the policies in the cluster instead. Exits with 1 if you may not read all policies.
    #[arg(long, conflicts_with_all = ["paths", "account"])]
    stored: bool,
}

/// The findings for one policy, or for the TOML files of a directory.
#[derive(Serialize)]
struct CheckedFile {
    path: String,
    kind: &'static str,
    error: Option<String>,
    warnings: Vec<String>,
}

pub(crate) async fn run(app: &App, args: &CheckArgs) -> Result<(), CliError> {
    if args.stored {
        return check_stored(app).await;
    }
    let others = args.account.get(1..).unwrap_or_default();
    let environment = Environment {
        account: args.account.first().cloned(),
        is_single_account: others.is_empty(),
        ..any_environment(now_ms())
    };
    let mut files = Vec::new();
    for path in &args.paths {
        match path.is_dir() {
            true => files.extend(check_folder(path, environment.clone(), others)?),
            false => files.push(check_file(path, &environment, others)?),
        }
    }
    app.show(&json!({ "files": files }), |out| write!(out, "{}", to_text(&files)))?;
    match files.iter().filter(|file| file.error.is_some()).count() {
        0 => Ok(()),
        invalid => Err(CliError::NotDone(format!("{invalid} of {} checks failed", files.len()))),
    }
}

async fn check_stored(app: &App) -> Result<(), CliError> {
    let client = app.client_without_request_id()?;
    let review = app.wait("reading the policies", review(&client, false)).await?;
    let checked = |ReviewedPolicy { place, kind, warnings }| CheckedFile {
        path: escaped(&place),
        kind: kind_label(kind),
        error: None,
        warnings: warnings.iter().map(ToString::to_string).collect(),
    };
    let files: Vec<_> = review.policies.into_iter().map(checked).collect();
    let mut json = json!({ "files": files, "not_checked": review.gaps });
    review.account.add_to(&mut json);
    app.show(&json, |out| {
        write!(out, "{}", review.account.heading())?;
        writeln!(out, "{}stored policies with warnings: {}", to_text(&files), files.len())?;
        review.account.others().map_or(Ok(()), |it| writeln!(out, "not read: the policies of {it}"))
    })?;
    match review.gaps.is_empty() {
        true => Ok(()),
        false => Err(CliError::NotDone(format!("not checked: {}", review.gaps.join("; ")))),
    }
}

fn to_text(files: &[CheckedFile]) -> String {
    let mut text = String::new();
    for CheckedFile { path, kind, error, warnings } in files {
        text += &format!("{path}: {} {kind}\n", if error.is_some() { "invalid" } else { "valid" });
        let errors = error.iter().map(|error| format!("error: {error}"));
        for finding in errors.chain(warnings.iter().map(|text| format!("warning: {text}"))) {
            text += &indented(&finding);
        }
    }
    text
}

fn check_folder(
    dir: &Path,
    mut environment: Environment,
    other_accounts: &[String],
) -> Result<Vec<CheckedFile>, CliError> {
    let policies = find_files(dir, "json")?;
    let is_manifest = policies.is_empty() || !find_files(dir, "toml")?.is_empty();
    let manifest = is_manifest.then(|| read_manifest(dir));
    if let Some(Ok(Manifest { settings: Some(settings), .. })) = &manifest {
        let schedules = settings.info().schedules.keys().cloned().collect();
        environment.values.insert(ConditionKey::Schedules, schedules);
    }
    let mut files = Vec::new();
    for file in &policies {
        files.push(check_file(file, &environment, other_accounts)?);
    }
    if let Some(manifest) = manifest {
        let place = match other_accounts.len() as u32 {
            0 => CallerAccount::Only,
            further => CallerAccount::First { further, names: Vec::new() },
        };
        let error = manifest
            .and_then(|manifest| Ok(try_plan(manifest, environment.account, place, now_ms())?))
            .err();
        let (path, error) = (dir.display().to_string(), error.map(|error| error.to_string()));
        files.push(CheckedFile { path, kind: "folder", error, warnings: Vec::new() });
    }
    Ok(files)
}

fn check_file(
    path: &Path,
    environment: &Environment,
    other_accounts: &[String],
) -> Result<CheckedFile, CliError> {
    let text = match read_policy(Some(path)) {
        Err(error @ InputError::TooLarge { .. }) => {
            let (path, error) = (path.display().to_string(), Some(error.to_string()));
            return Ok(CheckedFile { path, kind: "policy", error, warnings: Vec::new() });
        }
        read => read?,
    };
    let mut checked = check_policy(&text, None, environment, Some(other_accounts));
    if checked.error.is_none()
        && checked.kind == kind_label(PolicyKind::Identity)
        && !is_role_name(&policy_name(path))
    {
        checked.warnings.push(
            "A role's policy is named after its file, and a node refuses this name. Use \
                     1 to 64 letters, digits and +=.@_-"
                .to_owned(),
        );
    }
    let CheckedPolicy { kind, error, warnings } = checked;
    Ok(CheckedFile { path: path.display().to_string(), kind, error, warnings })
}
