//! The seal state machine of a node: sealed → share-ready → open.
//!
//! Each *dealing* splits a new root key among the members (*holders*). A node stores its Shamir
//! share wrapped by its *seal*: an HSM key, or the key that the operators' shares reconstruct.
//! 1. *Sealed*: after a start, the node has only its wrapped shares.
//! 2. *Share-ready*: the HSM or the operators have unwrapped a share. The node asks its peers for
//!    their shares.
//! 3. *Open*: the node has reconstructed the root key, and takes part in Raft.
//!
//! [`NodeSeal`] does no I/O. The server reports events, and executes the returned [`SealEffect`]s
//! in order. [`SealEffect::PersistShare`] must be durable *before* the server acknowledges
//! anything. If the write fails, the server stops the node or calls
//! [`NodeSeal::on_persist_failed`]. Only the persisted shares and the applied records survive a
//! crash, and [`NodeSeal::new`] restarts from there.
//!
//! A node may have several share files. Holders store a share before Raft commits the dealing,
//! which is a *plan* until then. A committed dealing is *complete* once all holders have their
//! shares. The last complete dealing and a committed successor are the *active* dealings.
//!
//! Two rules decide when a share is deleted:
//! - The share of a plan stays until a newer dealing is committed or has begun, because the node
//!   cannot know whether the plan was committed.
//! - The share of an older dealing stays until a newer dealing is complete, *and* the node has its
//!   new share or is not a holder.
//!
//! A node collects shares for the active dealings and for later ones, because its records may be
//! old. Once a dealing is complete, a node without its root key closes.

mod errors;
mod queries;
mod share_files;
mod unseal;

use std::collections::{BTreeMap, BTreeSet};

use conclave_crypto::secret::Key;
use conclave_crypto::sharing::Share;
use conclave_proto::NodeState;

pub use errors::{CollectError, StoreShareError, UnsealError};

use crate::ids::{DomainId, EpochNumber, RaftId};
use crate::operator::OperatorKeyRecord;
use crate::operator::pool::OperatorSharePool;
use crate::rules::{Custody, ShareFacts};
use crate::shares::epoch::ShareEpoch;
use crate::shares::epochs::ShareEpochs;
use crate::shares::stored::StoredShare;

/// The progress of a node towards the root key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SealState {
    /// The node has not unwrapped its share.
    Sealed,
    /// The node has unwrapped its share, and requests the shares of the peers.
    ShareReady,
    /// The node has the root key.
    Open,
}

impl SealState {
    /// The name of the state in the status output.
    pub fn as_str(self) -> &'static str {
        let state = match self {
            Self::Sealed => NodeState::Sealed,
            Self::ShareReady => NodeState::ShareReady,
            Self::Open => NodeState::Open,
        };
        state.as_str()
    }
}

/// An action that the caller must execute.
#[derive(Debug)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum SealEffect {
    /// Write the file `shares/<epoch>`, durably.
    PersistShare { epoch: EpochNumber, bytes: Vec<u8> },
    /// Delete the file `shares/<epoch>`.
    DeleteShare { epoch: EpochNumber },
    /// Open the keyring with the reconstructed root key of `epoch`.
    Opened { epoch: EpochNumber, root: Key },
    /// Drop the keyring, because the node is no longer a member.
    DropKeyring,
    /// Drop the keyring and the root keys, which have ended. The node opens again with a newer key.
    Close,
}

/// The seal state of a node in a domain.
#[derive(Debug)]
pub struct NodeSeal {
    domain: DomainId,
    me: RaftId,
    name: String,
    /// The wrapped shares on the disk.
    shares: BTreeMap<EpochNumber, StoredShare>,
    /// The committed records, as far as this node has applied them.
    epochs: Option<ShareEpochs>,
    operator: Option<OperatorKeyRecord>,
    voters: BTreeSet<RaftId>,
    /// The last reserved epoch number, or 0.
    last_dealt: EpochNumber,
    /// The operator shares entered so far.
    pool: OperatorSharePool,
    /// Whether an operator has sealed the node. The HSM is not used until operators unseal the
    /// node.
    operator_sealed: bool,
    secrets: Secrets,
}

