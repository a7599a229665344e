//! The rules of access that depend on the feature level.

use conclave_policy::DenyMeaning;

/// From this feature level on, a Deny also has AWS's meaning, and grants take roles with a path.
pub const AWS_MEANING_LEVEL: u32 = 2;

/// The meaning of a Deny at a feature level.
pub fn deny_meaning(feature_level: u32) -> DenyMeaning {
    if feature_level >= AWS_MEANING_LEVEL { DenyMeaning::WithAws } else { DenyMeaning::Literal }
}
