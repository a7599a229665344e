//! Catches signals. Every function needs a tokio runtime.

use std::io;
use std::mem::MaybeUninit;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::stop_signals::StopSignal;

/// The signals that end every command: SIGTERM and SIGINT.
#[derive(Debug)]
pub struct Terminations {
    terminate: Signal,
    interrupt: Signal,
}

impl Terminations {
    /// Catches the signals from now on.
    pub fn catch() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> StopSignal {
        tokio::select! {
            _ = self.terminate.recv() => StopSignal::Terminate,
            _ = self.interrupt.recv() => StopSignal::Interrupt,
        }
    }
}

/// SIGHUP, which asks for a reload or reports a closed terminal.
#[derive(Debug)]
pub struct Hangups(Option<Signal>);

impl Hangups {
    /// Catches the signal from now on.
    pub fn catch() -> io::Result<Self> {
        signal(SignalKind::hangup()).map(Some).map(Self)
    }

    /// Catches nothing under `nohup`, because a handler would undo its effect, also for children.
    pub fn catch_unless_ignored() -> io::Result<Self> {
        if is_hangup_ignored() { Ok(Self(None)) } else { Self::catch() }
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        match &mut self.0 {
            Some(signal) => _ = signal.recv().await,
            None => std::future::pending().await,
        }
    }
}

/// Makes a write beyond `ulimit -f` fail, instead of ending the process.
pub fn survive_file_size_limit() {
    // The handler outlives the stream.
    let _ = signal(SignalKind::from_raw(libc::SIGXFSZ));
}

#[expect(unsafe_code, reason = "only the C library tells the action of a signal")]
fn is_hangup_ignored() -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: without a new action, the call only writes the present one into `action`. The
    // structure is valid with zeros in any field that the call leaves alone.
    unsafe {
        libc::sigaction(libc::SIGHUP, std::ptr::null(), action.as_mut_ptr()) == 0
            && action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}
