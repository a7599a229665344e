//! `conclave recover inspect` and `begin`, and the parts that a restore and a promotion share with them.

use std::{
    io::{self, IsTerminal, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use conclave_pki::RegionName;
use conclave_server::recovery::{
    self, RecoveredDataDir, RecoveryInput, RecoveryOptions, SourceSummary,
};
use serde_json::{Value, json};

use super::{
    archived_changes::ArchivedChanges, journal_flags::JournalFlags, key_stores, saved_keys,
    serving::ServingMembers,
};
use crate::{
    app::App,
    commands::operator::shares::read_or_prompt,
    error::CliError,
    output::{lines, or_dash, printable},
    time::utc,
};

/// The options of every recovery, restore and promotion.
#[derive(Debug, Args)]
pub(crate) struct RecoveryFlags {
    /// Let only operators through and destroy no key, until `conclave recover admit-clients`.
    #[arg(long)]
    hold_clients: bool,
    /// Raise the feature level, if the domain is too old for --hold-clients. Cannot be undone.
    #[arg(long, requires = "hold_clients")]
    finalize_upgrade: bool,
    /// Add the region of this node's certificate to the allowed regions. The change is audited.
    #[arg(long, value_name = "REGION")]
    add_region: Option<RegionName>,
    /// Go on although the node had not fetched the whole audit history, or an audit file is
    /// unusable. Without this flag, the command stops and names the cause. The loss is audited.
    #[arg(long)]
    accept_audit_loss: bool,
}

impl RecoveryFlags {
    pub(crate) fn options(&self) -> RecoveryOptions {
        let Self { hold_clients, finalize_upgrade, ref add_region, accept_audit_loss } = *self;
        let add_region = add_region.clone();
        RecoveryOptions {
            hold_clients,
            finalize_upgrade,
            add_region,
            accept_audit_loss,
            ..Default::default()
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    /// The data directory of a stopped node.
    #[arg(long, value_name = "DIR", required_unless_present = "snapshot")]
    data_dir: Option<PathBuf>,
    /// A snapshot file of the domain, if no disk is left.
    #[arg(long, value_name = "FILE", conflicts_with = "data_dir")]
    snapshot: Option<PathBuf>,
    /// The directory with the snapshot's audit log; by default `audit` next to the snapshot's
    /// directory.
    #[arg(long, value_name = "DIR", requires = "snapshot")]
    audit_dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct BeginArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// The configuration of the new node. The command creates the configured data_dir.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// A file with an operator share; repeat for k shares. By default, the command prompts for
    /// shares. The shares stay on this machine, and prove that the disk was not modified while the
    /// node was stopped.
    #[arg(long = "share-file", value_name = "FILE")]
    share_files: Vec<PathBuf>,
    /// Confirm without a prompt that the other disks are permanently gone, and accept the losses.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    journal: JournalFlags,
    #[command(flatten)]
    flags: RecoveryFlags,
}

pub(super) async fn show_source(app: &App, args: &SourceArgs) -> Result<(), CliError> {
    let summary = inspect(app, &args.source()?).await?;
    app.show(&to_json(&summary), |out| {
        write!(out, "{}{}", to_text(&summary), saved_keys::describe_for_disk(&summary, None))
    })
}

impl SourceArgs {
    fn source(&self) -> Result<RecoveryInput, CliError> {
        match (&self.data_dir, &self.snapshot) {
            (Some(dir), _) => Ok(RecoveryInput::DataDir(dir.clone())),
            (None, Some(file)) => {
                let audit = self.audit_dir.clone();
                let audit = audit.unwrap_or_else(|| recovery::default_audit_dir(file));
                Ok(RecoveryInput::Snapshot { file: file.clone(), audit })
            }
            (None, None) => Err(CliError::Usage("give --data-dir or --snapshot".to_owned())),
        }
    }
}

async fn inspect(app: &App, source: &RecoveryInput) -> Result<SourceSummary, CliError> {
    Ok(app.wait("reading", recovery::inspect(source)).await?)
}

/// Creates the data directory. The losses are printed first, even with `--yes`.
pub(super) async fn begin(app: &App, args: &BeginArgs) -> Result<(), CliError> {
    let source = args.source.source()?;
    let summary = inspect(app, &source).await?;
    let old_data_dir = args.source.data_dir.clone();
    let mut options = RecoveryOptions { old_data_dir, ..args.flags.options() };
    recovery::check_begin(&args.config, &summary, &options)?;
    let shares = read_or_prompt(app, &args.share_files)?;
    summary.check_shares(&shares)?;
    if let Some(journal) = args.journal.open(&args.config, &summary, &options).await? {
        let repositories = journal.repositories();
        let saved = recovery::read_saved_keys(&source, &repositories, &shares, &journal.options);
        options.saved_keys = Some(Arc::new(app.wait("reading the key journal", saved).await?));
        recovery::check_begin(&args.config, &summary, &options)?;
    }
    let journal = options.saved_keys.as_ref().map(|saved| saved.summary());
    let archived = ArchivedChanges::read(app, &summary).await;
    let mut report = to_text(&summary) + &saved_keys::describe_for_disk(&summary, journal);
    report.extend(archived.as_ref().map(|it| it.to_text(journal)));
    let stores = match &options.saved_keys {
        Some(saved) => saved.key_stores.clone(),
        None if summary.has_key_stores => {
            app.wait("reading", recovery::read_needed_stores(&source, &shares)).await?
        }
        None => Ok(Vec::new()),
    };
    report += &key_stores::to_text(&stores);
    app.print_note(&report);
    let serving = ServingMembers::find(app, &args.config, &summary, &shares, &options).await?;
    serving.to_text().inspect(|warning| app.print_warning(warning));
    if serving.needs_prompt(args.yes) {
        confirm(&summary.domain)?;
    }
    let created = recovery::begin(&source, &summary, &args.config, &shares, &options);
    let created = app.wait("creating the data directory", created).await?;
    let mut json = created_json(&created);
    json["recovered_from"] = to_json(&summary);
    json["archive"] = json!(archived.map(|it| it.to_json(journal)));
    json["key_stores"] = key_stores::to_json(&stores);
    json["serving_members"] = serving.to_json();
    json["journal"] = json!(journal.map(saved_keys::to_json));
    app.show(&json, |out| write_next_steps(out, &created, &args.config))
}

pub(crate) fn created_json(created: &RecoveredDataDir) -> Value {
    json!({
        "node": created.node,
        "data_dir": created.data_dir,
        "raft_id": created.raft_id,
        "hold_clients": created.holds_clients,
        "added_region": created.added_region,
        "lost_audit": created.lost_audit.as_ref().map(|it| json!({ "first": it.start, "end": it.end })),
    })
}

pub(crate) fn write_next_steps(
    out: &mut dyn Write,
    created: &RecoveredDataDir,
    config: &Path,
) -> io::Result<()> {
    let RecoveredDataDir { operator_threshold, operator_generation, .. } = created;
    writeln!(
        out,
        "{} holds the domain now; {} leads it alone.\n\n\
         Next: start that node as usual, with {}. Then open the node with\n\
         `conclave recover finish`, its start code, and {operator_threshold} operator shares \
         of generation {operator_generation}.\n\
         If these shares were replaced since, first put their domain id back into `domain_id`\n\
         and CONCLAVE_DOMAIN_ID.\n\
         Add more nodes with `conclave node add`.",
        created.data_dir.display(),
        created.node,
        config.display(),
    )?;
    if let Some(region) = &created.added_region {
        writeln!(out, "`conclave recover finish` adds {region} to the allowed regions.")?;
    }
    if let Some(lost) = &created.lost_audit {
        writeln!(out, "The domain gives up the audit entries {} to {}.", lost.start, lost.end - 1)?;
    }
    if created.holds_clients {
        writeln!(out, "Only operators get through until `conclave recover admit-clients`.")?;
    }
    Ok(())
}

pub(crate) fn confirm(domain: &str) -> Result<(), CliError> {
    if !io::stdin().is_terminal() {
        let message = "cannot confirm without a terminal; review the output above, and give --yes";
        return Err(CliError::Usage(message.to_owned()));
    }
    let read =
        |source| CliError::File { verb: "read", path: PathBuf::from("the terminal"), source };
    write!(crate::output::stderr(), "Type the domain's name ({}) to continue: ", printable(domain))
        .map_err(read)?;
    match *conclave_input::read_typed_line()? == domain {
        true => Ok(()),
        false => Err(CliError::NotDone("not confirmed; nothing was created".to_owned())),
    }
}

/// The line for a source whose node had not fetched the older audit history.
pub(crate) fn describe_lost_audit(summary: &SourceSummary) -> Option<String> {
    let lost = summary.lost_audit.as_ref()?;
    Some(format!(
        "The audit entries {} to {} are lost, because this node had not fetched them all: {}. \
         Only exports, backups and other disks may still have them.\n",
        lost.start,
        lost.end - 1,
        summary.lost_audit_reason
    ))
}

fn to_text(summary: &SourceSummary) -> String {
    let SourceSummary { last_index, last_term, committed_index, .. } = summary;
    let operators = format!(
        "{} of {}, generation {}",
        summary.operator_threshold, summary.operator_shares, summary.operator_generation
    );
    let snapshot = summary.snapshot_index.map(|index| index.to_string()).unwrap_or_default();
    let facts = lines([
        ("domain", format!("{} (first id {})", summary.domain, hex::encode(summary.domain_id))),
        ("members on record", summary.members.join(", ")),
        ("last log entry", format!("index {last_index}, term {last_term}")),
        ("known as committed", committed_index.to_string()),
        ("snapshot at", or_dash(&snapshot)),
        ("last write", utc(summary.time_ms)),
        ("audit entries", summary.audit_size.to_string()),
        ("audit head", hex::encode(summary.audit_head)),
        ("records", summary.records.to_string()),
        ("root key", summary.share_epoch.to_string()),
        ("operator shares needed", operators),
    ]);
    let uncertain = match summary.uncertain_entries() {
        0 => String::new(),
        count => format!(
            "- The last {count} log entries are kept, although this disk does not show whether they \
             were committed. Clients may have seen an unknown outcome for them.\n"
        ),
    };
    let lost_audit = describe_lost_audit(summary).map(|text| format!("- {text}"));
    let lost_audit = lost_audit.unwrap_or_default();
    let unless_saved = if summary.terms.has_journal() {
        ". The exception is what the key journal brings back"
    } else {
        ""
    };
    format!(
        "{facts}\nWhat is lost, and what is uncertain:\n\
         - All changes committed after log entry {last_index} ({}) are lost, including created, \
         changed or disabled keys, and created or removed principals. Ciphertexts under keys \
         created since then can never be decrypted{unless_saved}.\n\
         - Audit entries from number {} on are lost. With a later checkpoint, `conclave \
         audit verify` will report the missing entries.\n\
         {lost_audit}{uncertain}\
         - Of several disks, take the one with the highest term, then the highest entry.\n\
         - The other nodes must never run again on their old disks: a majority of them would create a second \
         history. Lock those disks away, and destroy them after the recovery.\n",
        utc(summary.time_ms),
        summary.audit_size,
    )
}

pub(crate) fn to_json(summary: &SourceSummary) -> Value {
    json!({
        "domain": summary.domain,
        "audit_origin": summary.origin,
        "domain_id": hex::encode(summary.domain_id),
        "members": summary.members,
        "raft_id": Some(summary.raft_id).filter(|id| *id != 0),
        "last_index": summary.last_index,
        "last_term": summary.last_term,
        "committed_index": summary.committed_index,
        "uncertain_entries": summary.uncertain_entries(),
        "snapshot_index": summary.snapshot_index,
        "time_ms": summary.time_ms,
        "time": utc(summary.time_ms),
        "audit_size": summary.audit_size,
        "audit_head": hex::encode(summary.audit_head),
        "lost_audit": summary.lost_audit.as_ref().map(|it| json!({ "first": it.start, "end": it.end })),
        "records": summary.records,
        "share_epoch": summary.share_epoch,
        "operator_generation": summary.operator_generation,
        "operator_threshold": summary.operator_threshold,
        "operator_shares": summary.operator_shares,
        "allowed_regions": summary.terms.placement.as_ref().map(|placement| placement.regions()),
        "feature_level": summary.terms.feature_level,
    })
}
