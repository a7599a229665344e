//! The reasons for which the system asks a process to end.

/// A request to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopSignal {
    /// SIGTERM. On Windows, the console closes or the machine shuts down.
    Terminate,
    /// SIGINT. On Windows, Ctrl-C or Ctrl-Break.
    Interrupt,
    /// SIGHUP, which Windows does not have.
    Hangup,
}
