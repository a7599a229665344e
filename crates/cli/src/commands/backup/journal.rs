//! `conclave backup journal`: sets and shows the mode of the *key journal*, which copies each new
//! key version into the backup repository.

use clap::Subcommand;
use clap::builder::{PossibleValue, PossibleValuesParser};
use conclave_analysis::health::journal::{self, is_on};
use conclave_kms::journal::JournalMode;
use conclave_proto::v1::{JournalStatus, SetBackupJournalRequest};
use serde_json::json;

use crate::{
    app::App,
    commands::status::{current_status, require_first_account},
    error::CliError,
    output::{lines, printable, with_meta},
    time::{now_ms, utc},
};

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
    let client = app.client()?;
    let request = SetBackupJournalRequest { mode: mode.to_owned() };
    let reply = app.wait("waiting for the cluster", client.set_backup_journal(request)).await?;
    app.show(&with_meta(json!({ "mode": mode }), &reply), |out| {
        write!(out, "{}", lines([("mode", mode.to_owned())]))?;
        match mode == JournalMode::Off.name() {
            true => writeln!(out, "From now on, make a backup after each new key and rotation."),
            false => writeln!(out, "Next, check `conclave backup journal status`."),
        }
    })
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
        true => "due; the journal counts only after the next scheduled backup",
        false => "opens the journal",
    };
    lines([
        mode,
        ("waiting", waiting),
        ("last saved", utc(state.last_saved_ms)),
        ("backup", backup.to_owned()),
    ])
}
