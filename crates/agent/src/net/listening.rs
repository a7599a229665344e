//! What ports and sockets have in common.

pub(super) const BACKLOG: u32 = 1_024;

/// The last event in the life of a socket's file.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct SocketReport {
    /// Whether new clients cannot reach the agent.
    pub(crate) is_lost: bool,
    /// For the log.
    pub(crate) line: String,
}
