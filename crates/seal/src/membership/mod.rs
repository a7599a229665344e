//! Who belongs to a domain, and who may join: the rules behind `conclave node add` and
//! `conclave domain set`.

pub mod admission;
mod placement;
mod recovery;
mod roster;
mod survival;

pub use conclave_proto::{MemberRole, NodeState};
pub use placement::{
    ForeignRegion, Placement, PlacementError, REGIONS_MAX, SurvivalGoal, members_parameter,
};
pub use recovery::RecoveryCheck;
pub use roster::{LastRecovery, Roster};
pub use survival::{GoalBroken, describe_fatal_zones};
