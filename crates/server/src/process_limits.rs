//! The limits and signals that would end the process without a log line.
//!
//! Rust ignores SIGPIPE, and reports a lack of memory or threads on standard error.

use std::io;

use rustix::process::{Resource, Signal, getrlimit};
use tokio::signal::unix::{SignalKind, signal};
use tracing::{error, warn};

use crate::findings::{FindingKind, Findings};
use crate::tasks::Tasks;

/// Keeps signals from ending the process before [`watch_limits`] and the TLS reload listen. A write
/// beyond the limit of file sizes then fails with an error, as on a broken disk.
pub(crate) fn catch_signals() -> io::Result<()> {
    for caught in [Signal::XFSZ, Signal::XCPU, Signal::HUP, Signal::USR1, Signal::USR2] {
        // The handler outlives the stream.
        drop(signal(kind(caught))?);
    }
    Ok(())
}

/// Reports the limits that a node reaches sooner or later, and logs the caught signals.
pub(crate) fn watch_limits(tasks: &Tasks, findings: &Findings) {
    for (resource, name, unit) in [
        (Resource::Fsize, "LimitFSIZE", "bytes in a file"),
        (Resource::Cpu, "LimitCPU", "seconds of processor time"),
    ] {
        if let Some(limit) = getrlimit(resource).current {
            let detail = format!("the node stops after {limit} {unit}; set {name}=infinity");
            warn!("{detail}");
            findings.raise(FindingKind::ProcessLimit, name, detail);
        }
    }
    tasks.keep_running("signals", tasks.clone(), log_signals);
}

async fn log_signals(tasks: Tasks) {
    let streams =
        [Signal::XFSZ, Signal::XCPU, Signal::USR1, Signal::USR2].map(|it| signal(kind(it)));
    let [Ok(mut file_size), Ok(mut processor), Ok(mut user1), Ok(mut user2)] = streams else {
        return error!("cannot wait for signals");
    };
    // The log may be the file that is too large, and a line for each signal would then never end.
    let mut is_file_size_logged = false;
    loop {
        tokio::select! {
            _ = file_size.recv(), if !is_file_size_logged => {
                is_file_size_logged = true;
                error!("a file has reached the limit of file sizes; set LimitFSIZE=infinity");
            }
            _ = processor.recv() => {
                tasks.stop_node("the processor time is used up; set LimitCPU=infinity".to_owned());
            }
            _ = user1.recv() => warn!("ignoring SIGUSR1; only SIGHUP reloads, and only the TLS files"),
            _ = user2.recv() => warn!("ignoring SIGUSR2; only SIGHUP reloads, and only the TLS files"),
        }
    }
}

fn kind(signal: Signal) -> SignalKind {
    SignalKind::from_raw(signal.as_raw())
}
