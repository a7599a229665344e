//! Encryption, decryption, data keys and random bytes.

mod decrypt;
mod encrypt;
mod generate_data_key;
mod generate_data_key_pair;
mod generate_data_key_pair_without_plaintext;
mod generate_data_key_without_plaintext;
mod generate_random;
mod re_encrypt;

pub(crate) use decrypt::Decrypt;
pub(super) use decrypt::{decrypt_envelope, try_versions};
pub(crate) use encrypt::{Encrypt, EncryptParams, encrypt};
pub(crate) use generate_data_key::GenerateDataKey;
pub(crate) use generate_data_key_pair::GenerateDataKeyPair;
pub(crate) use generate_data_key_pair_without_plaintext::GenerateDataKeyPairWithoutPlaintext;
pub(crate) use generate_data_key_without_plaintext::GenerateDataKeyWithoutPlaintext;
pub(crate) use generate_random::GenerateRandom;
pub(crate) use re_encrypt::ReEncrypt;
