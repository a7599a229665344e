//! What a request needs from people.

use crate::engine::authorize::check::Check;

/// What a request needs, and what its approvers get to see.
pub(in crate::engine::authorize) struct Demand<'a> {
    pub(in crate::engine::authorize) checks: &'a [Check],
    /// The policies in the request.
    pub(in crate::engine::authorize) documents: Vec<String>,
    pub(in crate::engine::authorize) needs_second_person: bool,
    /// The approvers who must agree, whatever the policies say.
    pub(in crate::engine::authorize) approvals_min: u32,
    /// Stored documents on which the approval depends, each with the name of its parameter.
    pub(in crate::engine::authorize) state: Vec<(String, String)>,
    /// See `Delegation`.
    pub(in crate::engine::authorize) steps: Vec<Vec<u8>>,
}
