//! The DigestInfo of an RSA signature, which the library builds and the agent parses.

use cryptoki_sys::{CK_MECHANISM_TYPE, CKM_SHA256, CKM_SHA384, CKM_SHA512};

/// What precedes a digest of `hash` in the input of `CKM_RSA_PKCS`; from RFC 8017, 9.2.
pub fn digest_info_prefix(hash: CK_MECHANISM_TYPE) -> Option<&'static [u8; 19]> {
    match hash {
        CKM_SHA256 => {
            Some(b"\x30\x31\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x01\x05\x00\x04\x20")
        }
        CKM_SHA384 => {
            Some(b"\x30\x41\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x02\x05\x00\x04\x30")
        }
        CKM_SHA512 => {
            Some(b"\x30\x51\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x03\x05\x00\x04\x40")
        }
        _ => None,
    }
}
