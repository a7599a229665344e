//! A PKCS#11 client that wraps a node's Shamir shares of the root key with non-extractable keys
//! in an HSM token. A node can then unwrap its share after a start, without operators. The token's
//! mechanisms decide between AES-GCM and RSA-OAEP ([`WrapMechanism`]).
//!
//! [`Connector`] and [`TokenSession`] are the blocking core. Every failure is an [`HsmError`] with
//! a [`Remedy`].
//!
//! [`Hsm`] is the node's async handle. A call into a vendor's library may hang and cannot be
//! cancelled, so a dedicated thread makes all calls, and the handle stays responsive. The thread
//! reconnects after the loss of the session, the token or the whole HSM.
//!
//! [`store`] uses the objects of a key store, which is another token than the seal's.
//!
//! The crate does not know about domains, epochs or shares: the caller provides labels and
//! associated data. The crate stores no key or PIN. Operators create tokens with the vendor's tools
//! (`docs/guides/auto-unseal.md`).

mod check;
mod clock;
mod connector;
mod description;
mod error;
mod handle;
mod label;
mod module;
mod pin;
mod session;
mod settings;
mod status;
pub mod store;
mod worker;
mod wrapped;
mod wrapping;

pub use check::{TokenCheck, check_token};
pub use connector::Connector;
pub use description::TokenDescription;
pub use error::{HsmError, Remedy};
pub use handle::Hsm;
pub use label::{KEY_LABEL_LEN_MAX, KeyLabel, KeyLabelError};
pub use pin::{PIN_LEN_MAX, PinError, PinSource};
pub use session::TokenSession;
pub use settings::{IvSource, Settings, Timing, TokenSelector};
pub use status::{HsmState, HsmStatus};
pub use wrapped::{AAD_LEN_MAX, OVERHEAD, PLAINTEXT_LEN_MAX, reencode_wrapped};
pub use wrapping::WrapMechanism;
