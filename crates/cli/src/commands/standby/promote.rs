//! `conclave standby promote`: turns a stopped standby into the only member of its domain.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::Args;
use conclave_pki::NodeName;
use conclave_server::recovery::{
    LogPosition, MemberAnswer, PeerReport, Promotion, SourceSummary, Survey, Verdict,
};
use serde_json::{Value, json};

use crate::app::App;
use crate::commands::operator::shares::read_or_prompt;
use crate::commands::recover::{self, RecoveryFlags};
use crate::commands::recover::{
    archived_changes::ArchivedChanges, journal_flags::JournalFlags, key_stores, saved_keys,
};
use crate::error::CliError;
use crate::output::printable;
use crate::time::utc;

#[derive(Debug, Args)]
pub(crate) struct PromoteArgs {
    /// The configuration of this standby. The node must be stopped.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// A file with an operator share; repeat for k shares. By default, the command prompts for
    /// shares. The shares stay on this machine.
    #[arg(long = "share-file", value_name = "FILE")]
    share_files: Vec<PathBuf>,
    /// Confirm without a prompt that these silent members are switched off and were not promoted,
    /// and accept the loss of their last writes.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    switched_off: Vec<NodeName>,
    #[command(flatten)]
    journal: JournalFlags,
    #[command(flatten)]
    flags: RecoveryFlags,
}

pub(super) async fn run(app: &App, args: &PromoteArgs) -> Result<(), CliError> {
    let (shares, options) = (read_or_prompt(app, &args.share_files)?, args.flags.options());
    let promotion = Promotion::prepare(&args.config, &shares, &options);
    let mut promotion = app.wait("reading", promotion).await?;
    let summary = promotion.summary().clone();
    let mut switched_off: Vec<String> = args.switched_off.iter().map(|it| it.to_string()).collect();
    if let Some(name) = switched_off.iter().find(|name| !summary.members.contains(name)) {
        let members = printable(&summary.members.join(", "));
        return Err(CliError::Usage(format!("{name} is no member; the members are {members}")));
    }
    let journal = args.journal.open(&args.config, &summary, &options).await?;
    let archived = ArchivedChanges::read(app, &summary).await;
    // A person may take minutes to confirm, so the journal and the members are read again afterwards.
    let mut shown = None;
    let mut saved = None;
    let (survey, verdict) = loop {
        if let Some(journal) = &journal {
            let repositories = journal.repositories();
            let read = promotion.read_saved_keys(&repositories, &shares, &journal.options);
            saved = Some(app.wait("reading the key journal", read).await?);
        }
        let found = saved.as_ref().map(|it| it.summary());
        let mut keys = saved_keys::describe_for_disk(&summary, found);
        keys.extend(archived.as_ref().map(|it| it.to_text(found)));
        keys += &key_stores::to_text(&promotion.key_stores());
        let survey = app.wait("asking the members", promotion.survey()).await?;
        let facts = Some((survey.verdict.clone(), keys.clone()));
        let is_unconfirmed = |silent: &[String]| silent.iter().any(|it| !switched_off.contains(it));
        // Operators can rule out another promotion only at a terminal. A script goes ahead.
        let asks_about_promotion = io::stdin().is_terminal()
            && matches!(&survey.verdict, Ok(Verdict::LosslessUnlessPromoted { silent }) if is_unconfirmed(silent));
        if shown != facts {
            let text = describe(&survey, &summary) + &keys;
            app.show_for_review(&text, args.switched_off.is_empty() || asks_about_promotion)?;
            shown = facts;
        }
        let verdict = survey.verdict.clone();
        match verdict.map_err(|obstacle| CliError::NotDone(printable(&obstacle.to_string())))? {
            Verdict::LosslessUnlessPromoted { silent } if asks_about_promotion => {
                recover::confirm(&summary.domain)?;
                switched_off = silent;
            }
            Verdict::MayLoseWrites { silent } if is_unconfirmed(&silent) => {
                if !args.switched_off.is_empty() || !io::stdin().is_terminal() {
                    return Err(unconfirmed(&silent, &summary));
                }
                recover::confirm(&summary.domain)?;
                promotion.restart_quiet_period();
                switched_off = silent;
            }
            verdict => break (survey, verdict),
        }
    };
    let stores = promotion.key_stores();
    let old_files = promotion.old_files();
    let created = app.wait("promoting", promotion.commit(&verdict)).await?;
    let mut json = recover::created_json(&created);
    json["old_files"] = json!(old_files);
    json["may_lose_writes"] = json!(verdict != Verdict::Lossless);
    json["verdict"] = json!(match verdict {
        Verdict::Lossless => "lossless",
        Verdict::LosslessUnlessPromoted { .. } => "lossless-unless-promoted",
        Verdict::MayLoseWrites { .. } => "may-lose-writes",
    });
    json["members"] = survey.members.iter().map(member_json).collect();
    json["recovered_from"] = recover::to_json(&summary);
    let found = saved.as_ref().map(|it| it.summary());
    json["journal"] = json!(found.map(saved_keys::to_json));
    json["key_stores"] = key_stores::to_json(&stores);
    json["archive"] = json!(archived.map(|it| it.to_json(found)));
    app.show(&json, |out| {
        writeln!(out, "The old files are in {}.", old_files.display())?;
        recover::write_next_steps(out, &created, &args.config)
    })
}

