//! The changes by the first account that bind every account, and what the others see of them.

use crate::action::AuditAction;
use crate::parameters::{KEYS_URL, MARKED, TRUST_RULE, TWO_PERSON_ENROLMENT};

/// Whether the entry of a successful `action` belongs into the log of every account.
pub fn binds_all_accounts(action: &str) -> bool {
    common_parameters(action).is_some()
}

/// Whether every account may see the parameter `name` of such an entry.
pub(super) fn is_common_parameter(action: &str, name: &str) -> bool {
    let group = name.split_once('.').map_or(name, |(group, _)| group);
    common_parameters(action).is_some_and(|names| names.contains(&group))
}

/// Lists what may be seen, so that a new parameter stays hidden. The names of the first account's
/// people, and the keys in residency rules, are not for others.
fn common_parameters(action: &str) -> Option<&'static [&'static str]> {
    use AuditAction as A;
    Some(match AuditAction::from_name(action)? {
        A::PutAccessSettings => &[
            "Version",
            "Mode",
            "DeletionProtectionDays",
            "DeletionProtectionExcept",
            "ApprovalThreshold",
            "ApprovalLifetimeSeconds",
            "AccessKeyDays",
            "Schedule",
        ],
        A::EnableIssuingCa => {
            &["CertificateSha256", "ClientLifetimeSeconds", MARKED, TWO_PERSON_ENROLMENT]
        }
        A::PutIssuer | A::UpdateIssuerKeys => &[
            "Url",
            "Audience",
            TRUST_RULE,
            "Kids",
            "Thumbprints",
            KEYS_URL,
            "CaFingerprints",
            "KeyAgeSecondsMax",
        ],
        A::SetBackupJournal => &["Mode"],
        A::RetireIssuingCa
        | A::RemoveIssuer
        | A::UnfollowIssuer
        | A::EndIssuerSessions
        | A::PutResidencyRules => &[],
        _ => return None,
    })
}
