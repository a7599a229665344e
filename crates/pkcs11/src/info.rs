//! What the library says about itself, its slots, tokens and mechanisms.

use conclave_pkcs11_wire::Key;
use cryptoki_sys::{
    CK_INFO, CK_MECHANISM_INFO, CK_MECHANISM_TYPE, CK_RV, CK_SLOT_INFO, CK_TOKEN_INFO, CK_ULONG,
    CK_UNAVAILABLE_INFORMATION, CK_VERSION, CKF_REMOVABLE_DEVICE, CKF_TOKEN_INITIALIZED,
    CKF_TOKEN_PRESENT, CKF_USER_PIN_INITIALIZED, CKF_WRITE_PROTECTED, CKR_MECHANISM_INVALID,
};

use crate::slots::Token;

pub(crate) const CRYPTOKI_VERSION: CK_VERSION = CK_VERSION { major: 2, minor: 40 };
/// The limit for all tokens together. It stops a host that never closes a session.
pub(crate) const SESSIONS_MAX: CK_ULONG = 16_384;
const MANUFACTURER: &str = "Conclave";
/// Any PIN is accepted, but some hosts check the length before they send one.
const PIN_BYTES_MAX: CK_ULONG = 255;

/// The open sessions of a token.
pub(crate) struct SessionCounts {
    pub(crate) all: CK_ULONG,
    pub(crate) read_write: CK_ULONG,
}

pub(crate) fn describe_library() -> CK_INFO {
    CK_INFO {
        cryptokiVersion: CRYPTOKI_VERSION,
        manufacturerID: pad(MANUFACTURER),
        flags: 0,
        libraryDescription: pad("Keys of a Conclave agent"),
        libraryVersion: library_version(),
    }
}

pub(crate) fn describe_slot(token: &Token, is_present: bool) -> CK_SLOT_INFO {
    CK_SLOT_INFO {
        slotDescription: pad(&format!("Conclave key {}", token.label)),
        manufacturerID: pad(MANUFACTURER),
        flags: CKF_REMOVABLE_DEVICE | if is_present { CKF_TOKEN_PRESENT } else { 0 },
        hardwareVersion: library_version(),
        firmwareVersion: library_version(),
    }
}

/// The token requires no login, because the mode of the agent's socket decides who may call.
pub(crate) fn describe_token(token: &Token, sessions: &SessionCounts) -> CK_TOKEN_INFO {
    let serial = u64::from_be_bytes(token.serial);
    CK_TOKEN_INFO {
        label: pad(&token.label),
        manufacturerID: pad(MANUFACTURER),
        model: pad("agent"),
        serialNumber: pad(&format!("{serial:016x}")),
        flags: CKF_TOKEN_INITIALIZED | CKF_USER_PIN_INITIALIZED | CKF_WRITE_PROTECTED,
        ulMaxSessionCount: SESSIONS_MAX,
        ulSessionCount: sessions.all,
        ulMaxRwSessionCount: SESSIONS_MAX,
        ulRwSessionCount: sessions.read_write,
        ulMaxPinLen: PIN_BYTES_MAX,
        ulMinPinLen: 0,
        ulTotalPublicMemory: CK_UNAVAILABLE_INFORMATION,
        ulFreePublicMemory: CK_UNAVAILABLE_INFORMATION,
        ulTotalPrivateMemory: CK_UNAVAILABLE_INFORMATION,
        ulFreePrivateMemory: CK_UNAVAILABLE_INFORMATION,
        hardwareVersion: library_version(),
        firmwareVersion: library_version(),
        utcTime: pad(""),
    }
}

pub(crate) fn list_mechanisms(keys: &[&Key]) -> Vec<CK_MECHANISM_TYPE> {
    let mechanisms = keys.iter().flat_map(|key| &key.mechanisms);
    let mut kinds: Vec<_> = mechanisms.map(|mechanism| mechanism.kind).collect();
    kinds.sort_unstable();
    kinds.dedup();
    kinds
}

pub(crate) fn describe_mechanism(
    keys: &[&Key],
    kind: CK_MECHANISM_TYPE,
) -> Result<CK_MECHANISM_INFO, CK_RV> {
    let mut info = CK_MECHANISM_INFO { ulMinKeySize: CK_ULONG::MAX, ulMaxKeySize: 0, flags: 0 };
    for key in keys.iter().filter(|key| key.has_mechanism(kind)) {
        info.ulMinKeySize = info.ulMinKeySize.min(key.key_bits);
        info.ulMaxKeySize = info.ulMaxKeySize.max(key.key_bits);
        info.flags |= key.mechanism_flags;
    }
    if info.flags != 0 {
        return Ok(info);
    }
    // Java refuses PSS with a hash function that the token does not know, although it computes the
    // hash itself. So such a function is known, but it is not listed and has no capability.
    let mut mechanisms = keys.iter().flat_map(|key| &key.mechanisms);
    if kind != 0 && mechanisms.any(|mechanism| mechanism.hash == kind) {
        return Ok(CK_MECHANISM_INFO { ulMinKeySize: 0, ulMaxKeySize: 0, flags: 0 });
    }
    Err(CKR_MECHANISM_INVALID)
}

fn library_version() -> CK_VERSION {
    CK_VERSION {
        major: env!("CARGO_PKG_VERSION_MAJOR").parse().unwrap_or(u8::MAX),
        minor: env!("CARGO_PKG_VERSION_MINOR").parse().unwrap_or(u8::MAX),
    }
}

/// PKCS#11 fills its text fields with spaces.
fn pad<const LEN: usize>(text: &str) -> [u8; LEN] {
    let mut field = [b' '; LEN];
    for (place, byte) in field.iter_mut().zip(text.bytes()) {
        *place = byte;
    }
    field
}
