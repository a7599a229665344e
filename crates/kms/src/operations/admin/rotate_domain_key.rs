//! RotateDomainKey: creates a new *domain key*, the key that encrypts the replicated records.
//! Domain keys are numbered by *epoch*. The keyring prepares the writes, and the operation adds
//! them to the request's transaction. The server then re-encrypts the records in the background.

use conclave_seal::keyring::rotation::DomainKeyError;

use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct RotateDomainKey;

impl RotateDomainKey {
    pub(crate) fn parse(_: v1::RotateDomainKeyRequest) -> Result<Self, Refusal> {
        Ok(Self)
    }
}

impl Operation for RotateDomainKey {
    fn action(&self) -> Action {
        Action::RotateDomainKey
    }

    fn describe(&self, _: &mut AuditFields<'_>) {}
}

impl WriteOperation for RotateDomainKey {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let change = match txn.reads.rotate_domain_key(txn.now_ms, txn.entropy) {
            Ok(change) => change,
            Err(DomainKeyError::TooMany { older }) => {
                return Err(Refusal::TooManyDomainKeys { older }.into());
            }
            Err(DomainKeyError::Pending) => return Err(Refusal::ShareEpochPending.into()),
            Err(error) => return Err(DecideError::from(error).into()),
        };
        txn.reads.add_guards(&change.guards)?;
        txn.write_all(&change.writes);
        let epoch = change.epochs.current;
        txn.add_resource(format!("domain-key/{epoch}"));
        Ok(WriteOutcome { epoch, ..WriteOutcome::empty(txn.now_ms) })
    }

    fn response(&self, outcome: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::RotateDomainKey(v1::RotateDomainKeyResponse { domain_key: outcome.epoch })
    }
}
