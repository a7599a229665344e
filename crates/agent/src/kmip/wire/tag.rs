//! The tags that the agent reads or writes.

use std::fmt;

/// The first byte of the standard's tags. Vendors have 0x54.
const STANDARD: u8 = 0x42;

/// The three bytes that say what an item means.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Tag(pub [u8; 3]);

impl Tag {
    const fn standard(number: u16) -> Self {
        let [high, low] = number.to_be_bytes();
        Self([STANDARD, high, low])
    }

    pub(in crate::kmip) fn is_standard(self) -> bool {
        self.0[0] == STANDARD
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => f.write_str(&name.to_lowercase().replace('_', " ")),
            None => write!(f, "0x{}", hex::encode_upper(self.0)),
        }
    }
}

impl fmt::Debug for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

macro_rules! tags {
    ($($name:ident = $number:literal,)*) => {
        impl Tag {
            $(
                /// The standard's tag of this name.
                pub const $name: Self = Self::standard($number);
            )*

            fn name(self) -> Option<&'static str> {
                match self {
                    $(Self::$name => Some(stringify!($name)),)*
                    _ => None,
                }
            }
        }
    };
}

tags! {
    ATTRIBUTE = 0x08,
    ATTRIBUTE_INDEX = 0x09,
    ATTRIBUTE_NAME = 0x0A,
    ATTRIBUTE_VALUE = 0x0B,
    AUTHENTICATION = 0x0C,
    BATCH_COUNT = 0x0D,
    BATCH_ERROR_CONTINUATION_OPTION = 0x0E,
    BATCH_ITEM = 0x0F,
    BLOCK_CIPHER_MODE = 0x11,
    COMPROMISE_OCCURRENCE_DATE = 0x21,
    CREDENTIAL = 0x23,
    CREDENTIAL_TYPE = 0x24,
    CREDENTIAL_VALUE = 0x25,
    CRITICALITY_INDICATOR = 0x26,
    CRYPTOGRAPHIC_ALGORITHM = 0x28,
    CRYPTOGRAPHIC_LENGTH = 0x2A,
    CRYPTOGRAPHIC_PARAMETERS = 0x2B,
    DIGEST_VALUE = 0x35,
    HASHING_ALGORITHM = 0x38,
    IV_COUNTER_NONCE = 0x3D,
    KEY = 0x3F,
    KEY_BLOCK = 0x40,
    KEY_COMPRESSION_TYPE = 0x41,
    KEY_FORMAT_TYPE = 0x42,
    KEY_MATERIAL = 0x43,
    KEY_VALUE = 0x45,
    KEY_WRAPPING_DATA = 0x46,
    KEY_WRAPPING_SPECIFICATION = 0x47,
    MAXIMUM_ITEMS = 0x4F,
    MAXIMUM_RESPONSE_SIZE = 0x50,
    MESSAGE_EXTENSION = 0x51,
    NAME = 0x53,
    NAME_TYPE = 0x54,
    NAME_VALUE = 0x55,
    OBJECT_TYPE = 0x57,
    OPAQUE_DATA_TYPE = 0x59,
    OPAQUE_DATA_VALUE = 0x5A,
    OPAQUE_OBJECT = 0x5B,
    OPERATION = 0x5C,
    PADDING_METHOD = 0x5F,
    PROTOCOL_VERSION = 0x69,
    PROTOCOL_VERSION_MAJOR = 0x6A,
    PROTOCOL_VERSION_MINOR = 0x6B,
    QUERY_FUNCTION = 0x74,
    REQUEST_HEADER = 0x77,
    REQUEST_MESSAGE = 0x78,
    REQUEST_PAYLOAD = 0x79,
    RESPONSE_HEADER = 0x7A,
    RESPONSE_MESSAGE = 0x7B,
    RESPONSE_PAYLOAD = 0x7C,
    RESULT_MESSAGE = 0x7D,
    RESULT_REASON = 0x7E,
    RESULT_STATUS = 0x7F,
    REVOCATION_REASON = 0x81,
    REVOCATION_REASON_CODE = 0x82,
    SECRET_DATA = 0x85,
    SECRET_DATA_TYPE = 0x86,
    STORAGE_STATUS_MASK = 0x8E,
    SYMMETRIC_KEY = 0x8F,
    TEMPLATE_ATTRIBUTE = 0x91,
    TIME_STAMP = 0x92,
    UNIQUE_BATCH_ITEM_ID = 0x93,
    UNIQUE_IDENTIFIER = 0x94,
    USERNAME = 0x99,
    VENDOR_IDENTIFICATION = 0x9D,
    PASSWORD = 0xA1,
    OBJECT_GROUP_MEMBER = 0xAC,
    DATA = 0xC2,
    RANDOM_IV = 0xC5,
    IV_LENGTH = 0xCD,
    TAG_LENGTH = 0xCE,
    OFFSET_ITEMS = 0xD4,
    LOCATED_ITEMS = 0xD5,
    CORRELATION_VALUE = 0xD6,
    INIT_INDICATOR = 0xD7,
    FINAL_INDICATOR = 0xD8,
    KEY_WRAP_TYPE = 0xF8,
    AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA = 0xFE,
    AUTHENTICATED_ENCRYPTION_TAG = 0xFF,
    REPLACE_EXISTING = 0x124,
}
