//! `conclave migrate`: builds the data directory of one empty node from a disk of format 1.
//!
//! The command builds the new domain in memory, and shows the review. After the confirmation, the
//! command stores the old audit log and the new operator shares, and then works like
//! `conclave recover begin`. The last step is a rename, so the domain never exists without its
//! shares.

mod review;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{self, Path, PathBuf};

use clap::Args;
use conclave_kms::KeyId;
use conclave_migrate::{
    MigrateError, NewDomain, NewDomainOptions, OldDisk, PolicyReview, UnlockedDisk,
};
use conclave_seal::OperatorSplit;
use conclave_server::recovery::{
    self, EmptyNode, RecoveredDataDir, RecoveryInput, RecoveryOptions,
};
use serde_json::json;

use crate::app::App;
use crate::commands::operator::shares::{self, DOMAIN_ID_FILE, NewSharesArgs};
use crate::commands::recover;
use crate::error::CliError;
use crate::files::{self, AtomicFile};
use crate::output::lines;
use crate::time::now_ms;

#[derive(Debug, Args)]
pub(crate) struct MigrateArgs {
    /// The data directory of a stopped node of version 0.1. The command only reads it.
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// The configuration of the new node. The command creates the configured data_dir.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// A file with an old operator share; repeat for k shares. By default, the command prompts for
    /// shares. The shares stay on this machine.
    #[arg(long = "share-file", value_name = "FILE")]
    share_files: Vec<PathBuf>,
    #[command(flatten)]
    new_shares: NewSharesArgs,
    /// A new file for the whole old audit log, as an export that `audit verify` reads.
    #[arg(long, value_name = "FILE", required_unless_present = "without_old_audit")]
    old_audit_out: Option<PathBuf>,
    /// Neither check nor export the old audit log, because its files are damaged on every disk.
    #[arg(long, conflicts_with = "old_audit_out")]
    without_old_audit: bool,
    /// Replace the stored policy of a key; repeat for several keys.
    #[arg(long = "key-policy", value_name = "KEY-ID=FILE", value_parser = parse_key_policy)]
    key_policies: Vec<(KeyId, PathBuf)>,
    /// Let only operators through and destroy no key, until `conclave recover admit-clients`.
    #[arg(long)]
    hold_clients: bool,
    /// Check everything, show the review, and write nothing.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Confirm without a prompt that the old cluster has stopped for good, and accept the review.
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(app: &App, args: &MigrateArgs) -> Result<(), CliError> {
    let mut disk = OldDisk::read(&args.from).map_err(refused)?;
    let node = check_destinations(args, &disk)?;
    let scheme = &args.new_shares.shares;
    let split = OperatorSplit::new(scheme.threshold, scheme.total);
    let split = split.map_err(|error| CliError::Usage(error.to_string()))?;
    let policies = read_policies(&args.key_policies)?;
    if !args.without_old_audit {
        let _spinner = app.spinner("verifying the old audit log");
        disk.verify_audit().map_err(refused)?;
    }
    let old = disk.unlock(&shares::read_or_prompt(app, &args.share_files)?).map_err(refused)?;
    let (node, region) = (node.name, node.region);
    let options = NewDomainOptions { node, region, split, policies, now_ms: now_ms() };
    let spinner = app.spinner("converting the records");
    let new = NewDomain::build(&old, options).map_err(refused)?;
    drop(spinner);
    if let Some(PolicyReview { key, .. }) = new.review.lockouts().find(|it| it.is_replaced) {
        return Err(CliError::NotDone(format!(
            "--key-policy {key}: no key-administrator could change this policy again; allow one kms:PutKeyPolicy, and check the names"
        )));
    }

    let text = review::to_text(&old, &new.review, args.old_audit_out.as_deref());
    if args.dry_run {
        let json = review::to_json(&old, &new.review);
        return app.show(&json, |out| write!(out, "{text}"));
    }
    let share_paths = shares::share_paths(&args.new_shares)?;
    app.show_for_review(&(text + "\n"), !args.yes)?;
    if !args.yes {
        recover::confirm(&old.summary().domain.name)?;
    }
    let mut written = Vec::new();
    let created = store(app, args, (&old, &new), &share_paths, &mut written).await;
    let created = created.inspect_err(|_| remove_outputs(args, &written))?;

    let mut json = review::to_json(&old, &new.review);
    json["created"] = recover::created_json(&created);
    json["domain_id"] = json!(new.id.to_string());
    json["audit_key"] = json!(new.audit_key.to_string());
    json["share_files"] = json!(share_paths);
    app.show(&json, |out| write_next_steps(out, args, (&old, &new), &created))
}

fn refused(error: MigrateError) -> CliError {
    match error {
        MigrateError::Input(error) => error.into(),
        MigrateError::Io { .. } | MigrateError::NoDomain { .. } | MigrateError::NoSuchPolicy(_) => {
            CliError::Usage(error.to_string())
        }
        _ => CliError::NotDone(error.to_string()),
    }
}

fn parse_key_policy(text: &str) -> Result<(KeyId, PathBuf), &'static str> {
    let parsed = text.split_once('=').and_then(|(id, file)| Some((KeyId::parse(id)?, file.into())));
    parsed.ok_or("write the key's id, not an alias, then = and the file")
}

