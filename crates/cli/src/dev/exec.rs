//! Runs the command of `--exec`, and ends all its processes after a signal.
//!
//! The command stays in the process group of `dev`, because the command may need the terminal. So a
//! signal to a group cannot end the command alone, and `dev` looks up the processes in `/proc`.
//! `dev` is a *subreaper*: a process whose parent exits becomes a child of `dev`, and so stays
//! visible.

use std::fs;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use conclave_platform::StopSignal;
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, waitpid,
};
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};

use crate::app::StopSignals;

/// The time for a test suite to clean up after the signal. The cluster still serves.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after SIGHUP, which ends an interactive shell, and again after SIGKILL.
const HANGUP_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The exit codes of `dev` after a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SignalCodes {
    /// 0 after a stop of `dev`, and 1 if a signal has ended only the command. Scripts for release
    /// 822d0acf expect these codes.
    Released,
    /// The codes of a shell, so that a cancelled test suite never looks like a success.
    Shell,
}

impl SignalCodes {
    /// The exit code if the signal `number` stops `dev` before the command has begun.
    pub(super) fn before_command(self, number: i32) -> ExitCode {
        match self {
            Self::Released if number != Signal::HUP.as_raw() => ExitCode::SUCCESS,
            Self::Released | Self::Shell => exit_code_of_signal(number),
        }
    }
}

/// Runs `command` to its end, and returns its exit code.
pub(super) async fn run(
    mut command: Command,
    signals: &mut StopSignals,
    codes: SignalCodes,
) -> io::Result<ExitCode> {
    // Without the attribute, only the processes with a dead parent escape.
    let _ = set_child_subreaper(Some(getpid()));
    let mut exits = unix::signal(SignalKind::child())?;
    let bystanders = Process::list().into_iter().filter(Process::is_child).collect();
    let mut job = Job { shell: command.kill_on_drop(true).spawn()?, bystanders };
    let signal = loop {
        tokio::select! {
            biased;
            signal = signals.next() => break Some(to_signal(signal)),
            // Ctrl-C can end the shell before `dev` notices its own signal.
            status = job.shell.wait() => {
                break (status?.signal() == Some(Signal::INT.as_raw())).then_some(Signal::INT);
            }
            _ = exits.recv() => job.reap_orphans(),
        }
    };
    if let Some(signal) = signal {
        job.stop(signal).await;
    }
    let status = job.shell.wait().await?;
    Ok(match status.signal() {
        _ if signal == Some(Signal::HUP) => exit_code_of_signal(Signal::HUP.as_raw()),
        _ if codes == SignalCodes::Released && signal.is_some() => ExitCode::SUCCESS,
        Some(_) if codes == SignalCodes::Released => ExitCode::FAILURE,
        Some(number) => exit_code_of_signal(number),
        None => status.code().and_then(|it| u8::try_from(it).ok()).unwrap_or(1).into(),
    })
}

pub(super) fn to_signal(stop: StopSignal) -> Signal {
    match stop {
        StopSignal::Terminate => Signal::TERM,
        StopSignal::Interrupt => Signal::INT,
        StopSignal::Hangup => Signal::HUP,
    }
}

/// The exit code by which a shell reports the end by a signal.
fn exit_code_of_signal(number: i32) -> ExitCode {
    u8::try_from(128 + number).unwrap_or(1).into()
}

/// The shell of the command, with all its descendants.
struct Job {
    shell: Child,
    /// The children of `dev` from before the command, such as the nodes.
    bystanders: Vec<Process>,
}

impl Job {
    async fn stop(&mut self, signal: Signal) {
        // A terminal sends Ctrl-C to the command too, and a second signal would abort its cleanup.
        let is_delivered =
            signal == Signal::INT && Process::read("self").is_some_and(|dev| dev.is_in_foreground);
        if !is_delivered {
            self.send(signal);
        }
        self.wait_until_gone(CLEANUP_TIMEOUT, None).await;
        self.send(Signal::HUP);
        self.wait_until_gone(HANGUP_TIMEOUT, None).await;
        // The signal is repeated, because a process may fork at the last moment.
        self.wait_until_gone(HANGUP_TIMEOUT, Some(Signal::KILL)).await;
        let _ = self.shell.start_kill();
        self.reap_orphans();
    }

    async fn wait_until_gone(&self, timeout: Duration, repeated: Option<Signal>) {
        let deadline = Instant::now() + timeout;
        while self.processes().iter().any(|it| !it.is_zombie) && Instant::now() < deadline {
            if let Some(signal) = repeated {
                self.send(signal);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            self.reap_orphans();
        }
    }

    fn send(&self, signal: Signal) {
        for process in self.processes() {
            // The process may have exited.
            let _ = kill_process(process.pid, signal);
        }
    }

    /// Collects the exit status of adopted processes. Tokio collects the status of the shell.
    fn reap_orphans(&self) {
        let shell = self.shell.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        for process in self.processes() {
            if process.is_zombie && process.is_child() && Some(process.pid) != shell {
                let _ = waitpid(Some(process.pid), WaitOptions::NOHANG);
            }
        }
    }

    /// The processes of the job, each parent before its children.
    fn processes(&self) -> Vec<Process> {
        let (mut found, mut others): (Vec<_>, Vec<_>) =
            Process::list().into_iter().partition(Process::is_child);
        found.retain(|child| !self.bystanders.iter().any(|it| it.is_same(child)));
        let mut next = 0;
        while let Some(parent) = found.get(next).map(|it| it.pid) {
            found.extend(others.extract_if(.., |it| it.parent == Some(parent)));
            next += 1;
        }
        found
    }
}

/// The facts in `/proc/PID/stat`.
struct Process {
    pid: Pid,
    parent: Option<Pid>,
    /// Clock ticks since boot. Tells two processes with a reused id apart.
    start_ticks: u64,
    is_zombie: bool,
    /// Whether the process gets the Ctrl-C of its terminal.
    is_in_foreground: bool,
}

impl Process {
    /// Empty if `/proc` belongs to another PID namespace, where the ids mean other processes.
    fn list() -> Vec<Self> {
        if Self::read("self").is_none_or(|dev| dev.pid != getpid()) {
            return Vec::new();
        }
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter(|name| name.parse::<u32>().is_ok()).filter_map(|it| Self::read(&it)).collect()
    }

    fn read(name: &str) -> Option<Self> {
        let bytes = fs::read(format!("/proc/{name}/stat")).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        // The second field is the program's name in parentheses, and may contain any character.
        let (pid, _) = text.split_once(' ')?;
        let (_, rest) = text.rsplit_once(") ")?;
        let fields: Vec<_> = rest.split(' ').collect();
        // The numbers are those of the manual page proc_pid_stat.
        let field = |number: usize| fields.get(number - 3).copied();
        Some(Self {
            pid: Pid::from_raw(pid.parse().ok()?)?,
            parent: Pid::from_raw(field(4)?.parse().ok()?),
            start_ticks: field(22)?.parse().ok()?,
            is_zombie: field(3)? == "Z",
            is_in_foreground: field(5)? == field(8)?,
        })
    }

    fn is_child(&self) -> bool {
        self.parent == Some(getpid())
    }

    fn is_same(&self, other: &Self) -> bool {
        self.pid == other.pid && self.start_ticks == other.start_ticks
    }
}
