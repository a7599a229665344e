//! Starts and reaps a store process, on a thread of its own, because both can block.

use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::process::EXIT_GRACE;
use crate::settings::Program;

/// Variables that lead to the node's secrets, or to its supervisor. A module gets all others,
/// because each vendor has its own.
const HIDDEN_PREFIXES: [&str; 3] = ["AWS_", "CREDENTIALS_DIRECTORY", "NOTIFY_SOCKET"];
/// A process that has not ended itself by then is stopped or stuck.
pub(super) const KILL_AFTER: Duration = EXIT_GRACE.saturating_mul(2);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The node's ends of a store process.
pub(super) struct Spawned {
    pub(super) channel: UnixStream,
    /// Dropping it has the process reaped, and killed if need be.
    pub(super) keep_alive: mpsc::Sender<()>,
    /// How the process has ended, or why it has not started.
    pub(super) exit: watch::Receiver<Option<String>>,
}

pub(super) fn spawn_process(program: &Program, hidden: &[String]) -> io::Result<Spawned> {
    let (channel, other_end) = UnixStream::pair()?;
    channel.set_nonblocking(true)?;
    let mut command = Command::new(&program.path);
    command.arg0("conclave").args(&program.arguments).envs(&program.environment);
    let inherited = std::env::vars_os().map(|(name, _)| name);
    for name in inherited.chain(program.environment.keys().map(Into::into)) {
        if is_hidden(&name, hidden) {
            command.env_remove(name);
        }
    }
    // In its own group, the process outlives a Ctrl-C while the node drains.
    command.stdin(OwnedFd::from(other_end)).stdout(Stdio::null()).process_group(0);
    let (keep_alive, released) = mpsc::channel();
    let (report_exit, exit) = watch::channel(None);
    std::thread::Builder::new().name("key-store".to_owned()).spawn(move || {
        let spawned = command.spawn();
        // The command holds a copy of the other end, which would hide a crash.
        drop(command);
        let ending = spawned.and_then(|child| {
            let _ = released.recv();
            reap(child)
        });
        report_exit.send_replace(Some(ending.unwrap_or_else(|error| error.to_string())));
    })?;
    Ok(Spawned { channel, keep_alive, exit })
}

fn is_hidden(name: &OsStr, hidden: &[String]) -> bool {
    let name = name.to_string_lossy();
    HIDDEN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || hidden.iter().any(|it| *it == name)
}

fn reap(mut child: Child) -> io::Result<String> {
    let began = Instant::now();
    while child.try_wait()?.is_none() && began.elapsed() < KILL_AFTER {
        std::thread::sleep(EXIT_POLL_INTERVAL);
    }
    child.kill()?;
    Ok(child.wait()?.to_string())
}
