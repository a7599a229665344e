//! ReEncrypt: moves a ciphertext to a different key or encryption context. The plaintext never
//! leaves the node.

use conclave_audit::parameters::SOURCE_KEY_VERSION;

use super::decrypt::{DecryptParams, decrypt};
use super::encrypt::{EncryptParams, encrypt, parse_encryption_algorithm};
use crate::model::action::RE_ENCRYPT_TO;
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;
use crate::params::PLAINTEXT_BYTES_MAX;

#[derive(Debug)]
pub(crate) struct ReEncrypt {
    source: DecryptParams,
    destination: EncryptParams,
    dry_run: bool,
}

impl ReEncrypt {
    pub(crate) fn parse(request: v1::ReEncryptRequest) -> Result<Self, Refusal> {
        GrantTokens::parse(&request.grant_tokens)?;
        let source = DecryptParams::parse(
            request.ciphertext_blob,
            &request.source_encryption_algorithm,
            request.source_encryption_context,
            &request.source_key_id,
        )?;
        let name = &request.destination_encryption_algorithm;
        let algorithm = parse_encryption_algorithm("destinationEncryptionAlgorithm", name)?;
        let context = EncryptionContext::parse(request.destination_encryption_context)?;
        EncryptParams::check_context(algorithm, &context)?;
        let key = KeyRef::parse(&request.destination_key_id)?;
        let destination = EncryptParams { key, algorithm, context };
        Ok(Self { source, destination, dry_run: request.dry_run })
    }
}

impl Operation for ReEncrypt {
    fn action(&self) -> Action {
        Action::ReEncrypt
    }

    /// An audit entry has a single encryption context, used for the source. The destination's
    /// context goes into the parameters.
    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.source.describe(audit, SOURCE_KEY_VERSION);
        if let Some(key) = &self.source.key {
            audit.put_key_arn("SourceKeyId", key);
        }
        audit.put("SourceEncryptionAlgorithm", self.source.algorithm());
        audit.require_action(RE_ENCRYPT_TO.to_owned(), Target::Key(self.destination.key.clone()));
        audit.put_key_arn("DestinationKeyId", &self.destination.key);
        audit.put("DestinationEncryptionAlgorithm", self.destination.algorithm.name());
        let context = self.destination.context.pairs();
        audit.put_all("DestinationEncryptionContext.", context);
        audit.put_dry_run(self.dry_run);
        audit.set_context(&self.source.context);
    }

    fn payload(&self) -> Option<&[u8]> {
        Some(self.source.ciphertext.bytes())
    }
}

impl ReadOperation for ReEncrypt {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let decrypted = decrypt(txn, Action::ReEncrypt, &self.source);
        // A dry run ends at the question, and the device must not work for a request that will fail.
        if matches!(decrypted, Err(Abort::NeedsStore(_))) {
            self.destination.find_key(txn, Action::ReEncrypt)?;
        }
        let decrypted = decrypted?;
        // A ciphertext of Vault can hold more than Decrypt would accept again.
        let hint = "; decrypt the data, and encrypt it under a data key";
        check_len("plaintext", decrypted.plaintext.len(), 0, PLAINTEXT_BYTES_MAX, hint)?;
        let encrypted = encrypt(txn, Action::ReEncrypt, &self.destination, &decrypted.plaintext)?;
        txn.check_dry_run(self.dry_run)?;
        Ok(Response::ReEncrypt(v1::ReEncryptResponse {
            ciphertext_blob: encrypted.ciphertext,
            source_key_id: decrypted.key_arn,
            key_id: encrypted.key_arn,
            source_encryption_algorithm: decrypted.algorithm.to_owned(),
            destination_encryption_algorithm: encrypted.algorithm.to_owned(),
            source_key_material_id: decrypted.material_id,
            destination_key_material_id: encrypted.material_id,
        }))
    }
}
