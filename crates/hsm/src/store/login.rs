//! A single attempt to log in, which is never the last that the token allows.

#![expect(clippy::disallowed_methods, reason = "passes the PIN to a key store's token")]

use std::path::Path;
use std::sync::Arc;

use conclave_crypto::Secret;
use cryptoki::error::{Error, RvError};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::Slot;
use cryptoki::types::RawAuthPin;

use crate::description::{TokenDescription, describe};
use crate::error::{HsmError, classify_error};
use crate::module::Module;
use crate::settings::TokenSelector;

/// A token in an initialized module. Dropping the value finalizes the module.
pub(super) struct FoundToken {
    pub(super) module: Module,
    pub(super) slot: Slot,
    pub(super) description: TokenDescription,
    pub(super) has_one_try_left: bool,
}

impl FoundToken {
    pub(super) fn find(module: &Path, selector: &TokenSelector) -> Result<Self, HsmError> {
        let module = Module::open(module, &Arc::default())?;
        let (slot, info) = module.find(selector)?;
        if info.user_pin_locked() {
            return Err(HsmError::PinLocked);
        }
        if !info.user_pin_initialized() {
            return Err(HsmError::PinNotReady);
        }
        let has_one_try_left = info.user_pin_final_try();
        Ok(Self { module, slot, description: describe(&info), has_one_try_left })
    }

    /// Returns whether the token has accepted the PIN. The login covers all sessions of the process.
    pub(super) fn log_in(&self, session: &Session, pin: &Secret) -> Result<bool, HsmError> {
        assert!(!self.has_one_try_left, "the caller refuses such a token");
        let raw = RawAuthPin::new(Box::new(pin.expose().to_vec()));
        match session.login_with_raw(UserType::User, &raw) {
            Ok(()) | Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => Ok(true),
            Err(Error::Pkcs11(
                RvError::PinIncorrect | RvError::PinInvalid | RvError::PinLenRange,
                _,
            )) => Ok(false),
            Err(error) => Err(classify_error(&error)),
        }
    }
}
