//! Turns the encryption of one item into operations of the cluster.

use std::collections::BTreeMap;

use conclave_client::PLAINTEXT_BYTES_MAX;
use conclave_crypto::SystemEntropy;
use conclave_kms::ciphertext::transit::{ASSOCIATED_DATA, CONTEXT};
use conclave_kms::params::TRANSIT_CIPHERTEXT_BYTES_MAX;
use conclave_proto::v1;

use crate::cluster::{CallError, Cluster};
use crate::transit::keys::{KeyDirectory, TransitKey};
use crate::transit::wire::{
    Ciphertext, Fields, KeyName, Result, TransitError, Versioned, decrypt_message, encrypt_message,
    invalid, to_base64,
};

pub(crate) const RSA_ALGORITHM: &str = "RSAES_OAEP_SHA_256";
/// A further pair for the data key of an envelope, so that no path returns or chooses such a key.
const ENVELOPE: &str = "transit:envelope";
/// `context` and `associated_data` together. In base64 they fit an encryption context.
const CONTEXT_BYTES_MAX: usize = 6_000;
/// The nonce and the tag of Vault's ciphers.
const IMPORTED_OVERHEAD: usize = 28;

/// An encryption context.
pub(super) type Pairs = BTreeMap<String, String>;
/// The blob and the context for the cluster, and the message of an envelope.
type Parts<'t> = (Vec<u8>, Pairs, Option<&'t [u8]>);

/// A key that encrypts.
pub(super) struct Cipher<'a> {
    cluster: &'a dyn Cluster,
    alias: String,
    is_derived: bool,
    /// `None` for a symmetric key.
    rsa: Option<TransitKey>,
}

impl<'a> Cipher<'a> {
    /// The key `name`, whose operations go to `cluster`.
    pub(super) async fn find(
        keys: &KeyDirectory,
        name: &KeyName,
        cluster: &'a dyn Cluster,
    ) -> Result<Self> {
        let alias = name.alias();
        if let Some(is_derived) = keys.symmetric.get(&alias).await {
            return Ok(Self { cluster, alias, is_derived, rsa: None });
        }
        let key = keys.require(name).await?;
        if !key.can_encrypt() {
            let usage = &key.metadata.key_usage;
            return Err(invalid(format!(
                "message encryption not supported: {alias} has the one usage {usage}; use another key"
            )));
        }
        Ok(Self {
            cluster,
            alias,
            is_derived: key.is_derived(),
            rsa: (!key.is_symmetric()).then_some(key),
        })
    }

    fn check_padding(&self, fields: &mut Fields) -> Result<()> {
        for name in ["padding_scheme", "encrypt_padding_scheme", "decrypt_padding_scheme"] {
            if self.rsa.is_some() && fields.text(name)?.is_some_and(|scheme| scheme != "oaep") {
                return Err(invalid(format!("{name} must be oaep")));
            }
        }
        Ok(())
    }

    pub(super) fn parse_context(&self, fields: &mut Fields) -> Result<Pairs> {
        self.check_padding(fields)?;
        fields.refuse("nonce", "the cluster chooses every nonce")?;
        if self.rsa.is_some() {
            fields.refuse_context("an RSA key cannot bind it; use a symmetric key")?;
        }
        let context = fields.bytes("context")?.unwrap_or_default();
        let associated_data = fields.bytes("associated_data")?.unwrap_or_default();
        if self.is_derived && context.is_empty() {
            return Err(invalid(
                "missing 'context' for key derivation; a derived key needs a context in each request",
            ));
        }
        if context.len() + associated_data.len() > CONTEXT_BYTES_MAX {
            return Err(invalid(format!(
                "context and associated_data may have {CONTEXT_BYTES_MAX} bytes together; send a hash"
            )));
        }
        let pairs = [(CONTEXT, context), (ASSOCIATED_DATA, associated_data)];
        Ok(pairs
            .iter()
            .filter(|(_, bytes)| !bytes.is_empty())
            .map(|(name, bytes)| ((*name).to_owned(), to_base64(bytes)))
            .collect())
    }

