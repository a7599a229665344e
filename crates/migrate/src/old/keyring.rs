//! The key hierarchy of format 1: the operator shares give the operator key, which decrypts a root
//! key, which unwraps the domain keys, which decrypt the records.

#![expect(clippy::disallowed_methods, reason = "opens the keys of format 1")]

use std::collections::BTreeMap;

use conclave_audit::export::DecryptedEntry;
use conclave_audit::{ChainFields, commitment, decode_entry};
use conclave_crypto::{HpkePrivateKey, Key, Secret, SigningKey, aead, hkdf, hpke_open, sharing};
use conclave_proto::audit::{ChainEntry, Opening};
use conclave_proto::record::{DomainKeys, EncryptedRecord, OperatorKey, SecretKey};
use conclave_seal::operator_share::OperatorShare;
use prost::Message;
use zeroize::Zeroizing;

use super::state::{OldId, State};
use crate::error::MigrateError;

/// Decrypted the audit entries of sealed nodes.
const INTAKE_KEY: u8 = 33;
const AUDIT_KEY: u8 = 34;
const AUDIT_SIGNING_KEY: u8 = 35;
/// Derived from the operator key, and stored under a domain key.
const NODE_SEAL_ROOT: u8 = 36;

pub(crate) struct OldKeyring {
    domain: [u8; 16],
    domain_keys: BTreeMap<u32, Key>,
    /// The keys in records, by kind and number.
    secrets: BTreeMap<(u8, u64), Key>,
    /// The numbers of the operator shares.
    pub(crate) shares: Vec<u8>,
}

impl OldKeyring {
    pub(super) fn open(
        domain: [u8; 16],
        (operators, wraps): (&OperatorKey, &DomainKeys),
        state: &State,
        texts: &[Zeroizing<String>],
    ) -> Result<Self, MigrateError> {
        let (operators, key, shares) = combine(domain, operators, texts)?;
        let generation = operators.generation.to_be_bytes();
        let derive = |label: &[u8]| hkdf::derive(&key, &[label, &domain, &generation]);
        if derive(b"conclave/operator-check/v1").expose()[..] != operators.check {
            let message = "these operator shares do not combine to this domain's operator key";
            return Err(MigrateError::Shares(message.to_owned()));
        }
        let recovery = HpkePrivateKey::from_bytes(derive(b"conclave/recovery/v1").expose());
        let recovery = recovery.map_err(|_| MigrateError::NotAuthentic)?;
        let root = operators.root_wraps.iter().max_by_key(|wrap| wrap.share_epoch);
        let root = root.ok_or(MigrateError::NotAuthentic)?;
        let (share_epoch, epoch) = (root.share_epoch, root.share_epoch.to_be_bytes());
        let info = [b"conclave/root-wrap/v1", &domain[..], &generation, &epoch].concat();
        let root = to_key(hpke_open(&recovery, &info, &[], &root.wrapped).ok())?;

        let wrap_key = hkdf::derive(&root, &[b"conclave/domain-wrap/v1", &domain, &epoch]);
        let mut domain_keys = BTreeMap::new();
        for wrap in wraps.wraps.iter().filter(|wrap| wrap.share_epoch == share_epoch) {
            let number = wrap.epoch.to_be_bytes();
            let aad = [b"conclave/domain-key/v1", &domain[..], &number, &epoch].concat();
            let key = to_key(aead::decrypt(&wrap_key, &aad, &wrap.wrapped).ok())?;
            domain_keys.insert(wrap.epoch, key);
        }
        let mut keyring = Self { domain, domain_keys, secrets: BTreeMap::new(), shares };
        for (id, record) in &state.records {
            if (INTAKE_KEY..=NODE_SEAL_ROOT).contains(&id[0]) {
                let plaintext = keyring.decrypt_record(id, &record.blob).ok();
                let secret = plaintext.and_then(|it| SecretKey::decode(it.expose()).ok());
                let SecretKey { key, number } = secret.ok_or(MigrateError::NotAuthentic)?;
                keyring.secrets.insert((id[0], number), to_key(Some(Secret::from_vec(key)))?);
            }
        }
        // Anybody can encrypt a root key to the operators. Only an open node knew this secret.
        let stored = keyring.secrets.get(&(NODE_SEAL_ROOT, operators.generation));
        match stored.is_some_and(|key| key.ct_eq(&derive(b"conclave/node-seal/v1"))) {
            true => Ok(keyring),
            false => Err(MigrateError::NotAuthentic),
        }
    }

