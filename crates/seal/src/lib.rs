//! The life cycle of a domain's root key: generation, Shamir sharing, share storage, share exchange
//! and reconstruction. With the root key, a node loads the [`Keyring`].
//!
//! A *domain* is one Raft group with its replicated records. The root key protects all other keys
//! of the domain, and each member stores only a Shamir share of the root key. A *dealing* generates
//! a root key and splits the key among the members. A node starts *sealed*, without keys, and is
//! *open* once the node has the root key.
//!
//! The crate is pure: no disk, no network, no clock and no randomness of its own. The server stores
//! files, sends messages and proposes txns (atomic changes of records, through Raft). The crate
//! computes the contents and verifies the responses.
//!
//! Suggested reading order:
//! 1. [`labels`]: the list of all key derivations.
//! 2. [`shares`]: a dealing of the root key, and the shares of the nodes.
//! 3. [`operator`]: the operator key, and the shares of people.
//! 4. [`init`] and [`dealing`]: the first dealing, and later dealings.
//! 5. [`exchange`] and [`node`]: the path of a node from sealed to open. [`rules`] has its decisions.
//! 6. [`keyring`]: the keys of an open node.
//! 7. [`membership`]: who may get the root key.

pub mod dealing;
pub mod exchange;
pub mod identity_key;
pub mod ids;
pub mod init;
pub mod join_token;
pub mod keyring;
pub mod labels;
pub mod membership;
pub mod node;
pub mod operator;
pub mod proof;
pub mod restart_readiness;
pub mod rules;
mod secret_free;
pub mod shares;
pub mod start_code;

pub use operator::{approval, pool, share as operator_share};
pub use shares::{delivery, kms, members, pending_wraps, stored};

pub use dealing::{Dealing, DealingInputs};
pub use identity_key::IdentityKey;
pub use ids::{DomainId, EpochNumber, OperatorGeneration, RaftId};
pub use init::{DomainInit, DomainInitInput, init_domain};
pub use join_token::JoinToken;
pub use keyring::Keyring;
pub use membership::Roster;
pub use node::{NodeSeal, SealEffect, SealState};
pub use operator::share::{OperatorShareText, OperatorSplit};
pub use operator::{OperatorKey, OperatorKeyRecord, RecoveryKind, RecoveryPublicKey};
pub use secret_free::SecretFree;
pub use shares::delivery::Delivery;
pub use shares::epoch::{HolderSecrets, ShareEpoch};
pub use shares::epochs::{DealingFacts, DealingState, ShareEpochs};
pub use shares::file_key::FileKey;
pub use shares::seal_kind::{SealId, SealKind};
pub use shares::stored::{Plan, StoredShare};
pub use shares::wrapped::WrappedShare;
pub use start_code::{StartCode, StartKeys};
