//! ImportTransitKey: moves all versions of a transit key of Vault or OpenBao into a new key.
//!
//! The imported versions keep their numbers, and decrypt only Vault's own ciphertexts. The key then
//! gets a generated version, so new data never depends on material that Vault has known. From then
//! on, the key is an ordinary generated key.

#![expect(clippy::disallowed_methods, reason = "pads key material imported from Vault")]

use std::collections::BTreeMap;

use conclave_crypto::secret::KEY_LEN;
use conclave_crypto::{Key, Secret, sha256};
use conclave_proto::record;

use super::checks::check_importable;
use super::token::ImportToken;
use crate::ciphertext::transit::CIPHERS;
use crate::engine::computation::ComputedValue;
use crate::model::journal::JournalMode;
use crate::model::material::Material;
use crate::model::records::{Rotation, new_version};
use crate::model::refusal::bounds::truncated;
use crate::model::refusal::invalid::MaterialError;
use crate::model::spec::VERSIONS_MAX;
use crate::operations::metadata::expiration_model;
use crate::operations::prelude::*;
use crate::params::BinaryParam;

#[derive(Debug)]
pub(crate) struct ImportTransitKey {
    key: KeyRef,
    token: BinaryParam,
    origin: record::TransitOrigin,
    cipher_name: &'static str,
    key_len: usize,
    wrapped: BTreeMap<u32, Vec<u8>>,
    unwrapped: ComputedValue<Result<BTreeMap<u32, Secret>, Refusal>>,
}

impl ImportTransitKey {
    pub(crate) fn parse(request: v1::ImportTransitKeyRequest) -> Result<Self, Refusal> {
        let v1::ImportTransitKeyRequest { derived, ignores_context, .. } = request;
        let known = CIPHERS.into_iter().find(|(name, ..)| *name == request.cipher);
        let Some((cipher_name, stored, cipher)) = known else {
            return Err(
                IntegrationRefusal::TransitCipher { given: truncated(&request.cipher) }.into()
            );
        };
        if derived && ignores_context {
            return Err(IntegrationRefusal::DerivedWithoutContext.into());
        }
        let mut wrapped = BTreeMap::new();
        for v1::TransitVersion { version, encrypted_key_material } in request.versions {
            let material = BinaryParam::parse("encryptedKeyMaterial", encrypted_key_material)?;
            let is_repeated = wrapped.insert(version, material.bytes().to_vec()).is_some();
            if is_repeated || !(1..VERSIONS_MAX).contains(&version) {
                return Err(IntegrationRefusal::TransitVersions { max: VERSIONS_MAX - 1 }.into());
            }
        }
        let versions = *wrapped.keys().next_back().ok_or(Invalid::Missing { field: "versions" })?;
        Ok(Self {
            key: KeyRef::parse_id(&request.key_id)?,
            token: BinaryParam::parse("importToken", request.import_token)?,
            origin: record::TransitOrigin {
                cipher: stored as i32,
                derived,
                ignores_context,
                versions,
            },
            cipher_name,
            key_len: cipher.key_len(),
            wrapped,
            unwrapped: ComputedValue::default(),
        })
    }

    /// Every symmetric version has 32 bytes, so zeros follow a shorter key.
    fn to_material(&self, bytes: &Secret) -> Result<Material, MaterialError> {
        let (expected, found) = (self.key_len, bytes.len());
        if found != expected {
            return Err(MaterialError::Length { spec: self.cipher_name, expected, found });
        }
        let mut padded = Secret::zeroed(KEY_LEN);
        padded.expose_mut()[..found].copy_from_slice(bytes.expose());
        Material::import(KeySpec::SymmetricDefault, KeyUsage::EncryptDecrypt, &padded)
    }
}

impl Operation for ImportTransitKey {
    fn action(&self) -> Action {
        Action::ImportTransitKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.key);
        audit.put("ExpirationModel", expiration_model(None));
        audit.put("Cipher", self.cipher_name);
        audit.put("Derived", &self.origin.derived.to_string());
        audit.put("IgnoresContext", &self.origin.ignores_context.to_string());
        let numbers: Vec<_> = self.wrapped.keys().map(u32::to_string).collect();
        audit.put("Versions", &numbers.join(","));
    }
}

impl WriteOperation for ImportTransitKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let key = txn.find_key(&self.key)?;
        check_importable(&key, &txn.key_arn(&key))?;
        if key.spec != KeySpec::SymmetricDefault || key.multi_region || key.versions() > 0 {
            return Err(IntegrationRefusal::TransitTarget.into());
        }
        txn.require(Feature::TransitImport)?;
        let token = ImportToken::decrypt(self.token.bytes(), key.id, txn.keyring, txn.now_ms)?;
        let wrapped = self.wrapped.clone();
        let unwrapped = self.unwrapped.get(sha256(&[self.token.bytes()]), move || {
            wrapped.iter().map(|(number, bytes)| Ok((*number, token.unwrap(bytes)?))).collect()
        })?;
        let unwrapped = unwrapped.as_ref().as_ref().map_err(Clone::clone)?;
        let mut stored = key.to_stored();
        for number in 1..=self.origin.versions + 1 {
            // Random material also holds the place of a version that Vault has trimmed.
            let material = match unwrapped.get(&number) {
                Some(bytes) => self.to_material(bytes).map_err(Refusal::from)?,
                None => Material::Symmetric(Key::generate(txn.entropy)),
            };
            // Only the last version will encrypt, and has no copy in Vault.
            let is_last = number > self.origin.versions;
            let mode = if is_last { txn.reads.journal_mode()? } else { JournalMode::Off };
            let version = new_version(&material, key.id, txn.now_ms, mode);
            match number {
                1 => stored.push_version(version),
                _ => stored.rotate_to(version, Rotation::OnDemand, txn.now_ms),
            }
        }
        stored.external = false;
        stored.transit = Some(self.origin);
        stored.set_state(KeyState::Enabled);
        txn.put_key(&stored)?;
        let summary =
            KeySummary { id: key.id, state: KeyState::Enabled, versions: stored.versions() };
        Ok(WriteOutcome::for_key(txn.now_ms, summary))
    }

    fn response(&self, outcome: &WriteOutcome, domain: &DomainInfo) -> Response {
        let Some(key) = outcome.key else { return Response::Done };
        let key_id = domain.key_arn(key.id);
        Response::ImportTransitKey(v1::ImportTransitKeyResponse { key_id, versions: key.versions })
    }
}
