//! Why a request of the library has no result.

use conclave_kms::Exception;
use conclave_pkcs11_wire::WireError;
use cryptoki_sys::{
    CK_RV, CKR_ARGUMENTS_BAD, CKR_DEVICE_ERROR, CKR_ENCRYPTED_DATA_INVALID, CKR_FUNCTION_REJECTED,
};

use crate::cluster::CallError;

/// PKCS#11 has no error texts, so the program gets the code, and the agent's log the reason.
#[derive(Debug)]
pub struct Failure {
    /// A constant `CKR_…`.
    pub code: CK_RV,
    /// With the next step. Never quotes the request's data.
    pub reason: String,
}

impl Failure {
    pub(super) fn new(code: CK_RV, reason: impl Into<String>) -> Self {
        Self { code, reason: reason.into() }
    }
}

impl From<WireError> for Failure {
    fn from(error: WireError) -> Self {
        let advice =
            "only the PKCS#11 library can use this socket; if it is newer, restart the agent";
        Self::new(CKR_ARGUMENTS_BAD, format!("{error}; {advice}"))
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        if error.is_outage() {
            return Self::new(CKR_DEVICE_ERROR, format!("{error} (see `conclave status`)"));
        }
        if error.is(Exception::InvalidCiphertext) {
            let advice = "check the key and the hash function of OAEP";
            return Self::new(CKR_ENCRYPTED_DATA_INVALID, format!("{error} ({advice})"));
        }
        let command = if error.is(Exception::AccessDenied) { "who-can" } else { "describe" };
        Self::new(CKR_FUNCTION_REJECTED, format!("{error} (see `conclave key {command}`)"))
    }
}
