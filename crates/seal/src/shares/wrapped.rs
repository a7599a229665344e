//! A node's Shamir share of the root key at rest, wrapped by the node's *seal*: the mechanism that
//! must unwrap the share after each start.
//!
//! The `operator` seal encrypts the share with HPKE to the *recovery key*, a key pair derived
//! from the operator key. People hold the shares of the operator key, and a *generation* is a
//! version of that key. The `pkcs11` seal encrypts the share in the HSM token, the `kms` seal
//! with a data key that another KMS encrypts, and the `file` seal with a key from a file. All seals
//! bind the domain, the *epoch* (the number of the root key), the x coordinate and the node name.

use conclave_crypto::aead;
use conclave_crypto::entropy::Entropy;
use conclave_crypto::hpke::HpkeError;
use conclave_crypto::secret::{Key, Secret};
use conclave_crypto::sharing::Share;
use conclave_proto::seal;
use prost::Message;

use crate::ids::{DomainId, EpochNumber, OperatorGeneration, RaftId};
use crate::labels;
use crate::operator::{OperatorKey, OperatorKeyRecord, RecoveryKind};
use crate::shares::epoch::{ShareEpoch, ShareError};
use crate::shares::file_key::{FileKey, FileKeyCheck};
use crate::shares::kms::{EncryptedDataKey, KMS_CIPHERTEXT_LEN_MAX};
use crate::shares::seal_kind::{SealId, SealKind};

const FORMAT: u32 = 1;
/// The generation in the associated data of a share that no operator key wraps.
const NO_GENERATION: OperatorGeneration = OperatorGeneration(0);

/// The maximum length of an encoded wrapped share, in bytes. A typical share has 120 to 1,200, and
/// a KMS may return a ciphertext of 6 KiB.
pub const WRAPPED_SHARE_LEN_MAX: usize = 8192;

/// A wrapped share, validated as far as possible without unwrapping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrappedShare {
    /// The domain that the share belongs to.
    pub domain: DomainId,
    /// The dealing that the share belongs to.
    pub epoch: EpochNumber,
    /// The x coordinate of the share, 1 to 255.
    pub x: u8,
    /// The key that wraps the share.
    pub wrap: WrappingKey,
    wrapped: Vec<u8>,
}

/// Identifies the key that wraps a share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WrappingKey {
    /// The recovery key of an operator generation.
    Operator(OperatorGeneration),
    /// The HSM key for the share's epoch.
    Pkcs11,
    /// A data key that another KMS encrypts.
    Kms(EncryptedDataKey),
    /// The key in the node's key file.
    File(FileKeyCheck),
}

impl WrappingKey {
    /// The seal that the key belongs to.
    pub fn seal(&self) -> SealId {
        match self {
            Self::Operator(_) => SealId::Operator,
            Self::Pkcs11 => SealId::Pkcs11,
            Self::Kms(data_key) => SealId::Kms(data_key.key.clone()),
            Self::File(_) => SealId::File,
        }
    }

    /// The mechanism of the seal.
    pub fn kind(&self) -> SealKind {
        self.seal().kind()
    }

    fn generation(&self) -> OperatorGeneration {
        match self {
            Self::Operator(generation) => *generation,
            Self::Pkcs11 | Self::Kms(_) | Self::File(_) => NO_GENERATION,
        }
    }
}

impl WrappedShare {
    /// Encrypts the share of the node `name` to the operators.
    ///
    /// # Errors
    /// [`HpkeError`] never occurs for a record from an honest node.
    pub fn wrap_for_operators(
        operators: &OperatorKeyRecord,
        domain: DomainId,
        epoch: EpochNumber,
        (name, share): (&str, &Share),
        entropy: &mut dyn Entropy,
    ) -> Result<Self, HpkeError> {
        let wrap = WrappingKey::Operator(operators.generation);
        let info = aad(domain, epoch, share.x, &wrap, name);
        let wrapped = operators.recovery.seal(&info, share.y.as_secret(), entropy)?;
        Ok(Self { domain, epoch, x: share.x, wrap, wrapped })
    }

    /// Takes the HSM's ciphertext of the share at `x`, created with [`WrappedShare::hsm_aad`].
    pub fn from_hsm(domain: DomainId, epoch: EpochNumber, x: u8, wrapped: Vec<u8>) -> Self {
        Self { domain, epoch, x, wrap: WrappingKey::Pkcs11, wrapped }
    }

    /// The associated data for wrapping and unwrapping in the HSM of the node `name`.
    pub fn hsm_aad(domain: DomainId, epoch: EpochNumber, x: u8, name: &str) -> Vec<u8> {
        aad(domain, epoch, x, &WrappingKey::Pkcs11, name)
    }

