//! HSM errors, classified by remedy: retry later, or call an operator.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cryptoki::context::Function;
use cryptoki::error::{Error, RvError};

use crate::label::KeyLabel;
use crate::pin::{PinError, PinSource};
use crate::settings::TokenSelector;
use crate::wrapped::{AAD_LEN_MAX, PLAINTEXT_LEN_MAX, RSA_PLAINTEXT_LEN_MAX};

/// The action that resolves an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The error may be transient, so a retry is enough.
    RetryLater,
    /// The error persists until an operator changes the configuration, the token or the PIN.
    NeedsOperator,
}

/// A failure of the token or the module. No message contains a PIN or a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum HsmError {
    #[error("cannot load the PKCS#11 module {path}: {reason}; check seal.pkcs11.module and that the vendor's software is installed", path = path.display())]
    Module { path: PathBuf, reason: String },
    #[error("this process already uses the PKCS#11 module {path}, perhaps in a call that hangs; restart the node if the error persists", path = path.display())]
    ModuleInUse { path: PathBuf },
    #[error(
        "no token {selector} is present; insert the token, or check seal.pkcs11 against `pkcs11-tool --module … --list-token-slots`"
    )]
    TokenAbsent { selector: TokenSelector },
    #[error("{found} tokens {selector} are present; select one with seal.pkcs11.token_serial")]
    TokenAmbiguous { selector: TokenSelector, found: usize },
    #[error(
        "the token does not support {} for AES-GCM, nor {} for RSA-OAEP; enable one of the two sets in the token's policy, or choose an HSM from docs/reference/hsms.md", aes_gcm.join(" and "), rsa_oaep.join(" and ")
    )]
    MechanismMissing { aes_gcm: Vec<&'static str>, rsa_oaep: Vec<&'static str> },
    #[error(transparent)]
    Pin(#[from] PinError),
    #[error(
        "the token refused the PIN in {pin_source}; the node does not retry this PIN, to avoid locking the token. Correct the PIN there, and the node reads it again. If you change the token's PIN instead, restart the node"
    )]
    PinRefused { pin_source: PinSource },
    #[error(
        "one more wrong PIN locks the token, so the node does not log in; reset the counter with a manual login (`pkcs11-tool --module … --login --list-objects`), and check {pin_source}"
    )]
    PinLastTry { pin_source: PinSource },
    #[error(
        "the token's user PIN is locked; unlock it with the security officer's PIN. A TPM also locks after several power losses: wait, or run `tpm2_dictionarylockout --clear-lockout`"
    )]
    PinLocked,
    #[error(
        "the token's user PIN is not set or has expired; initialize the token and set the PIN with the vendor's tool"
    )]
    PinNotReady,
    #[error(
        "{found} keys in the token are labelled {label}; remove all but the one in use with the vendor's tool"
    )]
    DuplicateKeys { label: KeyLabel, found: usize },
    #[error(
        "the token does not hold the key {label}, which wraps this node's share; insert the original token, or replace the node with `conclave node replace`"
    )]
    KeyAbsent { label: KeyLabel },
    #[error(
        "the key {label} in the token must not be used: {cause}; remove the key if no other application needs it, and check the token's policy"
    )]
    KeyUnsuitable { label: KeyLabel, cause: &'static str },
    #[error(
        "the token still lists the key {label} after destroying it; remove the key with the vendor's tool"
    )]
    NotDestroyed { label: KeyLabel },
    #[error(
        "the token already has an object with the label {label}; `conclave hsm check` shows its fingerprint, and a further object needs another label"
    )]
    LabelTaken { label: KeyLabel },
    #[error(
        "the token cannot create {label}: {reason}; create it with the vendor's tool, as docs/reference/hsms.md describes"
    )]
    NotCreated { label: KeyLabel, reason: String },
    #[error(
        "the token has created {label}, but a key store cannot use it: {reason}. Remove it with the vendor's tool, or choose another label"
    )]
    CreatedUnfit { label: KeyLabel, reason: String },
    /// `leftover_id` is the hexadecimal `CKA_ID` of the new key, if its removal has failed.
    #[error(
        "the token does not find the new key {label} by its label, so a node could never destroy the key; {}choose an HSM from docs/reference/hsms.md", leftover_id.as_ref().map(|id| format!("remove the key with the CKA_ID {id}, and ")).unwrap_or_default()
    )]
    LabelLost { label: KeyLabel, leftover_id: Option<String> },
    #[error(
        "the share wrapped with the key {label} is damaged or belongs to another node; check the disk, then replace the node with `conclave node replace`"
    )]
    NotAuthentic { label: KeyLabel },
    #[error(
        "the HSM-wrapped share is malformed ({bytes} bytes); check the disk, then replace the node with `conclave node replace`"
    )]
    Malformed { bytes: usize },
    #[error(
        "cannot wrap {bytes} bytes: the limits are {PLAINTEXT_LEN_MAX} bytes of plaintext ({RSA_PLAINTEXT_LEN_MAX} with RSA-OAEP) and {AAD_LEN_MAX} bytes of associated data"
    )]
    TooLong { bytes: usize },
    #[error(
        "the token returned an unusable result from {function}: {reason}; check seal.pkcs11.iv and the vendor's release notes"
    )]
    Unusable { function: &'static str, reason: &'static str },
    /// A call failed permanently. `code` is the module's `CKR_…` code.
    #[error(
        "the token refuses {function}: {code}; check the token's policy and the permissions of the HSM user"
    )]
    Refused { function: String, code: String },
    /// A call failed, possibly for a transient reason. The worker opens a new session.
    #[error(
        "the HSM failed in {function}: {code}; the node retries automatically, check the HSM if the error persists"
    )]
    Failed { function: String, code: String },
    /// The worker is disconnected. `cause` is the last error.
    #[error("the HSM is not ready: {cause}")]
    NotReady { cause: Arc<HsmError> },
    #[error("still connecting to the HSM")]
    Connecting,
    /// A single call hangs.
    #[error("the HSM has not answered for {} s; check the HSM and the connection, and restart the node if other programs reach the HSM", elapsed.as_secs())]
    NotAnswering { elapsed: Duration },
    /// The calls return, but the whole request timed out.
    #[error("the HSM request timed out after {} s; the node retries automatically, check the HSM's load if the error persists", limit.as_secs())]
    TooSlow { limit: Duration },
    #[error("the HSM queue is full ({waiting} requests); try again")]
    Busy { waiting: usize },
    #[error("the HSM worker has ended; restart the node")]
    WorkerEnded,
}