    pub(super) async fn encrypt(
        &self,
        plaintext: Vec<u8>,
        pairs: Pairs,
        version: Option<u32>,
    ) -> Result<Versioned> {
        if self.rsa.is_none() && !fits_encrypt(plaintext.len()) {
            let data_key = self.generate_data_key(32, for_envelope(pairs)).await?;
            let message = encrypt_message(&data_key.plaintext, &plaintext, &mut SystemEntropy)?;
            return check_version(
                Ciphertext::encode_enveloped(&data_key.ciphertext_blob, &message)?,
                version,
            );
        }
        let request = v1::EncryptRequest {
            key_id: self.key_id(version)?,
            plaintext,
            encryption_context: pairs,
            encryption_algorithm: self.algorithm(),
            ..Default::default()
        };
        self.label(self.cluster.call(request).await?.ciphertext_blob, version)
    }

    pub(super) async fn decrypt(&self, text: &Versioned, pairs: Pairs) -> Result<Vec<u8>> {
        let (ciphertext_blob, encryption_context, message) = self.split(text, pairs)?;
        let key_id = self.source_key_id(text)?;
        let request = v1::DecryptRequest {
            key_id: key_id.clone(),
            ciphertext_blob,
            encryption_context,
            encryption_algorithm: self.algorithm(),
            ..Default::default()
        };
        let decrypted = self.cluster.call(request).await;
        let plaintext = decrypted.map_err(|error| self.explain(&key_id, error))?.plaintext;
        match message {
            Some(message) => decrypt_message(&plaintext, message),
            None => Ok(plaintext),
        }
    }

    /// Uses ReEncrypt, so the caller needs no right to decrypt. An envelope keeps its message.
    pub(super) async fn rewrap(
        &self,
        text: &Versioned,
        pairs: Pairs,
        version: Option<u32>,
    ) -> Result<Versioned> {
        let is_imported = matches!(self.parse(text), Ciphertext::Imported);
        if is_imported && !fits_encrypt(text.bytes.len().saturating_sub(IMPORTED_OVERHEAD)) {
            // The result is an envelope, which only the agent can make.
            return self.encrypt(self.decrypt(text, pairs.clone()).await?, pairs, version).await;
        }
        let (ciphertext_blob, pairs, message) = self.split(text, pairs)?;
        let key_id = self.source_key_id(text)?;
        let request = v1::ReEncryptRequest {
            ciphertext_blob,
            source_key_id: key_id.clone(),
            source_encryption_context: pairs.clone(),
            source_encryption_algorithm: self.algorithm(),
            destination_key_id: self.key_id(version)?,
            destination_encryption_context: pairs,
            destination_encryption_algorithm: self.algorithm(),
            ..Default::default()
        };
        let rewrapped = self.cluster.call(request).await;
        let blob = rewrapped.map_err(|error| self.explain(&key_id, error))?.ciphertext_blob;
        match message {
            Some(message) => check_version(Ciphertext::encode_enveloped(&blob, message)?, version),
            None => self.label(blob, version),
        }
    }

    /// A new data key of `len` bytes: encrypted, and on request in plaintext.
    pub(super) async fn data_key(
        &self,
        len: i32,
        pairs: Pairs,
        version: Option<u32>,
        with_plaintext: bool,
    ) -> Result<(Versioned, Option<Vec<u8>>)> {
        let number_of_bytes = Some(len);
        if self.rsa.is_some() {
            let plaintext = self
                .cluster
                .call(v1::GenerateRandomRequest { number_of_bytes, ..Default::default() })
                .await?
                .plaintext;
            Ok((
                self.encrypt(plaintext.clone(), pairs, version).await?,
                with_plaintext.then_some(plaintext),
            ))
        } else if with_plaintext {
            let key = self.generate_data_key(len, pairs).await?;
            Ok((self.label(key.ciphertext_blob, version)?, Some(key.plaintext)))
        } else {
            let request = v1::GenerateDataKeyWithoutPlaintextRequest {
                key_id: self.alias.clone(),
                number_of_bytes,
                encryption_context: pairs,
                ..Default::default()
            };
            Ok((self.label(self.cluster.call(request).await?.ciphertext_blob, version)?, None))
        }
    }

    async fn generate_data_key(
        &self,
        len: i32,
        pairs: Pairs,
    ) -> Result<v1::GenerateDataKeyResponse> {
        let request = v1::GenerateDataKeyRequest {
            key_id: self.alias.clone(),
            number_of_bytes: Some(len),
            encryption_context: pairs,
            ..Default::default()
        };
        Ok(self.cluster.call(request).await?)
    }

