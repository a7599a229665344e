//! Wrapping with AES-GCM in the token (`C_Encrypt`, not `C_WrapKey`).
//!
//! The only retry is in `unwrap`, for tokens that do not distinguish a device failure from a wrong
//! ciphertext.

use conclave_crypto::{Entropy, Secret, SystemEntropy};
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::types::Ulong;
use cryptoki_sys::CKR_AEAD_DECRYPT_FAILED;

use crate::error::{HsmError, classify_error};
use crate::label::KeyLabel;
use crate::settings::IvSource;
use crate::wrapped::{self, IV_LEN, TAG_LEN, WrappedParts};
use crate::wrapping::keys::{Keys, TokenKey};
use crate::wrapping::mechanism::WrapMechanism;

/// The length of the GCM tag. PKCS#11 counts in bits.
const TAG_BITS: Ulong = Ulong::new(128);

/// The AES-GCM operations of a session.
pub(crate) struct AesGcm<'a> {
    pub(crate) keys: Keys<'a>,
    pub(crate) iv: IvSource,
}

impl AesGcm<'_> {
    pub(crate) fn wrap(
        &self,
        label: &KeyLabel,
        aad: &[u8],
        plaintext: &[u8],
    ) -> Result<Vec<u8>, HsmError> {
        let key = self.keys.find_or_generate(WrapMechanism::AesGcm, label)?;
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

    pub(crate) fn unwrap(
        &self,
        label: &KeyLabel,
        aad: &[u8],
        parts: &WrappedParts<'_>,
    ) -> Result<Secret, HsmError> {
        let key = self.keys.find_by_id(WrapMechanism::AesGcm, label, parts.key_id)?;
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
        let ciphertext = self.keys.clock.call(|| {
            let params = GcmParams::new(&mut iv, aad, TAG_BITS)?;
            self.keys.session.encrypt(&Mechanism::AesGcm(params), key.handle, plaintext)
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
        self.keys.clock.time(|| {
            let params = GcmParams::new(&mut iv, aad, TAG_BITS)?;
            let plaintext =
                self.keys.session.decrypt(&Mechanism::AesGcm(params), key.handle, ciphertext)?;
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

/// Whether the code says that the ciphertext is wrong.
fn means_not_authentic(error: &Error) -> bool {
    matches!(
        error,
        Error::Pkcs11(
            RvError::EncryptedDataInvalid
                | RvError::EncryptedDataLenRange
                | RvError::UnknownErrorCode(CKR_AEAD_DECRYPT_FAILED),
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
