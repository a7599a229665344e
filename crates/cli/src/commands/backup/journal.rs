//! `conclave backup journal`: sets and shows the mode of the *key journal*, which copies each new
//! key version into the backup repository.

use std::time::{Duration, Instant};

use clap::Subcommand;
use clap::builder::{PossibleValue, PossibleValuesParser};
use conclave_analysis::health::journal::{self, is_on};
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

/// How long `set` waits for the nodes to check their repository, which they do once a second.
const CHECK_WAIT: Duration = Duration::from_secs(3);
const POLL_PERIOD: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum JournalCommand {
    /// Set the mode of the key journal. All nodes need the same repository in [backup].
    Set {
        /// The new mode. You can lower it even while the repository is down.
        #[arg(value_parser = PossibleValuesParser::new(JournalMode::ALL.map(describe_mode)))]
        mode: String,
    },
    /// Show the mode, the keys that are not saved yet, and any problem.
    Status,
}

pub(super) async fn run(app: &App, command: JournalCommand) -> Result<(), CliError> {
    match command {
        JournalCommand::Set { mode } => set(app, &mode).await,
        JournalCommand::Status => show_status(app).await,
    }
}

fn describe_mode(mode: JournalMode) -> PossibleValue {
    PossibleValue::new(mode.name()).help(match mode {
        JournalMode::Off => "A restore loses the key versions that are newer than the backup",
        JournalMode::Follow => "Save each new key version within seconds. Nothing waits",
        JournalMode::Require => "Also keep a new key version unusable until it is saved",
    })
}

async fn set(app: &App, mode: &str) -> Result<(), CliError> {
    let (client, helper) = (app.client()?, app.client_without_request_id()?);
    let (off, require) = (JournalMode::Off.name(), JournalMode::Require.name());
    // A status that fails must not stop the change.
    let before = match mode == off {
        true => None,
        false => app.wait("waiting for the cluster", read_status(&helper)).await,
    };
    let was_in =
        |mode: &str| before.as_ref().and_then(journal::of).is_some_and(|it| it.mode == mode);
    let refuse = |cause: &str| {
        CliError::NotDone(format!(
            "the mode `require` could make new keys unusable: {cause}. Try again once the mode `follow` shows no problem in `conclave backup journal status`"
        ))
    };
    if mode == require
        && !was_in(require)
        && let Some(cause) = before.as_ref().and_then(find_unfit_node)
    {
        return Err(refuse(&cause));
    }
    let request = SetBackupJournalRequest { mode: mode.to_owned() };
    let reply = app.wait("waiting for the cluster", client.set_backup_journal(request)).await?;
    // The nodes check their repository only while the journal is on.
    if was_in(off)
        && let Some(cause) = app.wait("checking the repository", wait_for_check(&helper)).await
    {
        if mode == require {
            let undo = helper.set_backup_journal(SetBackupJournalRequest { mode: off.to_owned() });
            return Err(match app.wait("turning the journal off again", undo).await {
                Ok(_) => refuse(&cause),
                Err(error) => CliError::NotDone(format!(
                    "the mode is `require` now, but {cause}. Until then, run `conclave backup journal set follow`; lowering the mode has just failed: {error}"
                )),
            });
        }
        app.print_note(&format!("warning: the journal may save nothing: {cause}"));
    }
    app.show(&with_meta(json!({ "mode": mode }), &reply), |out| {
        write!(out, "{}", lines([("mode", mode.to_owned())]))?;
        match mode == off {
            true => writeln!(out, "From now on, make a backup after each new key and rotation."),
            false => writeln!(out, "Next, check `conclave backup journal status`."),
        }
    })
}

async fn read_status(client: &Client) -> Option<StatusResponse> {
    Some(client.status(StatusRequest { local_only: false }).await.ok()?.value)
}

/// The problem and the remedy of a node that lacks the common repository.
fn find_unfit_node(status: &StatusResponse) -> Option<String> {
    let code = FindingKind::JournalRepositoryDiffers.code();
    let problem =
        journal::find_problems(status, now_ms()).into_iter().find(|it| it.code == code)?;
    Some(format!("{}; {}", printable(&problem.message), problem.next_step))
}

/// Waits for the journal's first backup, or for an [unfit node](find_unfit_node).
async fn wait_for_check(client: &Client) -> Option<String> {
    let deadline = Instant::now() + CHECK_WAIT;
    loop {
        tokio::time::sleep(POLL_PERIOD).await;
        let status = read_status(client).await?;
        let has_backup = journal::of(&status).is_some_and(|it| is_on(it) && !it.awaits_backup);
        let cause = find_unfit_node(&status);
        if cause.is_some() || has_backup || Instant::now() >= deadline {
            return cause;
        }
    }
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
    app.show(&json, |out| {
        write!(out, "{}", to_text(state))?;
        for problem in &problems {
            writeln!(out, "\n{}\nNext: {}", printable(&problem.message), problem.next_step)?;
        }
        Ok(())
    })
}

fn to_text(state: &JournalStatus) -> String {
    let mode = ("mode", state.mode.clone());
    if !is_on(state) {
        return lines([mode]);
    }
    let mut waiting = match state.waiting_keys {
        0 => "0 keys".to_owned(),
        1 => format!("1 key, since {}", utc(state.oldest_waiting_ms)),
        keys => format!("{keys} keys, the oldest since {}", utc(state.oldest_waiting_ms)),
    };
    if state.blocked_keys > 0 {
        waiting += &format!("; {} cannot use the new version yet", state.blocked_keys);
    }
    let backup = match state.awaits_backup {
        true => {
            "due; the journal counts only after a scheduled backup, which needs [backup] on the nodes"
        }
        false => "opens the journal",
    };
    lines([
        mode,
        ("waiting", waiting),
        ("last saved", utc(state.last_saved_ms)),
        ("backup", backup.to_owned()),
    ])
}
