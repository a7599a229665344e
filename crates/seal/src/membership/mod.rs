//! Who belongs to a domain, and who may join: the rules behind `conclave node add`.

pub mod admission;
mod roster;

pub use conclave_proto::{MemberRole, NodeState};
pub use roster::Roster;
