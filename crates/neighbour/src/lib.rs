//! Keeps a serving process alive while its neighbours hang.
//!
//! A *neighbour* is anything that a node or an agent uses but does not own, such as a mounted
//! directory, a certificate file or the reader of standard error. It usually fails for all nodes
//! at once, so no serving thread may wait for it.
//!
//! - [`Neighbour`] runs blocking calls on a few threads of their own, with a deadline.
//! - [`hanging`] names the neighbours that have missed a deadline and still do not answer.
//! - [`stderr`] queues log lines, and drops them when nobody reads.

mod calls;
pub mod stderr;

pub use calls::{DEADLINE, Neighbour, NeighbourError, hanging};