fn read_policies(given: &[(KeyId, PathBuf)]) -> Result<BTreeMap<KeyId, String>, CliError> {
    let mut policies = BTreeMap::new();
    for (key, path) in given {
        if policies.insert(*key, files::printed::read_policy(Some(path))?).is_some() {
            return Err(CliError::Usage(format!("--key-policy names {key} twice")));
        }
    }
    Ok(policies)
}

/// Finds the mistakes in the new node and the output paths, before people enter their shares.
fn check_destinations(args: &MigrateArgs, disk: &OldDisk) -> Result<EmptyNode, CliError> {
    let node = EmptyNode::load(&args.config)?;
    let (source, data_dir) = (resolve(&args.from)?, resolve(&node.data_dir)?);
    let refuse = |what: &str, path: &Path, place: &str| {
        let path = path.display();
        Err(CliError::Usage(format!("{what} {path} is within {place}; choose another path")))
    };
    if data_dir.starts_with(&source) {
        return refuse("the new data_dir", &node.data_dir, "--from, which is never changed");
    }
    let audit = args.old_audit_out.as_deref().map(|path| ("--old-audit-out", path));
    for (flag, path) in audit.into_iter().chain([("--shares-out", args.new_shares.dir())]) {
        match resolve(path)? {
            found if found.starts_with(&source) => {
                return refuse(flag, path, "--from, which is never changed");
            }
            found if found.starts_with(&data_dir) => return refuse(flag, path, "the new data_dir"),
            _ => {}
        }
    }
    if let Some(path) = &args.old_audit_out {
        files::require_absent(path)?;
        if !resolve(path)?.parent().is_some_and(Path::is_dir) {
            let path = path.display();
            return Err(CliError::Usage(format!(
                "--old-audit-out: the directory of {path} does not exist"
            )));
        }
    }
    require_no_files(args.new_shares.dir())?;
    let domain = &disk.summary().domain;
    node.check(&domain.cluster, &domain.name)?;
    Ok(node)
}

