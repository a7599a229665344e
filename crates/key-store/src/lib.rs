//! The *device* of a key store, as one node reaches it: a PKCS#11 token, or another KMS.
//!
//! A vendor's module may crash or hang, and a call into it cannot be cancelled. So it runs in a
//! *store process*: a child from the same binary, with a socket pair as its only channel.
//!
//! | module | job |
//! |---|---|
//! | `store`, `settings` | the interface for the server |
//! | `token` | in the node: starts, watches and replaces the store process, and guards the PIN |
//! | `process` | in the store process: logs in, and runs the workers |
//! | `frame` | the messages between the two |
//! | `kms` | another KMS as the device |
//!
//! No answer of a device is cached.

mod frame;
pub mod fuzzing;
mod kms;
mod process;
mod settings;
mod store;
mod token;

pub use conclave_hsm::TokenSelector;
pub use process::{PROCESS_COMMAND, run_store_process};
pub use settings::{
    CALLS_DEFAULT, CALLS_MAX, DeviceSettings, Examination, KmsStoreSettings, Program,
    StoreSettings, TokenSettings,
};
pub use store::Store;
