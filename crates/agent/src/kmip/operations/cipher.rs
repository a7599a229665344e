//! AES in the modes of KMIP's clients. These run in the agent, because the nodes take no nonce from
//! a caller and have no mode without authentication.

use aws_lc_rs::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::cipher::{
    self, DecryptingKey, DecryptionContext, EncryptingKey, EncryptionContext,
    PaddedBlockDecryptingKey, PaddedBlockEncryptingKey, UnboundCipherKey,
};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::iv::FixedLength;
use zeroize::Zeroizing;

/// The bytes of a block, and of GCM's tag.
pub(super) const BLOCK_LEN: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// The tag follows the ciphertext.
    Gcm,
    /// With the padding of PKCS #5.
    PaddedCbc,
    /// For whole blocks.
    Cbc,
}

/// The inputs that encryption and decryption share.
pub(super) struct Cipher<'a> {
    pub(super) mode: Mode,
    pub(super) key: &'a [u8],
    pub(super) iv: &'a [u8],
    /// Only GCM has additional data.
    pub(super) aad: &'a [u8],
}

impl Mode {
    pub(super) fn iv_len(self) -> usize {
        match self {
            Self::Gcm => aead::NONCE_LEN,
            Self::PaddedCbc | Self::Cbc => BLOCK_LEN,
        }
    }
}

impl Cipher<'_> {
    pub(super) fn encrypt(&self, plaintext: &[u8]) -> Result<Zeroizing<Vec<u8>>, Unspecified> {
        // A growing buffer would leave a copy of the plaintext behind.
        let mut output = Zeroizing::new(Vec::with_capacity(plaintext.len() + BLOCK_LEN));
        let buffer: &mut Vec<u8> = &mut output;
        buffer.extend_from_slice(plaintext);
        let cbc_iv = || FixedLength::try_from(self.iv).map(EncryptionContext::Iv128);
        match self.mode {
            Mode::Gcm => {
                let nonce = Nonce::try_assume_unique_for_key(self.iv)?;
                self.gcm_key()?.seal_in_place_append_tag(nonce, Aad::from(self.aad), buffer)?;
            }
            Mode::PaddedCbc => {
                let key = PaddedBlockEncryptingKey::cbc_pkcs7(self.cbc_key()?)?;
                key.less_safe_encrypt(buffer, cbc_iv()?)?;
            }
            Mode::Cbc => {
                EncryptingKey::cbc(self.cbc_key()?)?.less_safe_encrypt(buffer, cbc_iv()?)?;
            }
        }
        Ok(output)
    }

    pub(super) fn decrypt(&self, ciphertext: &[u8]) -> Result<Zeroizing<Vec<u8>>, Unspecified> {
        let mut buffer = Zeroizing::new(ciphertext.to_vec());
        let cbc_iv = || FixedLength::try_from(self.iv).map(DecryptionContext::Iv128);
        let plaintext = match self.mode {
            Mode::Gcm => {
                let nonce = Nonce::try_assume_unique_for_key(self.iv)?;
                self.gcm_key()?.open_in_place(nonce, Aad::from(self.aad), &mut buffer)?
            }
            Mode::PaddedCbc => PaddedBlockDecryptingKey::cbc_pkcs7(self.cbc_key()?)?
                .decrypt(&mut buffer, cbc_iv()?)?,
            Mode::Cbc => DecryptingKey::cbc(self.cbc_key()?)?.decrypt(&mut buffer, cbc_iv()?)?,
        };
        let len = plaintext.len();
        buffer.truncate(len);
        Ok(buffer)
    }

    fn gcm_key(&self) -> Result<LessSafeKey, Unspecified> {
        let algorithm = match self.key.len() {
            cipher::AES_128_KEY_LEN => &aead::AES_128_GCM,
            cipher::AES_192_KEY_LEN => &aead::AES_192_GCM,
            cipher::AES_256_KEY_LEN => &aead::AES_256_GCM,
            _ => return Err(Unspecified),
        };
        UnboundKey::new(algorithm, self.key).map(LessSafeKey::new)
    }

    fn cbc_key(&self) -> Result<UnboundCipherKey, Unspecified> {
        let algorithm = match self.key.len() {
            cipher::AES_128_KEY_LEN => &cipher::AES_128,
            cipher::AES_192_KEY_LEN => &cipher::AES_192,
            cipher::AES_256_KEY_LEN => &cipher::AES_256,
            _ => return Err(Unspecified),
        };
        UnboundCipherKey::new(algorithm, self.key)
    }
}
