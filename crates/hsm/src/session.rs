//! The operations of a logged-in session: wrap, unwrap, destroy and list.
//!
//! To *wrap* is to encrypt a small secret, such as a node's share of the root key, under a key in
//! the token. All calls block, so a node makes the calls on its HSM worker thread.

use std::cell::Cell;
use std::sync::Arc;

use conclave_crypto::Secret;
use cryptoki::session::{Session, SessionState};
use cryptoki::slot::Slot;

use crate::clock::CallClock;
use crate::description::{TokenDescription, describe};
use crate::error::HsmError;
use crate::label::KeyLabel;
use crate::module::Module;
use crate::settings::{IvSource, TokenSelector};
use crate::wrapped::{self, AAD_LEN_MAX, PLAINTEXT_LEN_MAX, RSA_PLAINTEXT_LEN_MAX};
use crate::wrapping::{AesGcm, Keys, RsaOaep, WrapMechanism};

/// A logged-in session. Dropping the value closes the session and finalizes the module.
pub struct TokenSession {
    /// Always `Some` until `drop`, which closes the session before the module is finalized.
    session: Option<Session>,
    module: Module,
    slot: Slot,
    description: TokenDescription,
    mechanism: WrapMechanism,
    iv: IvSource,
    clock: Arc<CallClock>,
    has_used_rsa_key: Cell<bool>,
}

impl TokenSession {
    pub(crate) fn new(
        session: Session,
        module: Module,
        slot: Slot,
        description: TokenDescription,
        mechanism: WrapMechanism,
        iv: IvSource,
        clock: Arc<CallClock>,
    ) -> Self {
        let (session, has_used_rsa_key) = (Some(session), Cell::new(false));
        Self { session, module, slot, description, mechanism, iv, clock, has_used_rsa_key }
    }

    /// The description of the token at the time of the login.
    pub fn description(&self) -> &TokenDescription {
        &self.description
    }

    /// The mechanism of [`TokenSession::wrap`]. Unwrapping follows the format of the input.
    pub fn mechanism(&self) -> WrapMechanism {
        self.mechanism
    }

    /// Whether the next request needs a new session. tpm2-pkcs11 keeps every used key in the TPM
    /// until the session ends, and a TPM then has no room to generate the next key.
    pub(crate) fn is_spent(&self) -> bool {
        self.has_used_rsa_key.get()
    }

    /// Encrypts `plaintext` under the key with `label`, bound to `aad`. Generates the key if
    /// needed, and verifies the result with a trial decryption.
    ///
    /// # Errors
    /// [`HsmError`]. A key generated before the failure stays in the token for the next attempt.
    pub fn wrap(
        &self,
        label: &KeyLabel,
        aad: &[u8],
        plaintext: &[u8],
    ) -> Result<Vec<u8>, HsmError> {
        let plaintext_len_max = match self.mechanism {
            WrapMechanism::AesGcm => PLAINTEXT_LEN_MAX,
            WrapMechanism::RsaOaep => RSA_PLAINTEXT_LEN_MAX,
        };
        if plaintext.len() > plaintext_len_max || aad.len() > AAD_LEN_MAX {
            return Err(HsmError::TooLong { bytes: plaintext.len().max(aad.len()) });
        }
        match self.mechanism {
            WrapMechanism::AesGcm => self.aes_gcm().wrap(label, aad, plaintext),
            WrapMechanism::RsaOaep => self.rsa_oaep().wrap(label, aad, plaintext),
        }
    }

    /// Decrypts the output of [`TokenSession::wrap`] for `label` and `aad`.
    ///
    /// # Errors
    /// [`HsmError::KeyAbsent`] if the token lacks the key, [`HsmError::NotAuthentic`] if the label,
    /// `aad` or the bytes differ, or the error of a failed call.
    pub fn unwrap(&self, label: &KeyLabel, aad: &[u8], wrapped: &[u8]) -> Result<Secret, HsmError> {
        if aad.len() > AAD_LEN_MAX {
            return Err(HsmError::TooLong { bytes: aad.len() });
        }
        if let Some(parts) = wrapped::split_rsa(wrapped) {
            return self.rsa_oaep().unwrap(label, aad, &parts);
        }
        let parts = wrapped::split(wrapped).ok_or(HsmError::Malformed { bytes: wrapped.len() })?;
        self.aes_gcm().unwrap(label, aad, &parts)
    }

    /// Destroys every key with `label`. Returns whether a key existed.
    ///
    /// # Errors
    /// [`HsmError::NotDestroyed`] if the token still lists a key, or the error of a failed call.
    pub fn destroy(&self, label: &KeyLabel) -> Result<bool, HsmError> {
        let existed = self.keys().destroy(label)?;
        self.probe()?; // A removed token also has no keys.
        Ok(existed)
    }

    /// The sorted labels of the token's AES and RSA keys that start with `prefix`.
    ///
    /// # Errors
    /// The error of a failed call.
    pub fn list(&self, prefix: &str) -> Result<Vec<KeyLabel>, HsmError> {
        let labels = self.keys().list(prefix)?;
        self.probe()?; // A removed token also has no keys.
        Ok(labels)
    }

    /// Checks that the session is alive and logged in, and the token is still in the slot. A session
    /// without a login sees no private key, and gets no error.
    ///
    /// # Errors
    /// [`HsmError::Failed`] after a lost login, [`HsmError::TokenAbsent`] if the token was swapped, or the error of a failed call.
    pub fn probe(&self) -> Result<(), HsmError> {
        let state = self.clock.call(|| self.session().get_session_info())?.session_state();
        if !matches!(state, SessionState::RwUser | SessionState::RoUser) {
            let (function, code) = ("C_GetSessionInfo", "the token has ended the login");
            return Err(HsmError::Failed { function: function.to_owned(), code: code.to_owned() });
        }
        let now = describe(&self.module.token_info(self.slot)?);
        if now == self.description {
            return Ok(());
        }
        let serial = self.description.serial.clone();
        Err(HsmError::TokenAbsent { selector: TokenSelector::Serial(serial) })
    }

    fn keys(&self) -> Keys<'_> {
        Keys { session: self.session(), clock: &self.clock }
    }

    fn session(&self) -> &Session {
        self.session.as_ref().expect("only `drop` takes the session")
    }

    fn rsa_oaep(&self) -> RsaOaep<'_> {
        self.has_used_rsa_key.set(true);
        RsaOaep { keys: self.keys() }
    }

    fn aes_gcm(&self) -> AesGcm<'_> {
        AesGcm { keys: self.keys(), iv: self.iv }
    }
}

impl Drop for TokenSession {
    fn drop(&mut self) {
        // Closing the session may hang like any call, so the clock must run.
        let session = self.session.take();
        self.clock.time(|| drop(session));
    }
}
