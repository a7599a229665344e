//! Size limits of policy documents.

/// Maximum size of a document in bytes, as in AWS KMS.
pub const POLICY_BYTES_MAX: usize = 32 << 10;
/// Maximum number of statements in a policy. Evaluating a request visits every statement.
pub const STATEMENTS_MAX: usize = 100;
/// Maximum number of principals, actions or resources in a statement, and of values in a condition.
pub const VALUES_MAX: usize = 1000;
