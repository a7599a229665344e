//! Catches the events of the console. Every function needs a tokio runtime.

use std::io;

use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose, CtrlShutdown};

use crate::stop_signals::StopSignal;

/// The events that end every command.
#[derive(Debug)]
pub struct Terminations {
    ctrl_c: CtrlC,
    ctrl_break: CtrlBreak,
    close: CtrlClose,
    shutdown: CtrlShutdown,
}

impl Terminations {
    /// Catches the events from now on.
    pub fn catch() -> io::Result<Self> {
        Ok(Self {
            ctrl_c: windows::ctrl_c()?,
            ctrl_break: windows::ctrl_break()?,
            close: windows::ctrl_close()?,
            shutdown: windows::ctrl_shutdown()?,
        })
    }

    /// Waits for the next event.
    pub async fn next(&mut self) -> StopSignal {
        tokio::select! {
            _ = self.ctrl_c.recv() => StopSignal::Interrupt,
            _ = self.ctrl_break.recv() => StopSignal::Interrupt,
            _ = self.close.recv() => StopSignal::Terminate,
            _ = self.shutdown.recv() => StopSignal::Terminate,
        }
    }
}

/// SIGHUP, which never arrives on Windows.
#[derive(Debug)]
pub struct Hangups(());

impl Hangups {
    /// Never fails.
    pub fn catch() -> io::Result<Self> {
        Ok(Self(()))
    }

    /// Never fails.
    pub fn catch_unless_ignored() -> io::Result<Self> {
        Self::catch()
    }

    /// Never completes.
    pub async fn next(&mut self) {
        std::future::pending().await
    }
}

/// Does nothing, because Windows has no such limit.
pub fn survive_file_size_limit() {}
