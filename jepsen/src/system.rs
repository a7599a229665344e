//! Namespaces, external tools and waiting.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
pub(crate) use conclave_faults::output;

/// Ends a wait that would never end.
const WAIT_MAX: Duration = Duration::from_secs(90);
/// Set in the environment of the process inside the namespaces.
const INSIDE: &str = "JEPSEN_IN_NAMESPACES";

/// Starts this program again in new network, mount and PID namespaces. The host's firewall stays untouched, and the kernel
/// removes all nodes, links and mounts when the program ends.
pub(crate) fn enter_namespaces() -> Result<()> {
    if std::env::var_os(INSIDE).is_none() {
        ensure!(rustix::process::geteuid().is_root(), "namespaces and mounts need root");
        let error = Command::new("unshare")
            .args(["--net", "--mount", "--pid", "--mount-proc", "--kill-child"])
            // The first process of a PID namespace ignores Ctrl-C, unless the process has a handler, as a shell has.
            .args(["sh", "-c", r#""$@"; exit $?"#, "sh"])
            .arg(std::env::current_exe()?)
            .args(std::env::args_os().skip(1))
            .env(INSIDE, "1")
            .exec();
        return Err(error).context("cannot run unshare; install util-linux");
    }
    shell("mkdir -p /run/netns; mount -t tmpfs none /run/netns; ip link set lo up").map(drop)
}

/// Runs a shell script that stops at the first error. Nothing is quoted, so pass paths through [`output`].
pub(crate) fn shell(script: &str) -> Result<String> {
    output(Command::new("sh").args(["-ec", script]))
}

/// Repeats `attempt` until it succeeds.
///
/// # Errors
/// The last error of `attempt`, after [`WAIT_MAX`].
pub(crate) fn retry<T>(attempt: impl FnMut() -> Result<T>) -> Result<T> {
    retry_for(WAIT_MAX, attempt)
}

pub(crate) fn retry_for<T>(limit: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < limit => std::thread::sleep(Duration::from_millis(25)),
            result => return result.with_context(|| format!("still after {limit:?}")),
        }
    }
}

/// Waits for a future on the main thread. Only the clients are asynchronous.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Handle::current().block_on(future)
}
