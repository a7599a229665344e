//! The life cycle of a domain's root key: generation, Shamir sharing, share storage, share exchange
//! and reconstruction. With the root key, a node loads the [`Keyring`].
//!
//! The crate is pure: no disk, no network, no clock and no randomness of its own. The server stores
//! files, sends messages and proposes txns. The crate computes the contents and verifies the
//! responses.
//!
//! Suggested reading order:
//! 1. [`labels`]: the list of all key derivations.
//! 2. [`shares`]: a dealing of the root key, and the shares of the nodes.
//! 3. [`operator`]: the operator key, and the shares of people.
//! 4. [`init`] and [`dealing`]: the first dealing, and later dealings.
//! 5. [`exchange`] and [`node`]: the path of a node from sealed to open.
//! 6. [`keyring`]: the keys of an open node.

pub mod approval;
pub mod dealing;
pub mod delivery;
pub mod epoch;
pub mod epochs;
pub mod exchange;
pub mod founding;
pub mod identity_key;
pub mod ids;
pub mod join_token;
pub mod keyring;
pub mod labels;
pub mod members;
pub mod node;
pub mod operator;
pub mod operator_share;
mod operator_split;
pub mod pool;
pub mod proof;
pub mod start_code;
pub mod stored;
pub mod wrapped;

pub use dealing::{Dealing, Ground};
pub use delivery::Delivery;
pub use epoch::{DealtShare, ShareEpoch};
pub use epochs::{Dealings, ShareEpochs};
pub use founding::{Founding, FoundingInput, found};
pub use identity_key::IdentityKey;
pub use ids::{DomainId, EpochNumber, OperatorGeneration, RaftId};
pub use join_token::JoinToken;
pub use keyring::Keyring;
pub use node::{Effect, NodeSeal, SealState};
pub use operator::{OperatorKey, OperatorKeyRecord};
pub use operator_share::{OperatorShareText, OperatorSplit};
pub use start_code::{StartCode, StartKeys};
pub use stored::{Plan, StoredShare};
pub use wrapped::{SealKind, WrappedShare};