    pub(crate) fn decrypt_record(&self, id: &OldId, blob: &[u8]) -> Result<Secret, String> {
        let record = EncryptedRecord::decode(blob).map_err(|_| "the record is not encrypted")?;
        let key = self.domain_keys.get(&record.epoch);
        let key = key.ok_or("the record's domain key is missing; the shares may be outdated")?;
        let format = record.format.to_be_bytes();
        let aad = [b"conclave/record/v1", &self.domain[..], id, &format].concat();
        Ok(aead::decrypt(key, &aad, &record.ciphertext).map_err(|_| "the record was altered")?)
    }

    /// Returns `None` unless the entry decrypts and matches its commitment.
    pub(super) fn decrypt_entry(&self, chain_entry: &ChainEntry) -> Option<DecryptedEntry> {
        let (encrypted, domain) = (chain_entry.entry.as_ref()?, &self.domain[..]);
        let plaintext = if encrypted.key == 0 {
            let info = [b"conclave/intake/v1", domain].concat();
            self.secrets.range((INTAKE_KEY, 0)..(AUDIT_KEY, 0)).find_map(|(_, key)| {
                let key = HpkePrivateKey::from_bytes(key.expose()).ok()?;
                hpke_open(&key, &info, &[], &encrypted.ciphertext).ok()
            })?
        } else {
            let key = self.secrets.get(&(AUDIT_KEY, encrypted.key.into()))?;
            let aad = [b"conclave/audit-entry/v1", domain, &encrypted.key.to_be_bytes()].concat();
            aead::decrypt(key, &aad, &encrypted.ciphertext).ok()?
        };
        let opening = Opening::decode(plaintext.expose()).ok()?;
        let salt = opening.salt.as_slice().try_into().ok()?;
        let data = ChainFields::from_proto(chain_entry).ok()?;
        if commitment(&salt, &opening.entry) != data.commitment {
            return None;
        }
        let entry = decode_entry(&opening.entry).ok()?;
        let hash = chain_entry.hash.as_slice().try_into().ok()?;
        Some(DecryptedEntry { index: chain_entry.index, data, entry, salt, hash })
    }

    pub(super) fn audit_signing_key(&self) -> Result<SigningKey, MigrateError> {
        let seed = self.secrets.get(&(AUDIT_SIGNING_KEY, 0));
        seed.map(SigningKey::from_seed).ok_or(MigrateError::NotInitialized("AuditSigningKey"))
    }
}

fn to_key(secret: Option<Secret>) -> Result<Key, MigrateError> {
    secret.and_then(|it| Key::from_secret(&it).ok()).ok_or(MigrateError::NotAuthentic)
}

/// Returns the record of the shares' generation, the operator key, and the numbers of the shares.
/// The text of a share is the same in both formats.
fn combine<'a>(
    domain: [u8; 16],
    newest: &'a OperatorKey,
    texts: &[Zeroizing<String>],
) -> Result<(&'a OperatorKey, Key, Vec<u8>), MigrateError> {
    let (mut operators, mut points) = (None, BTreeMap::new());
    for (position, text) in (1..).zip(texts) {
        let refuse = |cause: String| MigrateError::Shares(format!("share {position}: {cause}"));
        let share = OperatorShare::from_text(text).map_err(|error| refuse(error.to_string()))?;
        if share.domain.0 != domain {
            return Err(refuse("the share is of another domain than this disk".to_owned()));
        }
        // The previous generation counts until all nodes have acknowledged a dealing.
        let previous = newest.previous.as_deref().filter(|it| it.generation == share.generation.0);
        let record = *operators.get_or_insert(previous.unwrap_or(newest));
        if share.generation.0 != record.generation {
            let (found, needed) = (share.generation.0, record.generation);
            return Err(refuse(format!("the share has generation {found} instead of {needed}")));
        }
        points.insert(share.share.x, share.share);
    }
    let operators = operators.unwrap_or(newest);
    let (given, threshold) = (points.len(), operators.threshold as usize);
    if given < threshold {
        return Err(MigrateError::Shares(format!(
            "{given} distinct operator shares were given, but the threshold is {threshold}"
        )));
    }
    let (numbers, points): (Vec<_>, Vec<_>) = points.into_iter().unzip();
    let key = sharing::combine(&points).map_err(|error| MigrateError::Shares(error.to_string()))?;
    Ok((operators, key, numbers))
}
