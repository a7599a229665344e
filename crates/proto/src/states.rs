//! The states of links, certificates, the issuing CA and drills.

use crate::record::DrillResult;
use crate::text_enum::text_enum;
use crate::v1::{CertificateInfo, GetIssuingCaResponse, LinkStatus};

text_enum! {
    /// The state of a link in a listing, which depends on the approvals of both sides.
    LinkCondition {
        Active = "active",
        /// The operators of the other domain have yet to add the link.
        Waiting = "waiting",
        Suspended = "suspended",
        Removed = "removed",
        /// Active, but the other domain does not answer. Clients derive this state.
        Broken = "broken",
        /// Active, but the leader has not reported on the link. Clients derive this state.
        Unknown = "unknown",
    }
}

text_enum! {
    /// The state of an entry in the inventory of certificates.
    CertificateState {
        Valid = "valid",
        /// Valid, but out of use since a renewal. Clients derive this state.
        Replaced = "replaced",
        Expired = "expired",
        Revoked = "revoked",
        PrincipalRemoved = "principal-removed",
        /// An open enrolment token.
        Token = "token",
        UsedToken = "used-token",
        EndedToken = "ended-token",
        /// Works again if the rights behind the token come back.
        SuspendedToken = "suspended-token",
    }
}

text_enum! {
    /// The state of a domain's issuing CA.
    CaState {
        /// The domain has never had an issuing CA.
        Absent = "none",
        Active = "active",
        Retired = "retired",
    }
}

text_enum! {
    /// How a drill has ended.
    DrillVerdict {
        Succeeded = "succeeded",
        Failed = "failed",
        Interrupted = "interrupted",
        /// The preflight has refused the drill.
        Blocked = "blocked",
    }
}

impl LinkStatus {
    pub fn is_in(&self, state: LinkCondition) -> bool {
        self.state == state.as_str()
    }
}

impl CertificateInfo {
    pub fn is_in(&self, state: CertificateState) -> bool {
        self.state == state.as_str()
    }
}

impl GetIssuingCaResponse {
    pub fn is_in(&self, state: CaState) -> bool {
        self.state == state.as_str()
    }
}

impl DrillResult {
    pub fn has_verdict(&self, verdict: DrillVerdict) -> bool {
        self.verdict == verdict.as_str()
    }
}
