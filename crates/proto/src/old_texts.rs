//! The only code that decides by the wording of a message. Nodes up to version 0.4 send no causes,
//! sealed nodes of 0.5 omit one, and their texts can no longer change.

use crate::v1::{Finding, NodeStatus, SealedCause};
use crate::{Exception, MemberRole, NodeState, RefusalCause};

/// A part of the detail of a node that is not open, with its cause. The first match counts.
const SEALED_DETAILS: [(&str, SealedCause); 17] = [
    ("its HSM cannot unwrap its share", SealedCause::HsmFails),
    ("its share is under an HSM", SealedCause::HsmFails),
    ("its KMS cannot unwrap its share", SealedCause::KmsFails),
    ("its certificate has ", SealedCause::OtherRegion),
    ("self-test", SealedCause::SelfTestFailed),
    ("cannot authenticate the disk", SealedCause::UntrustedDisk),
    ("recovered, and not opened yet", SealedCause::RecoveryPending),
    ("removed from its domain", SealedCause::Removed),
    ("operators recovered the domain on another node", SealedCause::LeftBehind),
    ("excluded from the newest root key", SealedCause::NoShare),
    ("holds no share", SealedCause::NoShare),
    ("lacks its share of root key", SealedCause::NoShare),
    ("fenced until", SealedCause::Fenced),
    ("waiting for its HSM", SealedCause::Unwrapping),
    ("waiting for its KMS", SealedCause::Unwrapping),
    ("node shares of root key", SealedCause::NeedsNodeShares),
    ("waiting for the domain's records", SealedCause::NoShare),
];

impl NodeStatus {
    /// Why the node is sealed or share-ready, whatever its version. `Unspecified` in the other
    /// states, and for a cause that this version does not know.
    pub fn why_sealed(&self) -> SealedCause {
        let usual = match self.node_state() {
            Some(NodeState::Sealed) if self.has_role(MemberRole::Recovered) => {
                SealedCause::RecoveryPending
            }
            Some(NodeState::Sealed) => SealedCause::NeedsOperatorShares,
            Some(NodeState::ShareReady) => SealedCause::Opening,
            _ => return SealedCause::Unspecified,
        };
        if self.sealed_cause != 0 {
            return self.sealed_cause();
        }
        let found = SEALED_DETAILS.iter().find(|(text, _)| self.detail.contains(text));
        found.map_or(usual, |(_, cause)| *cause)
    }
}

impl Finding {
    /// Whether the endpoints of a broken link claim another id than `domain_id`, in hexadecimal.
    pub fn contradicts(&self, domain_id: &str) -> bool {
        match self.contradicted_id.as_str() {
            "" => self.detail.contains(&format!("but the link has {domain_id}")),
            contradicted => contradicted == domain_id,
        }
    }
}

impl RefusalCause {
    /// The cause of a refusal with the error `name`. `header` is the value of
    /// [`CAUSE_HEADER`](crate::CAUSE_HEADER); `message` counts only without the header.
    pub fn of(header: Option<&str>, name: &str, message: &str) -> Option<Self> {
        if let Some(header) = header {
            return Self::parse(header);
        }
        let begins = |text: &str| message.starts_with(text);
        let has = |text: &str| message.contains(text);
        Some(match Exception::parse(name)? {
            // Such a message names its own next step.
            Exception::NotFound if has("`conclave ") => return None,
            Exception::NotFound if begins("Principal") => Self::UnknownPrincipal,
            Exception::NotFound if begins("Alias") => Self::UnknownAlias,
            Exception::NotFound if begins("Grant") => Self::UnknownGrant,
            Exception::NotFound if begins("Key material") => Self::UnknownKeyMaterial,
            Exception::NotFound if begins("Key") || begins("Invalid") => Self::UnknownKey,
            Exception::UnsupportedOperation if has("is not a multi-region primary key.") => {
                Self::NotPrimary
            }
            Exception::InvalidState if has("is lost, first run `conclave link remove") => {
                Self::PrimaryNotLost
            }
            Exception::InvalidState if has("has no active issuing CA") => Self::NoIssuingCa,
            Exception::KeyUnavailable if has("recover admit-clients") => Self::ClientsHeld,
            Exception::Unspecified if has("recovered, and not opened yet") => Self::RecoveryPending,
            Exception::Unspecified if has("older audit entries") => Self::PartialHistory,
            Exception::Unspecified if has("no record that the domain has issued") => {
                Self::UnrecordedCertificate
            }
            _ => return None,
        })
    }
}
