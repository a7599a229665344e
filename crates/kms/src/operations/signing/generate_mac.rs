//! GenerateMac: computes an HMAC.

use super::mac::MacParams;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct GenerateMac(MacParams);

impl GenerateMac {
    pub(crate) fn parse(request: v1::GenerateMacRequest) -> Result<Self, Refusal> {
        let v1::GenerateMacRequest { message, key_id, mac_algorithm, grant_tokens, dry_run } =
            request;
        MacParams::parse(&key_id, message, &mac_algorithm, &grant_tokens, dry_run).map(Self)
    }
}

impl Operation for GenerateMac {
    fn action(&self) -> Action {
        Action::GenerateMac
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.0.describe(audit);
    }

    fn payload(&self) -> Option<&[u8]> {
        Some(self.0.message.bytes())
    }
}

impl ReadOperation for GenerateMac {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let message = self.0.message.bytes();
        let (mac, key_id) = self.0.with_key(txn, self.action(), |key| Ok(key.mac(message)))?;
        let mac_algorithm = self.0.algorithm.name().to_owned();
        Ok(Response::GenerateMac(v1::GenerateMacResponse { mac, mac_algorithm, key_id }))
    }
}