/// The operators destroy the old shares afterwards, so the new shares must not lie among them.
fn require_no_files(dir: &Path) -> Result<(), CliError> {
    match dir.read_dir().map(|mut entries| entries.next()) {
        Ok(None) => Ok(()),
        Ok(Some(_)) => Err(CliError::Usage(format!(
            "--shares-out {} has files already; give the new shares a directory of their own",
            dir.display()
        ))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(source) => Err(CliError::File { verb: "write to", path: dir.to_owned(), source }),
    }
}

/// An absolute path without links. The end of the path need not exist.
fn resolve(path: &Path) -> Result<PathBuf, CliError> {
    let failed = |source| CliError::File { verb: "resolve", path: path.to_owned(), source };
    let mut resolved = PathBuf::new();
    for part in path::absolute(path).map_err(failed)?.components() {
        match part {
            path::Component::ParentDir => _ = resolved.pop(),
            _ => resolved.push(part),
        }
        resolved = resolved.canonicalize().unwrap_or(resolved);
    }
    Ok(resolved)
}

/// Adds each complete file to `written`.
#[expect(clippy::disallowed_methods, reason = "writes the new operator shares")]
async fn store(
    app: &App,
    args: &MigrateArgs,
    (old, new): (&UnlockedDisk, &NewDomain),
    share_paths: &[PathBuf],
    written: &mut Vec<PathBuf>,
) -> Result<RecoveredDataDir, CliError> {
    if let Some(path) = &args.old_audit_out {
        let _spinner = app.spinner("exporting the old audit log");
        let mut file = AtomicFile::create(path, crate::files::SECRET)?;
        old.export_audit(file.writer(), path).map_err(refused)?;
        file.commit()?;
        written.push(path.clone());
    }
    let failed = |path: PathBuf| move |source| CliError::File { verb: "write", path, source };
    let scratch = tempfile::tempdir().map_err(failed(std::env::temp_dir()))?;
    let snapshot = new.write_snapshot(scratch.path()).map_err(refused)?;
    let source = RecoveryInput::Snapshot { file: snapshot.file, audit: snapshot.audit };
    let summary = app.wait("reading", recovery::inspect(&source)).await?;

    let texts = || new.operator_shares.iter().map(|share| share.expose().to_owned());
    shares::write_shares(share_paths, texts().collect(), &args.new_shares.recipients)?;
    written.extend_from_slice(share_paths);
    shares::write_domain_id(&args.new_shares, &new.id.to_string())?;
    written.push(args.new_shares.dir().join(DOMAIN_ID_FILE));
    // The names of new directories must survive a power loss too.
    for dir in resolve(args.new_shares.dir())?.ancestors().skip(1) {
        if let Ok(opened) = File::open(dir) {
            let _ = opened.sync_all();
        }
    }
    // The stored files must open the domain. Only the recipients can read encrypted shares.
    let stored = match args.new_shares.recipients.is_empty() {
        true => shares::read_shares(share_paths)?,
        false => texts().map(Into::into).collect(),
    };
    let options = RecoveryOptions {
        hold_clients: args.hold_clients,
        is_migration: true,
        ..Default::default()
    };
    let created = recovery::begin(&source, &summary, &args.config, &stored, &options);
    Ok(app.wait("creating the data directory", created).await?)
}

/// Removes the files of a failed attempt, unless the domain may exist and so needs its shares.
fn remove_outputs(args: &MigrateArgs, written: &[PathBuf]) {
    if EmptyNode::load(&args.config).is_ok_and(|node| !node.may_have_domain()) {
        for path in written {
            // The first error is the cause.
            let _ = fs::remove_file(path);
        }
    }
}

fn write_next_steps(
    out: &mut dyn Write,
    args: &MigrateArgs,
    (old, new): (&UnlockedDisk, &NewDomain),
    created: &RecoveredDataDir,
) -> std::io::Result<()> {
    let (scheme, dir) = (&args.new_shares.shares, args.new_shares.dir().display());
    let facts = lines([
        ("data directory", created.data_dir.display().to_string()),
        ("new domain id", new.id.to_string()),
        ("new audit key", new.audit_key.to_string()),
        ("new operator shares", format!("{} of {}, in {dir}", scheme.threshold, scheme.total)),
    ]);
    write!(out, "{facts}")?;
    writeln!(
        out,
        "\nNext: start {} with {}. Set CONCLAVE_DOMAIN_ID and CONCLAVE_AUDIT_KEY to the new values.\n\
         Then open the node with `conclave recover finish`, its start code, and {} NEW operator shares.\n\
         Add more nodes with `conclave node add`.",
        created.node,
        args.config.display(),
        scheme.threshold,
    )?;
    if created.holds_clients {
        writeln!(out, "Only operators get through until `conclave recover admit-clients`.")?;
    }
    if let Some(path) = &args.old_audit_out {
        let (path, key) = (path.display(), old.audit_key());
        writeln!(out, "For the auditors: conclave audit verify --in {path} --audit-key {key}")?;
    }
    Ok(())
}
