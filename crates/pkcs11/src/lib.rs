//! A PKCS#11 2.40 library for the asymmetric keys of a cluster.
//!
//! The library runs inside another program, its *host*, so it has no thread, no credential and no
//! private key. `conclave agent` describes the read-only tokens, and turns each signature,
//! decryption or key agreement into one operation of the cluster. The library keeps the sessions,
//! searches the descriptions, hashes messages, and copies buffers.
//!
//! It must never end, signal or hang its host: no panic crosses the C boundary, every wait has a
//! time limit, and no lock is held during a wait. Start reading at `ffi`.

mod agent;
mod derived_key;
#[allow(unsafe_code, reason = "the host calls these functions with raw pointers")]
mod ffi;
mod hashing;
mod idle_connections;
mod info;
mod module;
mod operation;
mod search;
mod slots;
mod state;
mod unsupported;
