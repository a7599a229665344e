//! The signals of the commands that run for long.
//!
//! SIGHUP has two senders. A renewal hook or a log rotation asks a service to reload, and must not
//! end it. A terminal that closes ends the commands in it.

use std::io::{self, IsTerminal};

use conclave_platform::StopSignal;
use conclave_platform::signals::{Hangups, Terminations};

use super::App;
use crate::error::CliError;

/// SIGTERM, SIGINT and SIGHUP, for a command that cleans up before it ends.
pub(crate) struct StopSignals {
    terminations: Terminations,
    hangups: Hangups,
}

impl StopSignals {
    /// Catches the signals from now on.
    pub(crate) fn install() -> Result<Self, CliError> {
        Ok(Self {
            terminations: Terminations::catch().map_err(CliError::Runtime)?,
            hangups: Hangups::catch_unless_ignored().map_err(CliError::Runtime)?,
        })
    }

    pub(crate) async fn next(&mut self) -> StopSignal {
        tokio::select! {
            signal = self.terminations.next() => signal,
            () = self.hangups.next() => StopSignal::Hangup,
        }
    }
}

impl App {
    /// Completes when a service must stop: after SIGTERM or SIGINT, or when its terminal closes.
    /// Catches the signals from now on.
    pub(crate) fn service_stop(&self) -> Result<impl Future<Output = ()>, CliError> {
        let mut terminations = Terminations::catch().map_err(CliError::Runtime)?;
        let closed = self.terminal_closed()?;
        Ok(async move {
            tokio::select! {
                _ = terminations.next() => {}
                () = closed => {}
            }
        })
    }

    /// Completes when the terminal with the command's messages closes, and logs every other SIGHUP.
    /// Catches the signal from now on.
    pub(crate) fn terminal_closed(&self) -> Result<impl Future<Output = ()>, CliError> {
        let mut hangups = Hangups::catch_unless_ignored().map_err(CliError::Runtime)?;
        let had_terminal = io::stderr().is_terminal();
        Ok(async move {
            loop {
                hangups.next().await;
                if had_terminal && !io::stderr().is_terminal() {
                    return;
                }
                self.print_note("ignoring SIGHUP; to stop this command, send SIGTERM");
            }
        })
    }
}