/// The secrets that a restart or a wipe erases.
#[derive(Debug, Default)]
struct Secrets {
    /// The node's own unwrapped and verified shares, of active dealings and of plans.
    own: BTreeMap<EpochNumber, Share>,
    /// The verified shares of peers. Wiped as soon as the root key is reconstructed.
    collected: BTreeMap<EpochNumber, BTreeMap<RaftId, Share>>,
    /// The dealings whose root key the caller has.
    opened: BTreeSet<EpochNumber>,
    /// The secrets that encrypt the disk keys in the share files. A disk key is the MAC key that
    /// authenticates the node's Raft log and snapshot.
    disk_secrets: BTreeMap<EpochNumber, Key>,
}

impl Secrets {
    /// Wipes the shares and disk secrets of the matching dealings.
    fn wipe_epochs(&mut self, is_gone: impl Fn(&EpochNumber) -> bool) {
        self.own.retain(|number, _| !is_gone(number));
        self.disk_secrets.retain(|number, _| !is_gone(number));
        self.collected.retain(|number, _| !is_gone(number));
    }
}

impl Custody for NodeSeal {
    type Dealing = ShareEpoch;

    fn me(&self) -> RaftId {
        self.me
    }

    fn records(&self) -> Option<&ShareEpochs> {
        self.epochs.as_ref()
    }

    fn is_voter(&self, member: RaftId) -> bool {
        self.voters.contains(&member)
    }

    fn share_files(&self) -> impl DoubleEndedIterator<Item = ShareFacts> {
        self.shares.iter().map(|(&number, stored)| ShareFacts {
            number,
            is_automatic: stored.share.wrap.kind().is_automatic(),
            is_unwrapped: self.secrets.own.contains_key(&number),
            after_theft: stored.after_theft,
            log_index: stored.log_index,
        })
    }

    fn roots(&self) -> impl DoubleEndedIterator<Item = EpochNumber> {
        self.secrets.opened.iter().copied()
    }
}

impl NodeSeal {
    /// A sealed node called `name`, with the shares found on its disk.
    pub fn new(
        domain: DomainId,
        me: RaftId,
        name: String,
        shares: impl IntoIterator<Item = StoredShare>,
    ) -> Self {
        let shares =
            shares.into_iter().map(|stored| (stored.plan.dealing.number, stored)).collect();
        Self {
            domain,
            me,
            name,
            shares,
            epochs: None,
            operator: None,
            voters: BTreeSet::new(),
            last_dealt: EpochNumber(0),
            pool: OperatorSharePool::default(),
            operator_sealed: false,
            secrets: Secrets::default(),
        }
    }

    /// Handles an applied operator key record.
    pub fn on_operator_key_changed(&mut self, record: OperatorKeyRecord) {
        self.operator = Some(record);
    }

    /// Handles an applied members record. Call it before [`NodeSeal::on_epochs_changed`].
    pub fn on_voters_changed(&mut self, voters: impl IntoIterator<Item = RaftId>) {
        self.voters = voters.into_iter().collect();
    }

    /// Wipes all keys and operator shares from memory. The wrapped shares stay.
    pub fn wipe(&mut self) {
        self.pool.clear();
        self.secrets = Secrets::default();
    }

    /// Handles `operator seal`: like [`NodeSeal::wipe`], but the HSM does not unseal the node
    /// again.
    pub fn seal_by_operator(&mut self) {
        self.wipe();
        self.operator_sealed = true;
    }

    /// Wipes expired operator shares.
    pub fn tick(&mut self, now_ms: u64) {
        self.pool.drop_expired(now_ms);
    }
}
