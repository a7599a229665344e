//! The signals of the commands that run for long.
//!
//! SIGHUP has two senders. A renewal hook or a log rotation asks a service to reload, and must not
//! end it. A terminal that closes ends the commands in it.

use std::io::{self, IsTerminal};
use std::path::Path;

use conclave_input::{Limit, read_text};
use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use super::App;
use crate::error::CliError;

const STATUS_FILE: Limit = Limit::new("the status of a process", 1 << 20);

/// SIGTERM, SIGINT and SIGHUP, for a command that cleans up before it ends.
pub(crate) struct StopSignals {
    terminate: unix::Signal,
    interrupt: unix::Signal,
    hangups: Hangups,
}

/// `None` under `nohup`. A handler would undo its effect, also for the children.
struct Hangups(Option<unix::Signal>);

impl StopSignals {
    /// Catches the signals from now on.
    pub(crate) fn install() -> Result<Self, CliError> {
        Ok(Self {
            terminate: catch(SignalKind::terminate())?,
            interrupt: catch(SignalKind::interrupt())?,
            hangups: Hangups::install()?,
        })
    }

    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.terminate.recv() => Signal::TERM,
            _ = self.interrupt.recv() => Signal::INT,
            () = self.hangups.next() => Signal::HUP,
        }
    }
}

impl Hangups {
    fn install() -> Result<Self, CliError> {
        let status = read_text(Path::new("/proc/self/status"), STATUS_FILE);
        let is_caught = !status.is_ok_and(|status| ignores_hangups(&status));
        is_caught.then(|| catch(SignalKind::hangup())).transpose().map(Self)
    }

    async fn next(&mut self) {
        match &mut self.0 {
            Some(signal) => _ = signal.recv().await,
            None => std::future::pending().await,
        }
    }
}

impl App {
    /// Completes when a service must stop: after SIGTERM or SIGINT, or when its terminal closes.
    /// Catches the signals from now on.
    pub(crate) fn service_stop(&self) -> Result<impl Future<Output = ()>, CliError> {
        let mut terminate = catch(SignalKind::terminate())?;
        let mut interrupt = catch(SignalKind::interrupt())?;
        let closed = self.terminal_closed()?;
        Ok(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                () = closed => {}
            }
        })
    }

    /// Completes when the terminal with the command's messages closes, and logs every other SIGHUP.
    /// Catches the signal from now on.
    pub(crate) fn terminal_closed(&self) -> Result<impl Future<Output = ()>, CliError> {
        let mut hangups = Hangups::install()?;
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

fn catch(kind: SignalKind) -> Result<unix::Signal, CliError> {
    unix::signal(kind).map_err(CliError::Runtime)
}

/// `status` is the text of `/proc/PID/status`. SIGHUP is the lowest bit of each mask.
fn ignores_hangups(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 1)
}
