//! The rules of access that depend on the feature level.

use conclave_policy::DenyMeaning;
use conclave_proto::Feature;

/// The meaning of a Deny at a feature level.
pub fn deny_meaning(feature_level: u32) -> DenyMeaning {
    if Feature::AwsDenies.is_in(feature_level) {
        DenyMeaning::WithAws
    } else {
        DenyMeaning::Literal
    }
}
