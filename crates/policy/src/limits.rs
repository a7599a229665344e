//! Limits on the size of policies and on the cost of evaluation.

/// Maximum size of a document in bytes, as in AWS KMS.
pub const POLICY_BYTES_MAX: usize = 32 << 10;
/// Maximum number of statements in a policy. Evaluating a request visits every statement.
pub const STATEMENTS_MAX: usize = 100;
/// Maximum number of principals, actions or resources in a statement, and of values in a condition.
pub const VALUES_MAX: usize = 1000;
/// Maximum work for comparing the resources and conditions of a single policy with a request. A step
/// takes a few nanoseconds, and an ordinary policy needs a few hundred steps. Beyond the limit, the
/// remaining comparisons count against the caller.
pub const MATCH_STEPS_MAX: usize = 400_000;
/// Maximum number of limits on uses in a key policy, or in all policies of a role.
pub const USE_LIMITS_MAX: usize = 4;
/// The highest number in such a limit.
pub const USES_MAX: u32 = 1_000_000_000;
