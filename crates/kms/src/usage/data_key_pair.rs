use conclave_crypto::Secret;
use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::fields::{EncryptionContext, GrantTokens};
use crate::invalid::Invalid;
use crate::key_ref::KeyRef;
use crate::material::LazyMaterial;
use crate::operation::{Operation, ReadOperation};
use crate::plan::DecideError;
use crate::refusal::Refusal;
use crate::response::Response;
use crate::spec::{KeySpec, KeyUsage};
use crate::usage::encrypt::{EncryptOutput, EncryptParams, encrypt};
use crate::work::{Abort, TxnBuilder};

/// The parameters shared with GenerateDataKeyPairWithoutPlaintext.
#[derive(Debug)]
struct DataKeyPairParams {
    spec: KeySpec,
    pair: LazyMaterial,
    encryption: EncryptParams,
    dry_run: bool,
}

struct GeneratedPair {
    private: Secret,
    public: Vec<u8>,
    encrypted: EncryptOutput,
}

impl DataKeyPairParams {
    fn parse(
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
        if !spec.is_data_key_pair() {
            return Err(Invalid::NoDataKeyPair { spec: spec.name() }.into());
        }
        if spec == KeySpec::Sm2 {
            return Err(Refusal::Unsupported { feature: "Key spec SM2".to_owned() });
        }
        let usage = spec.usages().first().copied().unwrap_or(KeyUsage::SignVerify);
        let encryption =
            EncryptParams::symmetric(KeyRef::parse(key)?, EncryptionContext::parse(context)?);
        Ok(Self { spec, pair: LazyMaterial::new(spec, usage), encryption, dry_run })
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.encryption.key);
        audit.put("KeyPairSpec", self.spec.name());
        audit.put_dry_run(self.dry_run);
        audit.set_context(&self.encryption.context);
    }

    fn generate(&self, txn: &mut TxnBuilder<'_>, action: Action) -> Result<GeneratedPair, Abort> {
        let material = self.pair.get(txn.entropy).map_err(DecideError::from)?;
        let private = Secret::copy_from(material.bytes());
        let public = material.pair().map(|pair| pair.spki()).unwrap_or_default();
        let encrypted = encrypt(txn, action, &self.encryption, &private)?;
        txn.check_dry_run(self.dry_run)?;
        Ok(GeneratedPair { private, public, encrypted })
    }
}

macro_rules! operation {
    ($name:ident) => {
        #[derive(Debug)]
        pub(crate) struct $name(DataKeyPairParams);

        impl Operation for $name {
            fn action(&self) -> Action {
                Action::$name
            }

            fn describe(&self, audit: &mut AuditFields<'_>) {
                self.0.describe(audit);
            }

            fn material_to_generate(&self) -> Option<&LazyMaterial> {
                Some(&self.0.pair)
            }
        }
    };
}
operation!(GenerateDataKeyPair);
operation!(GenerateDataKeyPairWithoutPlaintext);

impl TryFrom<v1::GenerateDataKeyPairRequest> for GenerateDataKeyPair {
    type Error = Refusal;

    fn try_from(request: v1::GenerateDataKeyPairRequest) -> Result<Self, Refusal> {
        if request.recipient.is_some() {
            return Err(Refusal::Unsupported { feature: "Recipient".to_owned() });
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

impl ReadOperation for GenerateDataKeyPair {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let GeneratedPair { private, public, encrypted } = self.0.generate(txn, self.action())?;
        Ok(v1::GenerateDataKeyPairResponse {
            private_key_ciphertext_blob: encrypted.ciphertext,
            private_key_plaintext: private.expose().to_vec(),
            public_key: public,
            key_id: encrypted.key_arn,
            key_pair_spec: self.0.spec.name().to_owned(),
            key_material_id: encrypted.material_id,
        }
        .into())
    }
}

impl TryFrom<v1::GenerateDataKeyPairWithoutPlaintextRequest>
    for GenerateDataKeyPairWithoutPlaintext
{
    type Error = Refusal;

    fn try_from(request: v1::GenerateDataKeyPairWithoutPlaintextRequest) -> Result<Self, Refusal> {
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

impl ReadOperation for GenerateDataKeyPairWithoutPlaintext {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let GeneratedPair { public, encrypted, .. } = self.0.generate(txn, self.action())?;
        Ok(v1::GenerateDataKeyPairWithoutPlaintextResponse {
            private_key_ciphertext_blob: encrypted.ciphertext,
            public_key: public,
            key_id: encrypted.key_arn,
            key_pair_spec: self.0.spec.name().to_owned(),
            key_material_id: encrypted.material_id,
        }
        .into())
    }
}
