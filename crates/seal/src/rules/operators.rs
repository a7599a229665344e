//! Which operator shares the operators may destroy.

use conclave_planted_bugs::Bug;

use crate::ids::OperatorGeneration;

/// The highest generation of which all other sets of shares are obsolete, once a share of the
/// generation `proved` has passed `operator prove`. `has_previous` says that the operator key record
/// still lists the previous generation, with which a missing member must open.
///
/// A proof never dismisses a later generation: the commit of an interrupted `operator deal` may
/// still be on its way.
pub fn obsolete_generation_max(
    proved: OperatorGeneration,
    has_previous: bool,
) -> Option<OperatorGeneration> {
    if Bug::OtherSharesDismissed.is_active() {
        return Some(OperatorGeneration(u64::MAX));
    }
    (!has_previous).then_some(proved)
}
