//! Conclave's type configuration for openraft.
//!
//! openraft's default payload carries either a command or a membership. A membership change must
//! also write the records that describe the members, in the same log entry. So Conclave has its own
//! [`Payload`]. `codec` encodes the types, and the store (`conclave_store`, the state machine)
//! interprets the commands.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use conclave_proto::store::{self, Outcome};
use conclave_store::{CheckedCommand, Fatal};
use openraft::entry::RaftPayload;
use openraft::impls::leader_id_adv::LeaderId;
use parking_lot::Mutex;
use prost::{DecodeError, Message};

/// A node's Raft id. Each empty data directory gets a new id, and ids are never reused. 0 means
/// none.
pub type RaftId = u64;
/// The term and the leader that proposed an entry.
pub type Leader = LeaderId<u64, RaftId>;
/// Names one log entry: leader and index.
pub type LogId = openraft::LogId<Leader>;
/// A vote or a leadership, and whether a quorum granted it.
pub type Vote = openraft::Vote<Leader>;
/// The voters and the learners.
pub type Membership = openraft::Membership<RaftId, PeerNode>;
/// A membership with the id of its log entry.
pub type StoredMembership = openraft::StoredMembership<Leader, Membership>;
/// The last log id and the membership of a snapshot.
pub type SnapshotMeta = openraft::storage::SnapshotMeta<Leader, Membership>;
/// One entry of the Raft log.
pub type Entry = openraft::Entry<Leader, Payload>;
/// The callback that tells openraft when an append is durable.
pub type Flushed = openraft::storage::IOFlushed<Types>;

openraft::declare_raft_types!(
    /// The types openraft is instantiated with.
    pub Types:
        D = Command,
        R = ApplyReply,
        NodeId = RaftId,
        Node = PeerNode,
        Term = u64,
        LeaderId = Leader,
        Payload = Payload,
);

/// An encoded `conclave.store.v1.Command`. The content never appears in log lines.
#[derive(Clone)]
pub struct Command {
    bytes: Bytes,
    /// Each node checks a command before the append. The result waits here until the node applies
    /// the command.
    checked: Arc<Mutex<Option<CheckedCommand>>>,
}

/// The first field of a command.
#[derive(Message)]
struct CommandLevel {
    #[prost(uint32, tag = "1")]
    feature_level: u32,
}

/// Why this node cannot apply a command.
#[derive(Debug)]
pub(crate) enum CommandError {
    Undecodable(DecodeError),
    Fatal(Fatal),
}

impl Command {
    /// Wraps bytes from the disk or the wire, without a check.
    pub fn from_bytes(bytes: Bytes) -> Self {
        Self { bytes, checked: Arc::default() }
    }

    /// The encoded message.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Encodes and checks a new command.
    pub(crate) fn encode(message: store::Command) -> Result<Self, Fatal> {
        let bytes = message.encode_to_vec().into();
        let checked = CheckedCommand::parse(message)?;
        Ok(Self { bytes, checked: Arc::new(Mutex::new(Some(checked))) })
    }

    pub(crate) fn decode(&self) -> Result<store::Command, DecodeError> {
        store::Command::decode(self.bytes.clone())
    }

    /// The domain's feature level when the leader made the command, or 0 for undecodable bytes.
    /// Skips the rest of the message.
    pub(crate) fn feature_level(&self) -> u32 {
        CommandLevel::decode(self.bytes.as_ref()).map_or(0, |command| command.feature_level)
    }

    /// Checks the bytes, and keeps the result for [`Command::take_checked`].
    pub(crate) fn check(&self) -> Result<(), CommandError> {
        let checked = self.take_checked()?;
        *self.checked.lock() = Some(checked);
        Ok(())
    }

    /// See [`CheckedCommand::has_only_uses`]. False before the check, and after apply.
    pub(crate) fn has_only_uses(&self) -> bool {
        self.checked.lock().as_ref().is_some_and(CheckedCommand::has_only_uses)
    }

    /// Takes the kept result, or checks the bytes.
    pub(crate) fn take_checked(&self) -> Result<CheckedCommand, CommandError> {
        if let Some(checked) = self.checked.lock().take() {
            return Ok(checked);
        }
        let message = self.decode().map_err(CommandError::Undecodable)?;
        CheckedCommand::parse(message).map_err(CommandError::Fatal)
    }
}

impl PartialEq for Command {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Command {}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes", self.bytes.len())
    }
}

/// The content of a log entry: a command, a membership, both, or neither (a new leader's blank
/// entry).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Payload {
    /// The command for the store.
    pub command: Option<Command>,
    /// Raft's new configuration, if any.
    pub membership: Option<Membership>,
}

impl RaftPayload for Payload {
    type D = Command;
    type Membership = Membership;

    fn blank() -> Self {
        Self::default()
    }

    fn with_normal(self, data: Command) -> Self {
        Self { command: Some(data), ..self }
    }

    fn with_membership(self, membership: Membership) -> Self {
        Self { membership: Some(membership), ..self }
    }

    fn get_membership(&self) -> Option<Membership> {
        self.membership.clone()
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.command, &self.membership) {
            (None, None) => f.write_str("blank"),
            (Some(command), None) => write!(f, "{command}"),
            (None, Some(membership)) => write!(f, "membership {membership}"),
            (Some(command), Some(membership)) => {
                write!(f, "{command} with membership {membership}")
            }
        }
    }
}

/// The result of applying one entry, returned by the leader's `client_write`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ApplyReply {
    /// Cluster time after the entry, in milliseconds since 1970; 0 for an entry without a command.
    pub time_ms: u64,
    /// The outcome of each txn, in batch order. Empty for an entry without a batch.
    pub outcomes: Vec<Outcome>,
}

/// A member's name and address in Raft's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerNode {
    /// The node's stable name.
    pub name: String,
    /// host:port of its peer listener.
    pub peer: String,
}

impl fmt::Display for PeerNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.name, self.peer)
    }
}
