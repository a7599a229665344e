//! The rules of `conclave cluster up`, which makes machines and a cluster match a description.
//!
//! The command collects [`Facts`] from its directory, the machines and the cluster, asks [`plan`]
//! for the missing [`Step`]s, and carries them out. It repeats that until no step is left. A run
//! remembers almost nothing, so a repeated run finishes an interrupted one.
//!
//! The *safe* is a directory with everything that a restore needs besides the backups: the CA's key,
//! the operator shares, the description and the domain id. The principal [`SAFE`] keeps its key
//! there too, and is the second person of a site that has only one administrator.
//!
//! **Invariant:** no step wipes data, overwrites a key or a share, or undoes a removal or a
//! revocation, whatever the description lists. Only a member that the user has named is replaced.
//! `search` checks that.

mod facts;
mod first_description;
pub mod helm;
mod refusal;
mod rules;
#[cfg(test)]
mod search;
mod step;
mod upkeep;

use conclave_kms::access::BuiltInRole;
use conclave_pki::PrincipalName;

pub use self::facts::{
    AgentFacts, CertificateFacts, ClusterFacts, Facts, InitProgress, LocationFacts, MemberFacts,
    NodeFacts,
};
pub use self::first_description::first_description;
pub use self::refusal::Refusal;
pub use self::rules::{Plan, plan};
pub use self::step::Step;
pub use self::upkeep::{PersonFacts, Upkeep, plan_upkeep};
use crate::description::Description;

/// The principal whose key stays in the safe.
pub const SAFE: &str = "safe";
/// A run needs a round each to start stopped nodes or to initialize, to repair members, to make its
/// changes, and to find nothing left. One more is spare.
pub const ROUNDS_MAX: usize = 5;
/// The key that a new cluster gets for its first application.
pub const FIRST_ALIAS: &str = "alias/app";

/// The operator who acts while the safe is away, and that operator's roles.
pub fn administrator(description: &Description) -> (&PrincipalName, &[BuiltInRole]) {
    let mut clients = description.clients.iter();
    match clients.find(|client| client.roles.contains(&BuiltInRole::Operator)) {
        Some(client) if description.operator.as_ref() == SAFE => (&client.name, &client.roles),
        _ => (&description.operator, &[BuiltInRole::Operator]),
    }
}
