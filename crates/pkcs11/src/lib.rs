//! A PKCS#11 2.40 library for the asymmetric keys of a cluster.
//!
//! The library runs inside another program, its *host*, so it has no thread, no credential and no
//! cryptography. `conclave agent` describes one read-only token for each key, and turns each
//! signature or decryption into one operation of the cluster. The library keeps the sessions,
//! searches the descriptions, and copies buffers.
//!
//! It must never end, signal or hang its host: no panic crosses the C boundary, every wait has a
//! time limit, and no lock is held during a wait. Start reading at `ffi`.

mod agent;
#[allow(unsafe_code, reason = "the host calls these functions with raw pointers")]
mod ffi;
mod info;
mod module;
mod operation;
mod search;
mod state;
mod unsupported;
