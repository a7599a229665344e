//! GenerateDataKeyPair: returns a new key pair, with the private key in plaintext and encrypted.

#![expect(clippy::disallowed_methods, reason = "returns the private key of a data key pair")]

use conclave_crypto::Secret;

use super::encrypt::{EncryptOutput, EncryptParams, encrypt};
use crate::model::material::LazyMaterial;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GenerateDataKeyPair(DataKeyPairParams);

impl GenerateDataKeyPair {
    pub(crate) fn parse(request: v1::GenerateDataKeyPairRequest) -> Result<Self, Refusal> {
        if request.recipient.is_some() {
            return Err(Refusal::unsupported("Recipient"));
        }
        let context = request.encryption_context;
        DataKeyPairParams::parse(
            &request.key_id,
            &request.key_pair_spec,
            context,
            &request.grant_tokens,
            request.dry_run,
        )
        .map(Self)
    }
}

impl Operation for GenerateDataKeyPair {
    fn action(&self) -> Action {
        Action::GenerateDataKeyPair
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }

    fn material_to_generate(&self) -> Option<&LazyMaterial> {
        Some(&self.0.pair)
    }
}

impl ReadOperation for GenerateDataKeyPair {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let GeneratedPair { private, public, encrypted } = self.0.generate(txn, self.action())?;
        Ok(Response::GenerateDataKeyPair(v1::GenerateDataKeyPairResponse {
            private_key_ciphertext_blob: encrypted.ciphertext,
            private_key_plaintext: private.expose().to_vec(),
            public_key: public,
            key_id: encrypted.key_arn,
            key_pair_spec: self.0.spec.name().to_owned(),
            key_material_id: encrypted.material_id,
        }))
    }
}

/// The parameters shared with GenerateDataKeyPairWithoutPlaintext.
#[derive(Debug)]
pub(super) struct DataKeyPairParams {
    pub(super) spec: KeySpec,
    pub(super) pair: LazyMaterial,
    encryption: EncryptParams,
    dry_run: bool,
}

pub(super) struct GeneratedPair {
    private: Secret,
    pub(super) public: Vec<u8>,
    pub(super) encrypted: EncryptOutput,
}

impl DataKeyPairParams {
    pub(super) fn parse(
        key: &str,
        spec: &str,
        context: impl IntoIterator<Item = (String, String)>,
        grant_tokens: &[String],
        dry_run: bool,
    ) -> Result<Self, Refusal> {
        GrantTokens::parse(grant_tokens)?;
        if spec.is_empty() {
            return Err(Invalid::Missing { field: "keyPairSpec" }.into());
        }
        let spec = KeySpec::parse("keyPairSpec", spec)?;
        if !spec.is_asymmetric() {
            return Err(Invalid::NoDataKeyPair { spec: spec.name() }.into());
        }
        if spec == KeySpec::Sm2 {
            return Err(Refusal::unsupported("Key spec SM2"));
        }
        // `LazyMaterial` needs a usage. The pair is only exported, so any usage of the spec works.
        let usage = spec.usages().first().copied().unwrap_or(KeyUsage::SignVerify);
        let encryption =
            EncryptParams::symmetric(KeyRef::parse(key)?, EncryptionContext::parse(context)?);
        Ok(Self { spec, pair: LazyMaterial::new(spec, usage), encryption, dry_run })
    }

    pub(super) fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.encryption.key);
        audit.put("KeyPairSpec", self.spec.name());
        audit.put_dry_run(self.dry_run);
        audit.set_context(&self.encryption.context);
    }

    pub(super) fn generate(
        &self,
        txn: &mut TxnBuilder<'_>,
        action: Action,
    ) -> Result<GeneratedPair, Abort> {
        let material = self.pair.get(txn.entropy).map_err(DecideError::from)?;
        let private = material.to_secret();
        let public = material.pair().map(|pair| pair.spki()).unwrap_or_default();
        let encrypted = encrypt(txn, action, &self.encryption, &private)?;
        txn.check_dry_run(self.dry_run)?;
        Ok(GeneratedPair { private, public, encrypted })
    }
}
