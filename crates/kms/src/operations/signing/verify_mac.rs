//! VerifyMac: checks an HMAC.

use super::mac::MacParams;
use crate::operations::prelude::*;
use crate::params::BinaryParam;

#[derive(Debug)]
pub(crate) struct VerifyMac {
    params: MacParams,
    mac: BinaryParam,
}

impl VerifyMac {
    pub(crate) fn parse(request: v1::VerifyMacRequest) -> Result<Self, Refusal> {
        let v1::VerifyMacRequest { message, key_id, mac_algorithm, mac, grant_tokens, dry_run } =
            request;
        let params = MacParams::parse(&key_id, message, &mac_algorithm, &grant_tokens, dry_run)?;
        Ok(Self { params, mac: BinaryParam::parse("mac", mac)? })
    }
}

impl Operation for VerifyMac {
    fn action(&self) -> Action {
        Action::VerifyMac
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.params.describe(audit);
    }
}

impl ReadOperation for VerifyMac {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let (message, mac) = (self.params.message.bytes(), self.mac.bytes());
        let ((), key_id) = self.params.with_key(txn, self.action(), |key| {
            key.verify(message, mac).map_err(|_| Refusal::InvalidMac)
        })?;
        let mac_algorithm = self.params.algorithm.name().to_owned();
        Ok(Response::VerifyMac(v1::VerifyMacResponse { key_id, mac_valid: true, mac_algorithm }))
    }
}
