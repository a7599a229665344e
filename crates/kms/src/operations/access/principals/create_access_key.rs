//! CreateAccessKey: gives the caller an access key.
//!
//! Nobody can create an access key for another principal. Otherwise a single operator could act in
//! every principal's name, without the CA. Nor can a stolen access key create its own successor.

#![expect(clippy::disallowed_methods, reason = "returns a new secret access key")]

use zeroize::Zeroizing;

use crate::model::access_key::{ACCESS_KEYS_MAX, AccessKey, AccessKeyId};
use crate::model::period::after_days;
use crate::model::records::stored_access_key;
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct CreateAccessKey {
    for_xks: bool,
}

impl CreateAccessKey {
    /// A retry gets the stored secret without a new audit entry, and the request id is no secret.
    /// The nonce makes the request's fingerprint unguessable, so only the first caller can retry.
    pub(crate) fn parse(request: v1::CreateAccessKeyRequest) -> Result<Self, Refusal> {
        check_len("nonce", request.nonce.len(), 16, 64, "")?;
        Ok(Self { for_xks: request.for_xks })
    }
}

impl Operation for CreateAccessKey {
    fn action(&self) -> Action {
        Action::CreateAccessKey
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.require(Target::Caller);
    }
}

impl WriteOperation for CreateAccessKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        if txn.caller.access_key_id.is_some() {
            return Err(CertificateRefusal::NoCertificate.into());
        }
        let principal = txn.own_principal()?;
        txn.add_resource(format!("principal/{}", principal.name));
        let mut stored = principal.to_stored();
        if principal.access_keys.len() >= ACCESS_KEYS_MAX {
            // An expired key stays until its place is needed, so that its holder learns the cause.
            let expired = principal.access_keys.iter().find(|key| key.is_expired(txn.now_ms));
            let expired = expired.ok_or(Refusal::AccessKeyLimit)?.id;
            stored.access_keys.retain(|key| key.id != expired.0);
            txn.add_parameter("DeletedAccessKeys", expired.to_string());
        }
        let record = txn.reads.principal_record_id(&principal.name);
        if self.for_xks {
            txn.require(Feature::Xks)?;
        }
        let generate = if self.for_xks { AccessKey::generate_for_xks } else { AccessKey::generate };
        let mut key = generate(record, txn.now_ms, txn.entropy);
        // The id of a key for XKS has only 22 random bits.
        while principal.access_key(key.id).is_some() {
            key = generate(record, txn.now_ms, txn.entropy);
        }
        if txn.reads.has(Feature::Certificates)? {
            key.certificate_serial.clone_from(&txn.caller.certificate_serial);
        }
        txn.add_parameter("AccessKeyId", key.id.to_string());
        let days = txn.reads.settings()?.info().access_key_days();
        // The expiry of a key for XKS would make data in AWS unreadable.
        if days != 0 && !self.for_xks {
            key.expires_ms = after_days(txn.now_ms, days);
            txn.add_parameter("NotAfterMs", key.expires_ms.to_string());
        }
        stored.access_keys.push(stored_access_key(&key));
        txn.put_principal(&stored);
        let secret = Zeroizing::new(key.secret.expose().to_vec());
        Ok(WriteOutcome {
            item_id: key.id.0.to_vec(),
            secret,
            expires_ms: key.expires_ms,
            ..WriteOutcome::empty(txn.now_ms)
        })
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        let Ok(id) = outcome.item_id.as_slice().try_into() else { return Response::Done };
        Response::CreateAccessKey(v1::CreateAccessKeyResponse {
            access_key_id: AccessKeyId(id).to_string(),
            secret_access_key: String::from_utf8_lossy(&outcome.secret).into_owned(),
            expires_ms: outcome.expires_ms,
        })
    }
}
