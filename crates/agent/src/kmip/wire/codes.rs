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
    Import = 0x2A since V1_4,
}

impl Operation {
    pub(in crate::kmip) fn from_code(code: u32) -> Option<Self> {
        Self::ALL.iter().copied().find(|operation| *operation as u32 == code)
    }
}

/// The name of an operation of KMIP 1.4, served or not. Any other has only its code.
pub(in crate::kmip) fn operation_name(code: u32) -> String {
    if let Some(served) = Operation::from_code(code) {
        return format!("{served:?}");
    }
    let name = match code {
        0x02 => "CreateKeyPair",
        0x04 => "ReKey",
        0x05 => "DeriveKey",
        0x06 => "Certify",
        0x07 => "ReCertify",
        0x09 => "Check",
        0x10 => "ObtainLease",
        0x11 => "GetUsageAllocation",
        0x15 => "Archive",
        0x16 => "Recover",
        0x17 => "Validate",
        0x19 => "Cancel",
        0x1A => "Poll",
        0x1B => "Notify",
        0x1C => "Put",
        0x1D => "ReKeyKeyPair",
        0x21 => "Sign",
        0x22 => "SignatureVerify",
        0x23 => "MAC",
        0x24 => "MACVerify",
        0x25 => "RNGRetrieve",
        0x26 => "RNGSeed",
        0x27 => "Hash",
        0x28 => "CreateSplitKey",
        0x29 => "JoinSplitKey",
        0x2B => "Export",
        _ => return format!("{code:#04X}"),
    };
    name.to_owned()
}

pub(in crate::kmip) mod object_type {
    pub(in crate::kmip) const SYMMETRIC_KEY: u32 = 2;
    pub(in crate::kmip) const SECRET_DATA: u32 = 7;
    pub(in crate::kmip) const OPAQUE_OBJECT: u32 = 8;
    pub(in crate::kmip) const ALL: [u32; 3] = [SYMMETRIC_KEY, SECRET_DATA, OPAQUE_OBJECT];
}

pub(in crate::kmip) mod key_format {
    pub(in crate::kmip) const RAW: u32 = 1;
    pub(in crate::kmip) const OPAQUE: u32 = 2;
    pub(in crate::kmip) const TRANSPARENT_SYMMETRIC_KEY: u32 = 7;
}

pub(in crate::kmip) mod state {
    pub(in crate::kmip) const PRE_ACTIVE: u32 = 1;
    pub(in crate::kmip) const ACTIVE: u32 = 2;
    pub(in crate::kmip) const DEACTIVATED: u32 = 3;
    pub(in crate::kmip) const COMPROMISED: u32 = 4;
    pub(in crate::kmip) const DESTROYED: u32 = 5;
    pub(in crate::kmip) const DESTROYED_COMPROMISED: u32 = 6;
}

/// The bits of the Cryptographic Usage Mask.
pub(in crate::kmip) mod usage {
    pub(in crate::kmip) const ENCRYPT: i32 = 0x04;
    pub(in crate::kmip) const DECRYPT: i32 = 0x08;
}

/// The Cryptographic Algorithm of all symmetric keys.
pub(in crate::kmip) const AES: u32 = 3;
