//! Whether the people who have approved a request are enough.

use crate::engine::authorize::consent::Tally;

/// The people whom a request needs, whatever the policies say.
#[derive(Debug, Clone, Copy)]
pub(super) struct Needs {
    pub(super) approvals_min: u32,
    pub(super) second_person: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Allowed,
    Lacks(Lack),
}

/// What keeps a request from being allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lack {
    /// Whether the approvers are too few for the policies or for [`Needs`]. Some policies deny
    /// with any number.
    pub(super) approvals: bool,
    pub(super) second_person: bool,
    /// Whether [`Needs`] is unmet, so the request is denied even if the policies allow it.
    pub(super) people: bool,
}

/// `policies_allow` is the policies' answer to the approvals of `tally`.
pub(super) fn judge(needs: Needs, tally: &Tally, policies_allow: bool) -> Verdict {
    let is_below_min = tally.for_policies() < needs.approvals_min;
    let approvals = is_below_min || !policies_allow;
    let second_person =
        needs.second_person && (tally.lacks_first_person || !tally.has_second_person);
    match approvals || second_person {
        true => {
            Verdict::Lacks(Lack { approvals, second_person, people: is_below_min || second_person })
        }
        false => Verdict::Allowed,
    }
}