    fn parse<'t>(&self, text: &'t Versioned) -> Ciphertext<'t> {
        if self.rsa.is_some() { Ciphertext::Direct(&text.bytes) } else { Ciphertext::parse(text) }
    }

    fn split<'t>(&self, text: &'t Versioned, pairs: Pairs) -> Result<Parts<'t>> {
        match self.parse(text) {
            Ciphertext::Direct(blob) => Ok((blob.to_vec(), pairs, None)),
            Ciphertext::Enveloped { data_key, message } => {
                Ok((data_key.to_vec(), for_envelope(pairs), Some(message)))
            }
            Ciphertext::Imported => match text.to_text() {
                blob if blob.len() <= TRANSIT_CIPHERTEXT_BYTES_MAX => {
                    Ok((blob.into_bytes(), pairs, None))
                }
                _ => Err(invalid(format!(
                    "the ciphertext is damaged, or from Vault and longer than {TRANSIT_CIPHERTEXT_BYTES_MAX} characters; decrypt it with Vault, and encrypt it here"
                ))),
            },
        }
    }

    fn key_id(&self, version: Option<u32>) -> Result<String> {
        match &self.rsa {
            Some(key) => key.version_id(version.unwrap_or(key.latest)),
            None => Ok(self.alias.clone()),
        }
    }

    fn source_key_id(&self, text: &Versioned) -> Result<String> {
        match &self.rsa {
            Some(key) => key.existing_data_id(text.version),
            None => Ok(self.alias.clone()),
        }
    }

    fn explain(&self, key_id: &str, error: CallError) -> TransitError {
        match &self.rsa {
            Some(key) => key.explain(key_id, error),
            None => error.into(),
        }
    }

    fn algorithm(&self) -> String {
        if self.rsa.is_some() { RSA_ALGORITHM } else { "SYMMETRIC_DEFAULT" }.to_owned()
    }

    fn label(&self, bytes: Vec<u8>, version: Option<u32>) -> Result<Versioned> {
        match &self.rsa {
            Some(key) => Ok(Versioned { version: version.unwrap_or(key.latest), bytes }),
            None => check_version(Ciphertext::encode_direct(bytes)?, version),
        }
    }
}

fn fits_encrypt(len: usize) -> bool {
    (1..=PLAINTEXT_BYTES_MAX).contains(&len)
}

fn for_envelope(mut pairs: Pairs) -> Pairs {
    pairs.insert(ENVELOPE.to_owned(), "1".to_owned());
    pairs
}

/// Checks the result, because an earlier check would race with a rotation.
fn check_version(text: Versioned, requested: Option<u32>) -> Result<Versioned> {
    if requested.is_some_and(|version| version != text.version) {
        return Err(invalid(format!(
            "only the latest version, {}, encrypts; leave key_version out",
            text.version
        )));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transit::wire::{BODY_BYTES_MAX, INPUT_BYTES_MAX, PLAINTEXTS_BYTES_MAX};

    /// The length of the longest compact request that decrypts a plaintext of `len` bytes.
    fn decrypt_request_len(len: usize) -> usize {
        // A key of a store has the longest data key.
        let id = [&[0x54; 8][..], &[0x84; 8]].concat();
        let data_key = [&[0xC0, 0x4E, 0x56, 2][..], &id, &[0, 0, 0, 1], &[0; 96]].concat();
        let message = encrypt_message(&[1; 32], b"", &mut SystemEntropy).unwrap();
        let envelope_len = Ciphertext::encode_enveloped(&data_key, &message).unwrap().bytes.len();
        let base64_len = |len: usize| len.div_ceil(3) * 4;
        r#"{"ciphertext":"vault:v100:","context":"YQ==","associated_data":""}"#.len()
            + base64_len(envelope_len + len)
            + base64_len(CONTEXT_BYTES_MAX)
    }

    #[test]
    fn the_largest_ciphertexts_fit_into_a_request() {
        assert!(decrypt_request_len(PLAINTEXTS_BYTES_MAX) <= 32 << 20, "of an earlier agent");
        // Earlier agents encrypted nearly this much. Of 64 characters, one is a `+`, which .NET
        // writes as six, and one is a `/`, which PHP writes as two.
        assert!(decrypt_request_len(INPUT_BYTES_MAX) / 64 * 70 <= BODY_BYTES_MAX);
    }
}
