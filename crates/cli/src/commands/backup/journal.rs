//! `conclave backup journal`: sets and shows the mode of the *key journal*, which copies each
//! change into the backup repository.

use std::time::{Duration, Instant};

use clap::Subcommand;
use clap::builder::{PossibleValue, PossibleValuesParser};
use conclave_analysis::health::journal::{self, is_on};
use conclave_analysis::health::restart_readiness::{self, describe_restorable};
use conclave_client::Client;
use conclave_kms::journal::JournalMode;
use conclave_proto::v1::{
    FindingKind, JournalStatus, SetBackupJournalRequest, StatusRequest, StatusResponse,
};
use serde_json::json;

use crate::{
    app::App,
    commands::status::{current_status, require_first_account},
    error::CliError,
    output::{lines, printable, with_meta},
    time::{now_ms, utc},
};

/// How long `set` waits for the nodes to check their repository, if it needs all answers.
const CHECK_WAIT: Duration = Duration::from_secs(20);
/// How long it waits for what it can do without, such as the journal's first backup.
const SHORT_WAIT: Duration = Duration::from_secs(3);
const POLL_PERIOD: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum JournalCommand {
    /// Set the mode of the key journal. All nodes need the same repository in [backup].
    Set {
        /// The new mode. You can lower it even while the repository is down.
        #[arg(value_parser = PossibleValuesParser::new(JournalMode::ALL.map(describe_mode)))]
        mode: String,
        /// Make the leader's present location the repository, even if it is empty, and back up into it.
        #[arg(long)]
        adopt: bool,
    },
    /// Show the mode, what is not saved yet, and any problem.
    Status,
}

pub(super) async fn run(app: &App, command: JournalCommand) -> Result<(), CliError> {
    match command {
        JournalCommand::Set { mode, adopt } => set(app, &mode, adopt).await,
        JournalCommand::Status => show_status(app).await,
    }
}

fn describe_mode(mode: JournalMode) -> PossibleValue {
    PossibleValue::new(mode.name()).help(match mode {
        JournalMode::Off => "A restore loses the keys and changes that are newer than the backup",
        JournalMode::Follow => "Save each change within seconds. Nothing waits",
        JournalMode::Require => "Also keep a new key version unusable until it is saved. Other changes take effect at once, and their responses wait for up to 5 s",
    })
}

async fn set(app: &App, mode: &str, adopt: bool) -> Result<(), CliError> {
    let (client, helper) = (app.client()?, app.client_without_request_id()?);
    let (off, require) = (JournalMode::Off.name(), JournalMode::Require.name());
    // A status that fails stops only `require`, because an outage is a reason to lower the mode.
    let before = if mode == require {
        Some(current_status(app, &helper).await?)
    } else if mode == off {
        None
    } else {
        app.wait("waiting for the cluster", read_status(&helper)).await
    };
    let earlier = before.as_ref().and_then(journal::of);
    let refuse = |cause: &str| {
        CliError::NotDone(format!(
            "the mode `require` could make new keys unusable: {cause}. Try again once the mode `follow` shows no problem in `conclave backup journal status`"
        ))
    };
    if let Some(earlier) = earlier
        && earlier.mode == JournalMode::Follow.name()
        && mode == require
        && !adopt
    {
        let check = wait_for_check(&helper, earlier.starts, CHECK_WAIT);
        app.wait("checking the repository", check).await.map_err(|cause| refuse(&cause))?;
    }
    let request = SetBackupJournalRequest { mode: mode.to_owned(), adopt };
    let reply = app.wait("waiting for the cluster", client.set_backup_journal(request)).await?;
    if adopt && !reply.value.adopt {
        return Err(CliError::NotDone(format!(
            "the mode is `{mode}`, but the node is too old to adopt a repository; upgrade all nodes, and repeat the command"
        )));
    }
    // The nodes check their repository only while the journal is on, and again after each start.
    if let Some(earlier) = earlier.filter(|earlier| adopt || !is_on(earlier)) {
        let wait = if adopt || mode == require { CHECK_WAIT } else { SHORT_WAIT };
        let check = wait_for_check(&helper, earlier.starts + 1, wait);
        match app.wait("checking the repository", check).await {
            Ok(()) => {}
            Err(cause) if mode == require && earlier.mode != require => {
                let undo = SetBackupJournalRequest { mode: earlier.mode.clone(), adopt: false };
                let undone = app.wait("lowering the mode again", helper.set_backup_journal(undo));
                return Err(match undone.await {
                    Ok(_) if adopt => refuse(&format!(
                        "the leader was asked to adopt its location, which is not undone, but {cause}"
                    )),
                    Ok(_) => refuse(&cause),
                    Err(error) => CliError::NotDone(format!(
                        "the mode is `require` now, but {cause}. Until then, run `conclave backup journal set follow`; lowering the mode has just failed: {error}"
                    )),
                });
            }
            Err(cause) if adopt => {
                return Err(CliError::NotDone(format!(
                    "the mode is `{mode}`, and the leader was asked to adopt its location, but {cause}"
                )));
            }
            Err(cause) => {
                app.print_note(&format!("warning: the journal may save nothing: {cause}"))
            }
        }
    }
    app.show(&with_meta(json!({ "mode": mode }), &reply), |out| {
        write!(out, "{}", lines([("mode", mode.to_owned())]))?;
        if adopt {
            writeln!(out, "The leader has adopted its location as the repository.")?;
        }
        match mode == off {
            true => writeln!(out, "From now on, make a backup after each new key and rotation."),
            false => writeln!(out, "Next, check `conclave backup journal status`."),
        }
    })
}

