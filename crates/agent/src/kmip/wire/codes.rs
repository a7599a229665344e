//! The values of the standard's enumerations.

use super::version::Version;

macro_rules! operations {
    ($($name:ident = $code:literal since $version:ident,)*) => {
        /// An operation that the agent serves.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(in crate::kmip) enum Operation {
            $($name = $code,)*
        }

        impl Operation {
            pub(in crate::kmip) const ALL: &[Self] = &[$(Self::$name,)*];

            /// The first version that has the operation.
            pub(in crate::kmip) fn since(self) -> Version {
                match self {
                    $(Self::$name => Version::$version,)*
                }
            }
        }
    };
}

operations! {
    Create = 0x01 since V1_0,
    Register = 0x03 since V1_0,
    Locate = 0x08 since V1_0,
    Get = 0x0A since V1_0,
    GetAttributes = 0x0B since V1_0,
    GetAttributeList = 0x0C since V1_0,
    AddAttribute = 0x0D since V1_0,
    ModifyAttribute = 0x0E since V1_0,
    DeleteAttribute = 0x0F since V1_0,
    Activate = 0x12 since V1_0,
    Revoke = 0x13 since V1_0,
    Destroy = 0x14 since V1_0,
    Query = 0x18 since V1_0,
    DiscoverVersions = 0x1E since V1_1,
    Encrypt = 0x1F since V1_2,
    Decrypt = 0x20 since V1_2,
}

impl Operation {
    pub(in crate::kmip) fn from_code(code: u32) -> Option<Self> {
        Self::ALL.iter().copied().find(|operation| *operation as u32 == code)
    }
}

pub(in crate::kmip) mod object_type {
    pub(in crate::kmip) const SYMMETRIC_KEY: u32 = 2;
    pub(in crate::kmip) const SECRET_DATA: u32 = 7;
    pub(in crate::kmip) const OPAQUE_OBJECT: u32 = 8;
}

pub(in crate::kmip) mod key_format {
    pub(in crate::kmip) const RAW: u32 = 1;
    pub(in crate::kmip) const OPAQUE: u32 = 2;
    pub(in crate::kmip) const TRANSPARENT_SYMMETRIC_KEY: u32 = 7;
}

/// The bits of the Cryptographic Usage Mask.
pub(in crate::kmip) mod usage {
    pub(in crate::kmip) const ENCRYPT: i32 = 0x04;
    pub(in crate::kmip) const DECRYPT: i32 = 0x08;
}

/// The Cryptographic Algorithm of all symmetric keys.
pub(in crate::kmip) const AES: u32 = 3;
