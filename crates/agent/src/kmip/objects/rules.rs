//! The standard's attributes: their versions, their types, and who may set them.
//!
//! Every other name is an attribute with any number of instances of any type. So the agent stores
//! custom, obsolete and unknown attributes alike.

use crate::kmip::wire::Version::{self, V1_0, V1_1, V1_2, V1_3, V1_4};
use crate::kmip::wire::ttlv::{BOOLEAN, DATE_TIME, ENUMERATION, INTEGER, STRUCTURE, TEXT};

pub(in crate::kmip) const UNIQUE_IDENTIFIER: &str = "Unique Identifier";
pub(in crate::kmip) const NAME: &str = "Name";
pub(in crate::kmip) const OBJECT_TYPE: &str = "Object Type";
pub(in crate::kmip) const STATE: &str = "State";
pub(in crate::kmip) const ALGORITHM: &str = "Cryptographic Algorithm";
pub(in crate::kmip) const LENGTH: &str = "Cryptographic Length";
pub(in crate::kmip) const USAGE_MASK: &str = "Cryptographic Usage Mask";
pub(in crate::kmip) const PARAMETERS: &str = "Cryptographic Parameters";
pub(in crate::kmip) const INITIAL_DATE: &str = "Initial Date";
pub(in crate::kmip) const LAST_CHANGE_DATE: &str = "Last Change Date";
pub(in crate::kmip) const ACTIVATION_DATE: &str = "Activation Date";
pub(in crate::kmip) const DEACTIVATION_DATE: &str = "Deactivation Date";
pub(in crate::kmip) const COMPROMISE_DATE: &str = "Compromise Date";
pub(in crate::kmip) const COMPROMISE_OCCURRENCE_DATE: &str = "Compromise Occurrence Date";
pub(in crate::kmip) const REVOCATION_REASON: &str = "Revocation Reason";
pub(in crate::kmip) const PROCESS_START_DATE: &str = "Process Start Date";
pub(in crate::kmip) const PROTECT_STOP_DATE: &str = "Protect Stop Date";
pub(in crate::kmip) const USAGE_LIMITS: &str = "Usage Limits";
pub(in crate::kmip) const SENSITIVE: &str = "Sensitive";
pub(in crate::kmip) const EXTRACTABLE: &str = "Extractable";
pub(in crate::kmip) const ALWAYS_SENSITIVE: &str = "Always Sensitive";
pub(in crate::kmip) const NEVER_EXTRACTABLE: &str = "Never Extractable";
pub(in crate::kmip) const DIGEST: &str = "Digest";

/// Who sets an attribute, and where it is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kmip) enum Access {
    /// No client sets it. If the object has it, it follows from the stored key.
    Derived,
    /// The name of the stored key.
    Name,
    /// Setting the date changes the state.
    Transition,
    /// Stored by Revoke.
    Revocation,
    /// Given at the creation, and fixed from then on.
    Fixed,
    /// Stored, with at most one instance.
    Single,
    /// Stored, with any number of instances.
    Multiple,
}

/// What holds for all instances of an attribute.
#[derive(Clone, Copy, Debug)]
pub(in crate::kmip) struct Rule {
    /// The first version that has the attribute. Older clients fail on a name that they do not know.
    pub(in crate::kmip) since: Version,
    /// The TTLV type. `None` allows any.
    pub(in crate::kmip) type_code: Option<u8>,
    pub(in crate::kmip) access: Access,
}

impl Rule {
    pub(in crate::kmip) fn of(name: &str) -> Self {
        let typed = |since, type_code, access| Self { since, type_code: Some(type_code), access };
        let untyped = |since, access| Self { since, type_code: None, access };
        match name {
            UNIQUE_IDENTIFIER => typed(V1_0, TEXT, Access::Derived),
            OBJECT_TYPE | STATE => typed(V1_0, ENUMERATION, Access::Derived),
            INITIAL_DATE | LAST_CHANGE_DATE | COMPROMISE_DATE | "Destroy Date" | "Archive Date" => {
                typed(V1_0, DATE_TIME, Access::Derived)
            }
            DIGEST | "Lease Time" => untyped(V1_0, Access::Derived),
            "Key Value Present" => typed(V1_2, BOOLEAN, Access::Derived),
            ALWAYS_SENSITIVE | NEVER_EXTRACTABLE => typed(V1_4, BOOLEAN, Access::Derived),
            NAME => typed(V1_0, STRUCTURE, Access::Name),
            ACTIVATION_DATE | DEACTIVATION_DATE => typed(V1_0, DATE_TIME, Access::Transition),
            REVOCATION_REASON => typed(V1_0, STRUCTURE, Access::Revocation),
            COMPROMISE_OCCURRENCE_DATE => typed(V1_0, DATE_TIME, Access::Revocation),
            ALGORITHM => typed(V1_0, ENUMERATION, Access::Fixed),
            LENGTH | USAGE_MASK => typed(V1_0, INTEGER, Access::Fixed),
            "Fresh" => typed(V1_1, BOOLEAN, Access::Fixed),
            "Random Number Generator" => typed(V1_3, STRUCTURE, Access::Fixed),
            "Contact Information" | "Operation Policy Name" => typed(V1_0, TEXT, Access::Single),
            PROCESS_START_DATE | PROTECT_STOP_DATE => typed(V1_0, DATE_TIME, Access::Single),
            "Original Creation Date" => typed(V1_2, DATE_TIME, Access::Single),
            "Description" | "Comment" | "PKCS#12 Friendly Name" => {
                typed(V1_4, TEXT, Access::Single)
            }
            SENSITIVE | EXTRACTABLE => typed(V1_4, BOOLEAN, Access::Single),
            "Object Group" => typed(V1_0, TEXT, Access::Multiple),
            PARAMETERS | "Link" | "Application Specific Information" => {
                typed(V1_0, STRUCTURE, Access::Multiple)
            }
            "Alternative Name" | "Key Value Location" => typed(V1_2, STRUCTURE, Access::Multiple),
            // The standard reserves this prefix for servers.
            _ if name.starts_with("y-") => untyped(V1_0, Access::Derived),
            _ => untyped(V1_0, Access::Multiple),
        }
    }
}
