//! Injects errors and delays into the system calls of a running node, with strace.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::super::{Cluster, LONG, wait_for};

/// The system call for direct writes, used only by the Raft log. The write of a batch includes the
/// sync.
pub const LOG_WRITES: &str = "pwritev2";

/// An attached strace, which detaches on drop.
pub struct SyscallFault {
    strace: Child,
    output: PathBuf,
}

impl SyscallFault {
    /// Fails `calls` with EIO, from the `nth` call of a thread on.
    pub fn failing(cluster: &Cluster, id: &str, calls: &str, nth: u64) -> Self {
        Self::attach(cluster, id, calls, &format!("error=EIO:when={nth}+"))
    }

    /// Rejects direct writes to the log, like a file system without direct I/O.
    pub fn refusing_direct_writes(cluster: &Cluster, id: &str) -> Self {
        Self::attach(cluster, id, LOG_WRITES, "error=EINVAL")
    }

    /// Delays every call in `calls`.
    pub fn slow(cluster: &Cluster, id: &str, calls: &str, by: Duration) -> Self {
        Self::attach(cluster, id, calls, &format!("delay_enter={}", by.as_micros()))
    }

    /// Sends SIGKILL to the node at the `nth` call of a thread.
    pub fn killing(cluster: &Cluster, id: &str, calls: &str, nth: u64) -> Self {
        Self::attach(cluster, id, calls, &format!("signal=KILL:when={nth}"))
    }

    fn attach(cluster: &Cluster, id: &str, calls: &str, fault: &str) -> Self {
        let output = cluster.dir.path().join(format!("{id}.strace"));
        let pid = cluster.pid(id);
        let strace = Command::new("strace")
            .args(["-f", "-p", &pid.to_string(), "-e", &format!("inject={calls}:{fault}"), "-o"])
            .arg(&output)
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let injection = Self { strace, output };
        wait_for("strace to hold every thread", LONG, || {
            // The fault may be quick, and the node gone already.
            let Ok(tasks) = fs::read_dir(format!("/proc/{pid}/task")) else { return Some(()) };
            let held = |status: String| {
                !status.contains("\nTracerPid:\t0\n") || status.contains("\nState:\tZ")
            };
            tasks
                .filter_map(|task| fs::read_to_string(task.ok()?.path().join("status")).ok())
                .all(held)
                .then_some(())
        });
        injection
    }

    /// The number of calls affected so far.
    pub fn triggered(&self) -> usize {
        let text = fs::read_to_string(&self.output).unwrap_or_default();
        text.matches("(INJECTED)").count() + text.matches("(DELAYED)").count()
    }

    /// Waits until `times` calls were affected.
    pub fn wait_triggered(&self, times: usize) {
        wait_for("the fault to act", LONG, || (self.triggered() >= times).then_some(()));
    }
}

impl Drop for SyscallFault {
    fn drop(&mut self) {
        // SIGTERM lets strace detach. SIGKILL might kill the node too.
        let pid = self.strace.id().to_string();
        let _ = Command::new("kill").args(["-TERM", &pid]).status();
        // strace hangs if it detaches from a node that is just dying.
        let deadline = Instant::now() + Duration::from_secs(10);
        while matches!(self.strace.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        let _ = self.strace.kill();
        let _ = self.strace.wait();
    }
}
