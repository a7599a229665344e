//! The states of links, certificates, the issuing CA and drills.

use crate::record::DrillResult;
use crate::text_enum::text_enum;
use crate::v1::{CertificateInfo, GetIssuingCaResponse, LinkStatus};

text_enum! {
    /// The state of a link in a listing, which depends on the approvals of both sides.
    LinkCondition {
        /// Both domains have added the link.
        Active = "active",
        /// The operators of the other domain have yet to add the link.
        Waiting = "waiting",
        /// Replication has stopped, and can resume.
        Suspended = "suspended",
        /// Operators have ended the link.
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
        /// Neither expired nor revoked.
        Valid = "valid",
        /// Valid, but out of use since a renewal. Clients derive this state.
        Replaced = "replaced",
        /// Past the end of its validity period.
        Expired = "expired",
        /// Refused since a revocation.
        Revoked = "revoked",
        /// Its principal no longer exists.
        PrincipalRemoved = "principal-removed",
        /// An open enrolment token.
        Token = "token",
        /// A token with which a client has enrolled.
        UsedToken = "used-token",
        /// An unused token that will never work again.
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
        /// Issues and renews certificates.
        Active = "active",
        /// Issues no more certificates.
        Retired = "retired",
    }
}

text_enum! {
    /// How a drill has ended.
    DrillVerdict {
        /// Every check has passed.
        Succeeded = "succeeded",
        /// A check has failed.
        Failed = "failed",
        /// The drill was stopped before its end.
        Interrupted = "interrupted",
        /// The preflight has refused the drill.
        Blocked = "blocked",
    }
}

impl LinkStatus {
    /// Whether the listing shows the link in `state`.
    pub fn is_in(&self, state: LinkCondition) -> bool {
        self.state == state.as_str()
    }
}

impl CertificateInfo {
    /// Whether the inventory shows the entry in `state`.
    pub fn is_in(&self, state: CertificateState) -> bool {
        self.state == state.as_str()
    }
}

impl GetIssuingCaResponse {
    /// Whether the issuing CA is in `state`.
    pub fn is_in(&self, state: CaState) -> bool {
        self.state == state.as_str()
    }
}

impl DrillResult {
    /// Whether the drill has ended with `verdict`.
    pub fn has_verdict(&self, verdict: DrillVerdict) -> bool {
        self.verdict == verdict.as_str()
    }
}
