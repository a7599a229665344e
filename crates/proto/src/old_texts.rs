//! The only code that decides by the wording of a message. Nodes up to version 0.4 send no causes,
//! and their texts can no longer change.

use crate::{Exception, RefusalCause};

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
            _ => return None,
        })
    }
}