fn unconfirmed(silent: &[String], summary: &SourceSummary) -> CliError {
    CliError::Usage(format!(
        "the silent members are a quorum, so all writes after {} may be lost. Make sure that these members are switched off, and then give --switched-off {}",
        utc(summary.time_ms),
        printable(&silent.join(",")),
    ))
}

/// The answers, and the consequences of a promotion.
fn describe(survey: &Survey, summary: &SourceSummary) -> String {
    let width = survey.members.iter().map(|member| member.name.len()).max().unwrap_or_default();
    let mut text = String::new();
    for MemberAnswer { name, answer, .. } in &survey.members {
        let answer = describe_answer(*answer, survey.own_log);
        text += &format!("{:width$}  {answer}\n", printable(name));
    }
    for error in &survey.lookup_errors {
        text += &format!("{}. That member was not asked, and may be running.\n", printable(error));
    }
    text.extend(recover::describe_lost_audit(summary));
    match &survey.verdict {
        Ok(Verdict::Lossless) => {
            text + "All members have answered: no acknowledged write is lost, and the old group \
                    stays fenced.\n"
        }
        Ok(Verdict::LosslessUnlessPromoted { silent }) => format!(
            "{text}The silent members are no quorum, so the old group stays fenced.\n\
             No acknowledged write is lost, unless another node was promoted too. Then two groups would serve.\n\
             Go on only if nobody has promoted another node, and nobody will. Check these above all: {}.\n",
            printable(&silent.join(", ")),
        ),
        Ok(Verdict::MayLoseWrites { silent }) => format!(
            "{text}The silent members are a quorum. They may have later writes, may still be serving, or may have been promoted.\n\
             The last write on this node is from {}, and log entry {} is known as committed.\n\
             Go on only if these members are switched off: {}. Keep their disks.\n",
            utc(summary.time_ms),
            summary.committed_index,
            printable(&silent.join(", ")),
        ),
        Err(_) => text,
    }
}

fn describe_answer(answer: PeerReport, own_log: LogPosition) -> String {
    let compare = |log| if log > own_log { "log newer" } else { "log not newer" };
    match answer {
        PeerReport::Silent => "silent".to_owned(),
        PeerReport::Serving => "serving, with a quorum".to_owned(),
        PeerReport::Promoted => "promoted".to_owned(),
        PeerReport::Unproven { log } => {
            let claim = log.map(|log| format!("; it claims: {}", compare(log))).unwrap_or_default();
            format!("answers without a proof of the root key, and counts as silent{claim}")
        }
        PeerReport::Proven { fenced: None, log } => format!("not fenced, {}", compare(log)),
        PeerReport::Proven { fenced: Some(age), log } => {
            format!("fenced for {} s, {}", age.as_secs(), compare(log))
        }
    }
}

fn member_json(MemberAnswer { name, answer, .. }: &MemberAnswer) -> Value {
    let (state, fenced, log) = match *answer {
        PeerReport::Silent => ("silent", None, None),
        PeerReport::Serving => ("serving", None, None),
        PeerReport::Promoted => ("promoted", None, None),
        PeerReport::Unproven { log } => ("unproven", None, log),
        PeerReport::Proven { fenced: None, log } => ("not-fenced", None, Some(log)),
        PeerReport::Proven { fenced, log } => ("fenced", fenced, Some(log)),
    };
    json!({
        "name": name,
        "state": state,
        "fenced_ms": fenced.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        "last_log_term": log.map(|log| log.term),
        "last_log_index": log.map(|log| log.index),
    })
}