impl HsmError {
    /// The action that resolves the error.
    pub fn remedy(&self) -> Remedy {
        match self {
            Self::TokenAbsent { .. }
            | Self::Failed { .. }
            | Self::Connecting
            | Self::NotAnswering { .. }
            | Self::TooSlow { .. }
            | Self::Busy { .. } => Remedy::RetryLater,
            Self::NotReady { cause } => cause.remedy(),
            Self::Module { .. }
            | Self::ModuleInUse { .. }
            | Self::TokenAmbiguous { .. }
            | Self::MechanismMissing { .. }
            | Self::Pin(_)
            | Self::PinRefused { .. }
            | Self::PinLastTry { .. }
            | Self::PinLocked
            | Self::PinNotReady
            | Self::DuplicateKeys { .. }
            | Self::KeyAbsent { .. }
            | Self::KeyUnsuitable { .. }
            | Self::NotDestroyed { .. }
            | Self::LabelTaken { .. }
            | Self::NotCreated { .. }
            | Self::CreatedUnfit { .. }
            | Self::LabelLost { .. }
            | Self::NotAuthentic { .. }
            | Self::Malformed { .. }
            | Self::TooLong { .. }
            | Self::Unusable { .. }
            | Self::Refused { .. }
            | Self::WorkerEnded => Remedy::NeedsOperator,
        }
    }

    /// Whether the operation may succeed on a new connection.
    pub(crate) fn needs_reconnect(&self) -> bool {
        matches!(self, Self::Failed { .. } | Self::TokenAbsent { .. })
    }
}

