//! The material of a new key, across the decisions of one request.
//!
//! A txn that conflicts stays in the Raft log. A lagging node may have encrypted it under a domain
//! key that was just replaced, because an outsider may know that key. So a request reuses its
//! material only under the same domain key.

use std::sync::OnceLock;

use conclave_crypto::{GenerateError, SeededEntropy, sha256};
use conclave_proto::record::BackingKey;

use crate::engine::computation::ComputedValue;
use crate::model::material::{LazyMaterial, Material};
use crate::model::records::new_version;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(super) struct FirstVersion {
    spec: KeySpec,
    usage: KeyUsage,
    /// The material that the server may generate ahead of the first decision.
    pub(super) prepared: LazyMaterial,
    /// The only domain key that may encrypt `prepared`.
    domain_key: OnceLock<u32>,
    /// The material for a later domain key.
    replacement: ComputedValue<Result<Material, GenerateError>>,
}

impl FirstVersion {
    pub(super) fn new(spec: KeySpec, usage: KeyUsage) -> Self {
        let prepared = LazyMaterial::new(spec, usage);
        let replacement = ComputedValue::default();
        Self { spec, usage, prepared, domain_key: OnceLock::new(), replacement }
    }

    /// The first version of the key `id`, with material that no other domain key has encrypted.
    pub(super) fn get(&self, txn: &mut TxnBuilder<'_>, id: KeyId) -> Result<BackingKey, Abort> {
        let mode = txn.reads.journal_mode()?;
        let current = txn.keyring.domain_key_epoch();
        if *self.domain_key.get_or_init(|| current) == current {
            let material = self.prepared.get(txn.entropy).map_err(DecideError::from)?;
            return Ok(new_version(material, id, txn.now_ms, mode));
        }
        // RSA is too slow for a decision.
        let Self { spec, usage, .. } = *self;
        let mut entropy = SeededEntropy::forked_from(txn.entropy);
        let generate = move || Material::generate(spec, usage, &mut entropy);
        match &*self.replacement.get(sha256(&[&current.to_be_bytes()]), generate)? {
            Ok(material) => Ok(new_version(material, id, txn.now_ms, mode)),
            Err(error) => Err(DecideError::from(*error).into()),
        }
    }
}
