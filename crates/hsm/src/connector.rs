//! Opens a session and logs in. A refused PIN is never tried twice, because three wrong attempts
//! lock many tokens.

#![expect(clippy::disallowed_methods, reason = "passes the PIN to the seal's token")]

use std::sync::Arc;

use conclave_crypto::Secret;
use cryptoki::error::{Error, RvError};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::{Slot, TokenInfo};
use cryptoki::types::RawAuthPin;
use tracing::dispatcher::{Dispatch, with_default};
use tracing::warn;

use crate::clock::CallClock;
use crate::description::{TokenDescription, describe};
use crate::error::{HsmError, classify_error};
use crate::module::Module;
use crate::pin::PinReadings;
use crate::session::TokenSession;
use crate::settings::Settings;
use crate::wrapping::WrapMechanism;

/// Opens sessions with a token, one at a time.
pub struct Connector {
    settings: Settings,
    clock: Arc<CallClock>,
    /// The last PIN that the token refused.
    refused: Option<Secret>,
}

impl Connector {
    /// Creates a connector for the token in `settings`, without calling the module.
    pub fn new(settings: Settings) -> Self {
        Self::with_clock(settings, Arc::default())
    }

    pub(crate) fn with_clock(settings: Settings, clock: Arc<CallClock>) -> Self {
        Self { settings, clock, refused: None }
    }

    /// Loads and initializes the module, finds the token, chooses the mechanism and logs in. Reads
    /// the PIN again on every call, and attempts one login. A second attempt follows only for a file
    /// with two readings, and never as the last attempt that the token allows.
    ///
    /// # Errors
    /// [`HsmError`]. After [`HsmError::PinRefused`], no login is attempted until the PIN changes.
    pub fn connect(&mut self) -> Result<TokenSession, HsmError> {
        let PinReadings { likely: pin, other } = self.settings.pin.readings()?;
        if self.refused.as_ref().is_some_and(|refused| refused.ct_eq_secret(&pin)) {
            return Err(self.pin_refused());
        }
        let module = Module::open(&self.settings.module, &self.clock)?;
        let (slot, info) = module.find(&self.settings.token)?;
        let description = describe(&info);
        self.check_pin_state(&info, &description)?;
        let mechanism = self.choose_mechanism(&module, slot)?;
        let session = self.clock.call(|| module.library().open_rw_session(slot))?;
        match (self.log_in(&session, &pin), other) {
            (Ok(()), _) => {}
            (Err(HsmError::PinRefused { .. }), other) => {
                self.refused = Some(pin);
                let other = other.ok_or_else(|| self.pin_refused())?;
                self.check_pin_state(&module.find(&self.settings.token)?.1, &description)?;
                self.log_in(&session, &other)?;
                warn!(
                    source = %self.settings.pin,
                    "the PIN file is ambiguous, which costs a failed login each time; remove blank lines from the file, or use a PIN without a byte order mark"
                );
            }
            (Err(error), _) => return Err(error),
        }
        self.refused = None;
        Ok(TokenSession::new(
            session,
            module,
            slot,
            description,
            mechanism,
            self.settings.iv,
            Arc::clone(&self.clock),
        ))
    }

    /// Checks the token's PIN flags before a login attempt is spent.
    fn check_pin_state(
        &self,
        info: &TokenInfo,
        description: &TokenDescription,
    ) -> Result<(), HsmError> {
        if info.user_pin_locked() {
            return Err(HsmError::PinLocked);
        }
        if !info.user_pin_initialized() {
            return Err(HsmError::PinNotReady);
        }
        if info.user_pin_final_try() {
            return Err(HsmError::PinLastTry { pin_source: self.settings.pin.clone() });
        }
        if info.user_pin_count_low() {
            warn!(token = %description, "the HSM reports a wrong PIN since the last login; attempting a single login");
        }
        Ok(())
    }

    /// Asks for the flags of listed mechanisms only, because tpm2-pkcs11 prints an error for others.
    fn choose_mechanism(&self, module: &Module, slot: Slot) -> Result<WrapMechanism, HsmError> {
        let library = module.library();
        // `cryptoki` logs an error for every mechanism that it does not know.
        let list = || with_default(&Dispatch::none(), || library.get_mechanism_list(slot));
        let listed = self.clock.call(list)?;
        WrapMechanism::choose(|kind| {
            if !listed.contains(&kind) {
                return Ok(None);
            }
            match self.clock.time(|| library.get_mechanism_info(slot, kind)) {
                Err(Error::Pkcs11(RvError::MechanismInvalid, _)) => Ok(None),
                other => other.map(Some).map_err(|error| classify_error(&error)),
            }
        })
    }

    fn log_in(&self, session: &Session, pin: &Secret) -> Result<(), HsmError> {
        let raw = RawAuthPin::new(Box::new(pin.expose().to_vec()));
        match self.clock.time(|| session.login_with_raw(UserType::User, &raw)) {
            Ok(()) | Err(Error::Pkcs11(RvError::UserAlreadyLoggedIn, _)) => Ok(()),
            Err(Error::Pkcs11(
                RvError::PinIncorrect | RvError::PinInvalid | RvError::PinLenRange,
                _,
            )) => Err(self.pin_refused()),
            Err(error) => Err(classify_error(&error)),
        }
    }

    fn pin_refused(&self) -> HsmError {
        HsmError::PinRefused { pin_source: self.settings.pin.clone() }
    }
}
