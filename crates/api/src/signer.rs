//! Finds the principal behind a SigV4 signature.

use conclave_aws::sigv4::{Signature, XKS_SERVICE};
use conclave_kms::identity::HiddenCause;
use conclave_kms::{AccessKeyId, Caller};
use conclave_transport::RemoteAddress;

use crate::caller::{CallMeta, named_caller};
use crate::error::{RequestError, unavailable};
use crate::service::KeyService;

/// The access key that has signed a request, and its owner.
pub(crate) struct VerifiedSigner {
    pub(crate) principal: String,
    access_key_id: AccessKeyId,
}

impl VerifiedSigner {
    /// `None` for an unknown access key and for a wrong signature, which only the node's log tells
    /// apart. The caller checks the date and the scope.
    pub(crate) async fn find(
        service: &impl KeyService,
        remote: RemoteAddress,
        signature: &Signature<'_>,
    ) -> Result<Option<Self>, RequestError> {
        if let Some(signer) = Self::look_up(service, signature)? {
            return Ok(Some(signer));
        }
        // The access key may be newer than this node's records. A wrong signature takes the same
        // path, so the delay does not reveal whether the key exists.
        service.refresh_records().await.map_err(hide_reason)?;
        let signer = Self::look_up(service, signature)?;
        if signer.is_none() {
            service.log_refusal(remote, explain_unrecognized(service, signature)?);
        }
        Ok(signer)
    }

    pub(crate) fn into_caller(self, remote: RemoteAddress, meta: &CallMeta) -> Caller {
        Caller {
            access_key_id: Some(self.access_key_id),
            ..named_caller(self.principal, remote, meta)
        }
    }

    fn look_up(
        service: &impl KeyService,
        signature: &Signature<'_>,
    ) -> Result<Option<Self>, RequestError> {
        // AWS holds the keys for XKS, and must reach no other API with them.
        let is_xks = signature.scope().1 == XKS_SERVICE;
        let id = AccessKeyId::parse(signature.access_key_id).filter(|id| id.is_for_xks() == is_xks);
        let found = id.map_or(Ok(None), |id| service.find_access_key(id)).map_err(hide_reason)?;
        let (principal, secret) = found.unzip();
        let is_valid = signature.is_valid(secret.as_ref());
        let signer = principal.zip(id).filter(|_| is_valid);
        Ok(signer.map(|(principal, access_key_id)| Self { principal, access_key_id }))
    }
}

/// All causes are of one kind, so the time that a log line takes does not reveal the cause.
fn explain_unrecognized(
    service: &impl KeyService,
    signature: &Signature<'_>,
) -> Result<HiddenCause, RequestError> {
    let kind = "an access key is not recognized";
    // A text of another form may be a secret in the wrong place.
    let Some(id) = AccessKeyId::parse(signature.access_key_id) else {
        let details = "the id is not of Conclave, or lacks its session token".to_owned();
        return Ok(HiddenCause { kind, details });
    };
    let details = match service.find_access_key(id).map_err(hide_reason)? {
        None => format!("{id} does not exist in this domain"),
        Some(_) if id.is_for_xks() != (signature.scope().1 == XKS_SERVICE) => {
            format!("{id} is for another API; the keys of XKS work only there, and no others do")
        }
        Some((owner, _)) => format!("the signature does not match the secret of {id} of {owner}"),
    };
    Ok(HiddenCause { kind, details })
}

/// Strangers must not learn whether a node is sealed, empty or cut off.
pub(crate) fn hide_reason(_: RequestError) -> RequestError {
    unavailable("this node cannot verify signatures now; retry on another node")
}