async fn read_status(client: &Client) -> Option<StatusResponse> {
    Some(client.status(StatusRequest { local_only: false }).await.ok()?.value)
}

/// Waits until the nodes have checked their locations for this `start` of the journal, and briefly
/// for the first backup. The error is a problem with its remedy.
async fn wait_for_check(client: &Client, start: u64, wait_max: Duration) -> Result<(), String> {
    let began = Instant::now();
    loop {
        let status = read_status(client).await;
        let is_late = began.elapsed() >= wait_max;
        if let Some(status) = &status
            && let Some(state) = journal::of(status)
        {
            // The repetition of a request id starts nothing.
            let start = if is_late { state.starts } else { start };
            let unchecked = find_unchecked_nodes(status, start);
            if let Some(cause) = find_unfit_node(status, &unchecked) {
                return Err(cause);
            }
            let has_backup = is_on(state) && !state.awaits_backup;
            if unchecked.is_empty() && (has_backup || began.elapsed() >= SHORT_WAIT) {
                return Ok(());
            }
            if is_late {
                return Err(format!(
                    "{} could not check the repository in time; see the logs of the nodes",
                    printable(&unchecked.join(", "))
                ));
            }
        } else if is_late {
            return Err("the cluster gives no status; see `conclave doctor`".to_owned());
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

/// The serving nodes whose findings are from before `start`. Version 0.4 does not tell.
fn find_unchecked_nodes(status: &StatusResponse, start: u64) -> Vec<&str> {
    let serving = status.nodes.iter().filter(|node| node.has_quorum);
    let unchecked = serving.filter(|node| node.journal_checked_start.is_some_and(|it| it < start));
    unchecked.map(|node| node.id.as_str()).collect()
}

/// The problem and the remedy of a node that lacks the common repository.
fn find_unfit_node(status: &StatusResponse, unchecked: &[&str]) -> Option<String> {
    let code = FindingKind::JournalRepositoryDiffers.code();
    let mut problems = journal::find_problems(status, now_ms()).into_iter();
    let problem =
        problems.find(|it| it.code == code && !unchecked.contains(&it.subject.as_str()))?;
    Some(format!("{}; {}", printable(&problem.message), problem.next_step))
}

async fn show_status(app: &App) -> Result<(), CliError> {
    let status = current_status(app, &app.client()?).await?;
    require_first_account(&status)?;
    let Some(state) = journal::of(&status) else {
        return Err(CliError::NotDone(format!(
            "{} is too old for the key journal; upgrade the nodes",
            printable(&status.answered_by)
        )));
    };
    let problems = journal::find_problems(&status, now_ms());
    let mut json = journal::to_json(state);
    json["problems"] = json!(problems);
    let readiness = status.restart_readiness.clone().unwrap_or_default();
    json["restorable_until"] = restart_readiness::to_json(&readiness)["restorable_until"].take();
    app.show(&json, |out| {
        let differs = FindingKind::JournalRepositoryDiffers.code();
        write!(out, "{}", to_text(state, problems.iter().any(|it| it.code == differs)))?;
        if let Some(until) = describe_restorable(&readiness) {
            writeln!(out, "saved until: {until}")?;
        }
        for problem in &problems {
            writeln!(out, "\n{}\nNext: {}", printable(&problem.message), problem.next_step)?;
        }
        Ok(())
    })
}

fn to_text(state: &JournalStatus, is_location_wrong: bool) -> String {
    let mode = ("mode", state.mode.clone());
    if !is_on(state) {
        return lines([mode]);
    }
    let mut waiting = match state.waiting_keys {
        0 => "0 keys".to_owned(),
        1 => format!("1 key, since {}", utc(state.oldest_waiting_ms)),
        keys => format!("{keys} keys, the oldest since {}", utc(state.oldest_waiting_ms)),
    };
    if state.waiting_changes > 0 {
        let JournalStatus { waiting_keys, waiting_changes, oldest_waiting_ms, .. } = state;
        waiting = format!(
            "{waiting_changes} changes since {}, with {waiting_keys} keys",
            utc(*oldest_waiting_ms)
        );
    }
    if state.blocked_keys > 0 {
        waiting += &format!("; {} cannot use the new version yet", state.blocked_keys);
    }
    let backup = match state.awaits_backup {
        true => {
            "due; the journal counts only after a scheduled backup, which needs [backup] on the nodes"
        }
        false if is_location_wrong => "was made, but not every node finds it",
        false if state.continuous => "the journal continues it with every change",
        false => "opens the journal, which has only keys until `conclave upgrade finalize`",
    };
    let repository = match state.repository.as_str() {
        "" => "none is adopted yet".to_owned(),
        location => printable(location),
    };
    lines([
        mode,
        ("waiting", waiting),
        ("last saved", utc(state.last_saved_ms)),
        ("backup", backup.to_owned()),
        ("repository", repository),
    ])
}