/// The default classification of a failed call. Callers with more context match on the code first.
pub(crate) fn classify_error(error: &Error) -> HsmError {
    let Error::Pkcs11(code, function) = error else {
        return match error {
            Error::NullFunctionPointer => HsmError::Refused {
                function: "a call".to_owned(),
                code: "the module does not have that function".to_owned(),
            },
            // A conversion error: a returned value does not fit the expected type.
            _ => HsmError::Failed { function: "a call".to_owned(), code: error.to_string() },
        };
    };
    match code {
        RvError::PinLocked => HsmError::PinLocked,
        RvError::PinExpired | RvError::UserPinNotInitialized => HsmError::PinNotReady,
        code if is_transient(*code) => {
            HsmError::Failed { function: function_name(*function), code: code_name(*code) }
        }
        code => HsmError::Refused { function: function_name(*function), code: code_name(*code) },
    }
}

/// The function's name in the PKCS#11 standard, for example `C_EncryptInit`.
fn function_name(function: Function) -> String {
    format!("C_{function:?}")
}

/// The code's name in the PKCS#11 standard, for example `CKR_DEVICE_ERROR`. `cryptoki` would print
/// a whole paragraph.
fn code_name(code: RvError) -> String {
    match code {
        RvError::VendorDefined(code) | RvError::UnknownErrorCode(code) => format!("{code:#010x}"),
        code => {
            let mut name = "CKR".to_owned();
            for letter in format!("{code:?}").chars() {
                if letter.is_ascii_uppercase() {
                    name.push('_');
                }
                name.push(letter.to_ascii_uppercase());
            }
            name
        }
    }
}

/// Whether a failure may end with a new session, or when the HSM is back. Unknown codes count as
/// transient, because vendor codes mostly concern the connection.
fn is_transient(code: RvError) -> bool {
    !matches!(
        code,
        RvError::ActionProhibited
            | RvError::ArgumentsBad
            | RvError::AttributeReadOnly
            | RvError::AttributeSensitive
            | RvError::AttributeTypeInvalid
            | RvError::AttributeValueInvalid
            | RvError::BufferTooSmall
            | RvError::CantLock
            | RvError::DeviceMemory
            | RvError::FipsSelfTestFailed
            | RvError::FunctionNotSupported
            | RvError::KeyFunctionNotPermitted
            | RvError::KeySizeRange
            | RvError::KeyTypeInconsistent
            | RvError::MechanismInvalid
            | RvError::MechanismParamInvalid
            | RvError::NeedToCreateThreads
            | RvError::SessionReadOnly
            | RvError::TemplateIncomplete
            | RvError::TemplateInconsistent
            | RvError::TokenWriteProtected
            | RvError::UserTypeInvalid
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_named_as_the_standard_names_them() {
        let failed = |code| classify_error(&Error::Pkcs11(code, Function::EncryptInit)).to_string();
        assert!(failed(RvError::DeviceRemoved).contains("C_EncryptInit: CKR_DEVICE_REMOVED"));
        assert!(failed(RvError::VendorDefined(0x8000_0102)).contains("0x80000102"));
    }

    #[test]
    fn transient_errors_are_distinguished_from_permanent_errors() {
        let remedy = |code| classify_error(&Error::Pkcs11(code, Function::Decrypt)).remedy();
        for code in [
            RvError::DeviceError,
            RvError::DeviceRemoved,
            RvError::TokenNotPresent,
            RvError::SessionHandleInvalid,
            RvError::SessionClosed,
            RvError::UserNotLoggedIn,
            RvError::CryptokiNotInitialized,
            RvError::GeneralError,
            RvError::FunctionFailed,
            RvError::OperationActive,
            RvError::VendorDefined(0x8000_0001),
        ] {
            assert_eq!(remedy(code), Remedy::RetryLater, "{code:?}");
        }
        for code in [
            RvError::PinLocked,
            RvError::PinExpired,
            RvError::UserPinNotInitialized,
            RvError::MechanismInvalid,
            RvError::KeyFunctionNotPermitted,
            RvError::TokenWriteProtected,
        ] {
            assert_eq!(remedy(code), Remedy::NeedsOperator, "{code:?}");
        }
        let waiting = HsmError::NotReady { cause: Arc::new(HsmError::PinLocked) };
        assert_eq!(waiting.remedy(), Remedy::NeedsOperator);
    }
}