    /// Encrypts the share of the node `name` with a new data key. `encrypted` is the KMS's
    /// ciphertext of the data key.
    pub fn wrap_for_kms(
        (data_key, encrypted): (&Key, EncryptedDataKey),
        domain: DomainId,
        epoch: EpochNumber,
        (name, share): (&str, &Share),
        entropy: &mut dyn Entropy,
    ) -> Self {
        let wrap = WrappingKey::Kms(encrypted);
        let aad = aad(domain, epoch, share.x, &wrap, name);
        let wrapped = aead::encrypt_secret(data_key, entropy, &aad, share.y.as_secret());
        Self { domain, epoch, x: share.x, wrap, wrapped }
    }

    /// Decrypts the share of the node `name` with the data key from the KMS. Everybody who may
    /// encrypt at the KMS can make such a share, so verify the result against a signed dealing.
    ///
    /// # Errors
    /// [`UnwrapError::NotAuthentic`].
    pub fn decrypt_with(&self, data_key: &Key, name: &str) -> Result<Secret, UnwrapError> {
        let aad = aad(self.domain, self.epoch, self.x, &self.wrap, name);
        aead::decrypt(data_key, &aad, &self.wrapped).map_err(|_| UnwrapError::NotAuthentic)
    }

    /// Encrypts the share of the node `name` with the key from its key file.
    pub fn wrap_for_file(
        key: &FileKey,
        domain: DomainId,
        epoch: EpochNumber,
        (name, share): (&str, &Share),
        entropy: &mut dyn Entropy,
    ) -> Self {
        let wrap = WrappingKey::File(key.check());
        let aad = aad(domain, epoch, share.x, &wrap, name);
        let wrapped =
            aead::encrypt_secret(&key.wrap_key(domain, epoch), entropy, &aad, share.y.as_secret());
        Self { domain, epoch, x: share.x, wrap, wrapped }
    }

    /// Decrypts the share of the node `name` with the key from its key file.
    ///
    /// # Errors
    /// [`UnwrapError::OtherFileKey`] if neither the key check nor the ciphertext fits `key`, and
    /// [`UnwrapError::NotAuthentic`] if only one of them does.
    pub fn decrypt_with_file_key(&self, key: &FileKey, name: &str) -> Result<Secret, UnwrapError> {
        let WrappingKey::File(check) = &self.wrap else { return Err(UnwrapError::OtherSeal) };
        let decrypted = self.decrypt_with(&key.wrap_key(self.domain, self.epoch), name);
        match (decrypted, *check == key.check()) {
            (Ok(y), true) => Ok(y),
            (Err(_), false) => Err(UnwrapError::OtherFileKey),
            (Ok(_), false) | (Err(_), true) => Err(UnwrapError::NotAuthentic),
        }
    }

    /// The ciphertext to pass to the HSM.
    pub fn wrapped(&self) -> &[u8] {
        &self.wrapped
    }

    /// Decrypts the share of `member` with the operator key, and verifies the share against
    /// `epoch`.
    ///
    /// # Errors
    /// [`UnwrapError`].
    pub fn unwrap(
        &self,
        operator: &OperatorKey,
        epoch: &ShareEpoch,
        (member, name): (RaftId, &str),
    ) -> Result<Share, UnwrapError> {
        if self.wrap != WrappingKey::Operator(operator.generation) {
            return Err(UnwrapError::OtherSeal);
        }
        let info = aad(self.domain, self.epoch, self.x, &self.wrap, name);
        let recovery = operator.recovery(self.domain, RecoveryKind::of_wrap(&self.wrapped));
        let y = recovery.open(&info, &self.wrapped).map_err(|_| UnwrapError::NotAuthentic)?;
        self.verify_unwrapped(&y, epoch, member)
    }

    /// Verifies the unwrapped value `y` against `epoch`, and returns the share of `member`.
    ///
    /// # Errors
    /// [`UnwrapError`].
    pub fn verify_unwrapped(
        &self,
        y: &Secret,
        epoch: &ShareEpoch,
        member: RaftId,
    ) -> Result<Share, UnwrapError> {
        if self.epoch != epoch.number {
            return Err(UnwrapError::OtherEpoch { found: self.epoch, wanted: epoch.number });
        }
        let y = Key::from_secret(y).map_err(|_| UnwrapError::NotAuthentic)?;
        let share = Share { x: self.x, y };
        epoch.check_share(self.domain, member, &share)?;
        Ok(share)
    }

    /// Encodes the wrapped share.
    pub fn encode(&self) -> Vec<u8> {
        self.to_proto().encode_to_vec()
    }

