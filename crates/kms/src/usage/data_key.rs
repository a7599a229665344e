use conclave_crypto::Secret;
use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::fields::{DataKeyBytes, EncryptionContext, GrantTokens};
use crate::key_ref::KeyRef;
use crate::operation::{Operation, ReadOperation};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::usage::encrypt::{EncryptOutput, EncryptParams, encrypt};
use crate::usage::random::generate_secret;
use crate::work::{Abort, TxnBuilder};

/// The parameters shared with GenerateDataKeyWithoutPlaintext.
#[derive(Debug)]
struct DataKeyParams {
    bytes: DataKeyBytes,
    encryption: EncryptParams,
    dry_run: bool,
}

impl DataKeyParams {
    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.add_key(&self.encryption.key);
        audit.put("NumberOfBytes", &self.bytes.get().to_string());
        audit.put_dry_run(self.dry_run);
        audit.set_context(&self.encryption.context);
    }

    fn generate(
        &self,
        txn: &mut TxnBuilder<'_>,
        action: Action,
    ) -> Result<(Secret, EncryptOutput), Abort> {
        let plaintext = generate_secret(txn, self.bytes.get());
        let encrypted = encrypt(txn, action, &self.encryption, &plaintext)?;
        txn.check_dry_run(self.dry_run)?;
        Ok((plaintext, encrypted))
    }
}

#[derive(Debug)]
pub(crate) struct GenerateDataKey(DataKeyParams);

impl TryFrom<v1::GenerateDataKeyRequest> for GenerateDataKey {
    type Error = Refusal;

    fn try_from(request: v1::GenerateDataKeyRequest) -> Result<Self, Refusal> {
        if request.recipient.is_some() {
            return Err(Refusal::Unsupported { feature: "Recipient".to_owned() });
        }
        GrantTokens::parse(&request.grant_tokens)?;
        let bytes = DataKeyBytes::parse(request.number_of_bytes, &request.key_spec)?;
        let context = EncryptionContext::parse(request.encryption_context)?;
        let encryption = EncryptParams::symmetric(KeyRef::parse(&request.key_id)?, context);
        Ok(Self(DataKeyParams { bytes, encryption, dry_run: request.dry_run }))
    }
}

impl Operation for GenerateDataKey {
    fn action(&self) -> Action {
        Action::GenerateDataKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }
}

impl ReadOperation for GenerateDataKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let (plaintext, encrypted) = self.0.generate(txn, self.action())?;
        Ok(v1::GenerateDataKeyResponse {
            ciphertext_blob: encrypted.ciphertext,
            plaintext: plaintext.expose().to_vec(),
            key_id: encrypted.key_arn,
            key_material_id: encrypted.material_id,
        }
        .into())
    }
}

#[derive(Debug)]
pub(crate) struct GenerateDataKeyWithoutPlaintext(DataKeyParams);

impl TryFrom<v1::GenerateDataKeyWithoutPlaintextRequest> for GenerateDataKeyWithoutPlaintext {
    type Error = Refusal;

    fn try_from(request: v1::GenerateDataKeyWithoutPlaintextRequest) -> Result<Self, Refusal> {
        GrantTokens::parse(&request.grant_tokens)?;
        let bytes = DataKeyBytes::parse(request.number_of_bytes, &request.key_spec)?;
        let context = EncryptionContext::parse(request.encryption_context)?;
        let encryption = EncryptParams::symmetric(KeyRef::parse(&request.key_id)?, context);
        Ok(Self(DataKeyParams { bytes, encryption, dry_run: request.dry_run }))
    }
}

impl Operation for GenerateDataKeyWithoutPlaintext {
    fn action(&self) -> Action {
        Action::GenerateDataKeyWithoutPlaintext
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }
}

impl ReadOperation for GenerateDataKeyWithoutPlaintext {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let (_, encrypted) = self.0.generate(txn, self.action())?;
        Ok(v1::GenerateDataKeyWithoutPlaintextResponse {
            ciphertext_blob: encrypted.ciphertext,
            key_id: encrypted.key_arn,
            key_material_id: encrypted.material_id,
        }
        .into())
    }
}
