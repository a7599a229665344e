//! The operations of a logged-in session: wrap, unwrap, destroy and list.
//!
//! To *wrap* is to encrypt a small secret, such as a node's share of the root key, with AES-GCM in
//! the token (`C_Encrypt`, not `C_WrapKey`).
//!
//! All calls block, so a node makes the calls on its HSM worker thread. The only retry is in
//! `unwrap`, for tokens that do not distinguish a device failure from a wrong ciphertext.

use std::sync::Arc;

use conclave_crypto::{Entropy, Secret, SystemEntropy};
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::session::{Session, SessionState};
use cryptoki::slot::Slot;
use cryptoki::types::Ulong;

use crate::clock::CallClock;
use crate::description::{TokenDescription, describe};
use crate::error::{HsmError, classify_error};
use crate::keys::{Keys, TokenKey};
use crate::label::KeyLabel;
use crate::module::Module;
use crate::settings::{IvSource, TokenSelector};
use crate::wrapped::{self, AAD_LEN_MAX, IV_LEN, PLAINTEXT_LEN_MAX, TAG_LEN};

/// The length of the GCM tag. PKCS#11 counts in bits.
const TAG_BITS: Ulong = Ulong::new(128);

/// A logged-in session. Dropping the value closes the session and finalizes the module.
pub struct TokenSession {
    /// Always `Some` until `drop`, which closes the session before the module is finalized.
    session: Option<Session>,
    module: Module,
    slot: Slot,
    description: TokenDescription,
    iv: IvSource,
    clock: Arc<CallClock>,
}

impl TokenSession {
    pub(crate) fn new(
        session: Session,
        module: Module,
        slot: Slot,
        description: TokenDescription,
        iv: IvSource,
        clock: Arc<CallClock>,
    ) -> Self {
        Self { session: Some(session), module, slot, description, iv, clock }
    }

    /// The description of the token at the time of the login.
    pub fn description(&self) -> &TokenDescription {
        &self.description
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
        if plaintext.len() > PLAINTEXT_LEN_MAX || aad.len() > AAD_LEN_MAX {
            return Err(HsmError::TooLong { bytes: plaintext.len().max(aad.len()) });
        }
        let key = self.keys().find_or_generate(label)?;
        let (iv, ciphertext) = self.encrypt(&key, aad, plaintext)?;
        let decrypted =
            self.decrypt(&key, &iv, aad, &ciphertext).map_err(|error| classify_error(&error))?;
        if !decrypted.ct_eq(plaintext) {
            return Err(HsmError::Unusable {
                function: "C_Decrypt",
                reason: "the decrypted data differs from the plaintext",
            });
        }
        Ok(wrapped::join(&key.id, &iv, &ciphertext))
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
        let parts = wrapped::split(wrapped).ok_or(HsmError::Malformed { bytes: wrapped.len() })?;
        let key = self.keys().find_by_id(label, parts.key_id)?;
        let decrypt = || self.decrypt(&key, &parts.iv, aad, parts.ciphertext);
        let error = match decrypt() {
            Ok(secret) => return Ok(secret),
            Err(error) => error,
        };
        let not_authentic = HsmError::NotAuthentic { label: label.clone() };
        if means_not_authentic(&error) {
            return Err(not_authentic);
        }
        if !may_mean_not_authentic(&error) {
            return Err(classify_error(&error));
        }
        // SoftHSM and other tokens return a single code for a wrong tag and for a device failure.
        // If the key works for test data and still fails for the input, the input is wrong.
        if self.self_test(&key).is_err() {
            return Err(classify_error(&error));
        }
        decrypt().map_err(|again| {
            if may_mean_not_authentic(&again) { not_authentic } else { classify_error(&again) }
        })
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

    /// The sorted labels of the token's AES keys that start with `prefix`.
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

    fn encrypt(
        &self,
        key: &TokenKey,
        aad: &[u8],
        plaintext: &[u8],
    ) -> Result<([u8; IV_LEN], Vec<u8>), HsmError> {
        let mut iv = [0; IV_LEN];
        if self.iv == IvSource::Node {
            SystemEntropy.fill(&mut iv);
        }
        let chosen = iv;
        let ciphertext = self.clock.call(|| {
            let params = GcmParams::new(&mut iv, aad, TAG_BITS)?;
            self.session().encrypt(&Mechanism::AesGcm(params), key.handle, plaintext)
        })?;
        let unusable = |reason| Err(HsmError::Unusable { function: "C_Encrypt", reason });
        match self.iv {
            IvSource::Token if iv == [0; IV_LEN] => unusable("the token did not generate the IV"),
            IvSource::Node if iv != chosen => {
                unusable("the token generated its own IV (set seal.pkcs11.iv = \"token\")")
            }
            _ if ciphertext.len() != plaintext.len() + TAG_LEN => {
                unusable("the ciphertext has the wrong length for AES-GCM with a 16-byte tag")
            }
            _ => Ok((iv, ciphertext)),
        }
    }

    fn decrypt(
        &self,
        key: &TokenKey,
        iv: &[u8; IV_LEN],
        aad: &[u8],
        ciphertext: &[u8],
    ) -> Result<Secret, Error> {
        let mut iv = *iv;
        self.clock.time(|| {
            let params = GcmParams::new(&mut iv, aad, TAG_BITS)?;
            let plaintext =
                self.session().decrypt(&Mechanism::AesGcm(params), key.handle, ciphertext)?;
            Ok(Secret::from_vec(plaintext))
        })
    }

    /// Encrypts and decrypts test data.
    fn self_test(&self, key: &TokenKey) -> Result<(), HsmError> {
        let (iv, ciphertext) = self.encrypt(key, b"conclave/probe", &[0; 16])?;
        self.decrypt(key, &iv, b"conclave/probe", &ciphertext)
            .map(drop)
            .map_err(|error| classify_error(&error))
    }
}

impl Drop for TokenSession {
    fn drop(&mut self) {
        // Closing the session may hang like any call, so the clock must run.
        let session = self.session.take();
        self.clock.time(|| drop(session));
    }
}

/// `CKR_AEAD_DECRYPT_FAILED` of PKCS#11 3.0. `cryptoki` has no name for the code.
const AEAD_DECRYPT_FAILED: u64 = 0x35;

/// Whether the code says that the ciphertext is wrong.
fn means_not_authentic(error: &Error) -> bool {
    matches!(
        error,
        Error::Pkcs11(
            RvError::EncryptedDataInvalid
                | RvError::EncryptedDataLenRange
                | RvError::UnknownErrorCode(AEAD_DECRYPT_FAILED),
            _
        )
    )
}

/// Like `means_not_authentic`, but includes the generic codes that may also mean a device failure.
fn may_mean_not_authentic(error: &Error) -> bool {
    means_not_authentic(error)
        || matches!(
            error,
            Error::Pkcs11(
                RvError::GeneralError
                    | RvError::FunctionFailed
                    | RvError::DataInvalid
                    | RvError::DataLenRange
                    | RvError::SignatureInvalid
                    | RvError::DeviceError,
                _
            )
        )
}