    pub(crate) fn to_proto(&self) -> seal::WrappedShare {
        let (kms_key, kms_ciphertext) = match &self.wrap {
            WrappingKey::Kms(it) => (it.key.to_string(), it.ciphertext.clone()),
            WrappingKey::Operator(_) | WrappingKey::Pkcs11 | WrappingKey::File(_) => {
                Default::default()
            }
        };
        let file_key_check = match &self.wrap {
            WrappingKey::File(check) => check.to_vec(),
            WrappingKey::Operator(_) | WrappingKey::Pkcs11 | WrappingKey::Kms(_) => Vec::new(),
        };
        seal::WrappedShare {
            format: FORMAT,
            domain_id: self.domain.0.to_vec(),
            epoch: self.epoch.0,
            x: self.x.into(),
            seal: self.wrap.kind().as_str().to_owned(),
            generation: self.wrap.generation().0,
            wrapped: self.wrapped.clone(),
            kms_key,
            kms_ciphertext,
            file_key_check,
        }
    }

    /// Decodes and validates a wrapped share.
    ///
    /// # Errors
    /// [`WrappedShareError`] if the bytes are malformed or come from a newer version.
    pub fn parse(bytes: &[u8]) -> Result<Self, WrappedShareError> {
        if bytes.len() > WRAPPED_SHARE_LEN_MAX {
            return Err(WrappedShareError::Encoding);
        }
        let message = seal::WrappedShare::decode(bytes).map_err(|_| WrappedShareError::Encoding)?;
        Self::from_proto(message)
    }

    pub(crate) fn from_proto(message: seal::WrappedShare) -> Result<Self, WrappedShareError> {
        if message.format != FORMAT {
            return Err(WrappedShareError::Format { found: message.format });
        }
        let wrap = match SealKind::parse(&message.seal).ok_or(WrappedShareError::Seal)? {
            SealKind::Operator => WrappingKey::Operator(OperatorGeneration(message.generation)),
            SealKind::Pkcs11 => WrappingKey::Pkcs11,
            SealKind::Kms => {
                let key = message.kms_key.parse().map_err(|_| WrappedShareError::Encoding)?;
                if !(1..=KMS_CIPHERTEXT_LEN_MAX).contains(&message.kms_ciphertext.len()) {
                    return Err(WrappedShareError::Encoding);
                }
                WrappingKey::Kms(EncryptedDataKey { key, ciphertext: message.kms_ciphertext })
            }
            SealKind::File => {
                let check = FileKeyCheck::try_from(message.file_key_check.as_slice());
                WrappingKey::File(check.map_err(|_| WrappedShareError::Encoding)?)
            }
        };
        let x = u8::try_from(message.x).ok().filter(|&x| x > 0);
        // The operator seal has a generation of at least 1, and the other seals have generation 0.
        let is_numbered = (message.generation == 0) == wrap.kind().is_automatic();
        if message.epoch == 0 || !is_numbered {
            return Err(WrappedShareError::Encoding);
        }
        Ok(Self {
            domain: DomainId(
                message.domain_id.as_slice().try_into().map_err(|_| WrappedShareError::Encoding)?,
            ),
            epoch: EpochNumber(message.epoch),
            x: x.ok_or(WrappedShareError::Encoding)?,
            wrap,
            wrapped: message.wrapped,
        })
    }
}

fn aad(domain: DomainId, epoch: EpochNumber, x: u8, wrap: &WrappingKey, name: &str) -> Vec<u8> {
    let seal = wrap.kind().as_str();
    labels::wrapped_share_aad(domain, epoch, x, wrap.generation(), seal, name)
}

/// A wrapped share cannot be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum WrappedShareError {
    #[error(
        "the wrapped share is malformed; if the share file is damaged, move the data directory aside, then run `conclave node replace`"
    )]
    Encoding,
    #[error("the wrapped share has format {found}, this version knows {FORMAT}; upgrade the node")]
    Format { found: u32 },
    #[error("the wrapped share uses a seal that this version does not support; upgrade the node")]
    Seal,
}

/// A share cannot be unwrapped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages are the documentation")]
pub enum UnwrapError {
    #[error("the wrapped share belongs to epoch {found}, not to epoch {wanted}")]
    OtherEpoch { found: EpochNumber, wanted: EpochNumber },
    #[error("the share is wrapped by a different operator key or by another seal")]
    OtherSeal,
    #[error("this is not the key that encrypts the share; put the node's own key back")]
    OtherFileKey,
    #[error(
        "the wrapped share was changed, or belongs to another node; if the right disk is mounted, move the data directory aside, then run `conclave node replace`"
    )]
    NotAuthentic,
    /// Decryption succeeded, but the result is not the dealt share.
    #[error(transparent)]
    Share(#[from] ShareError),
}
