//! GenerateRandom.

use conclave_crypto::Secret;
use conclave_proto::v1;

use crate::action::Action;
use crate::audit_entry::AuditFields;
use crate::fields::RandomBytes;
use crate::operation::{Operation, ReadOperation};
use crate::refusal::Refusal;
use crate::response::Response;
use crate::work::{Abort, TxnBuilder};

#[derive(Debug)]
pub(crate) struct GenerateRandom {
    bytes: RandomBytes,
}

impl TryFrom<v1::GenerateRandomRequest> for GenerateRandom {
    type Error = Refusal;

    fn try_from(request: v1::GenerateRandomRequest) -> Result<Self, Refusal> {
        let unsupported = |feature: &str| Refusal::Unsupported { feature: feature.to_owned() };
        if request.recipient.is_some() {
            return Err(unsupported("Recipient"));
        }
        if !request.custom_key_store_id.is_empty() {
            return Err(unsupported("A custom key store"));
        }
        Ok(Self { bytes: RandomBytes::parse(request.number_of_bytes)? })
    }
}

impl Operation for GenerateRandom {
    fn action(&self) -> Action {
        Action::GenerateRandom
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("NumberOfBytes", &self.bytes.get().to_string());
    }
}

impl ReadOperation for GenerateRandom {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let random = generate_secret(txn, self.bytes.get());
        Ok(v1::GenerateRandomResponse { plaintext: random.expose().to_vec() }.into())
    }
}

pub(crate) fn generate_secret(txn: &mut TxnBuilder<'_>, bytes: u32) -> Secret {
    let mut random = Secret::zeroed(bytes as usize);
    txn.entropy.fill(random.expose_mut());
    random
}
