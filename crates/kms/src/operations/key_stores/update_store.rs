//! UpdateCustomKeyStore: sets a new PIN, sets a new default secret, or retires a former one.

use conclave_crypto::Secret;

use super::common::{StoreRef, parse_pin, refuse_fields, try_pin};
use super::survey::with_default_secret;
use crate::model::key_store::{KeyStore, ObjectLabel};
use crate::model::refusal::bounds::check_len;
use crate::operations::prelude::*;

/// The length of `XksKeyId` in AWS KMS.
pub(super) const OBJECT_NAME_BYTES_MAX: usize = 128;

#[derive(Debug)]
pub(crate) struct UpdateCustomKeyStore {
    store: StoreRef,
    pin: Secret,
    /// Empty unless the default secret changes.
    secret: String,
    /// Empty unless a former default secret leaves the store's objects.
    retired: String,
}

impl UpdateCustomKeyStore {
    pub(crate) fn parse(request: v1::UpdateCustomKeyStoreRequest) -> Result<Self, Refusal> {
        let pin = parse_pin(request.key_store_password)?;
        let store = StoreRef::parse_id(request.custom_key_store_id)?;
        check_len("hsmKey", request.hsm_key.len(), 0, OBJECT_NAME_BYTES_MAX, "")?;
        check_len("retiredHsmKey", request.retired_hsm_key.len(), 0, OBJECT_NAME_BYTES_MAX, "")?;
        refuse_fields(&[
            ("NewCustomKeyStoreName", !request.new_custom_key_store_name.is_empty()),
            ("CloudHsmClusterId", !request.cloud_hsm_cluster_id.is_empty()),
            ("XksProxyUriEndpoint", !request.xks_proxy_uri_endpoint.is_empty()),
            ("XksProxyUriPath", !request.xks_proxy_uri_path.is_empty()),
            (
                "XksProxyVpcEndpointServiceName",
                !request.xks_proxy_vpc_endpoint_service_name.is_empty(),
            ),
            (
                "XksProxyVpcEndpointServiceOwner",
                !request.xks_proxy_vpc_endpoint_service_owner.is_empty(),
            ),
            (
                "XksProxyAuthenticationCredential",
                request.xks_proxy_authentication_credential.is_some(),
            ),
            ("XksProxyConnectivity", !request.xks_proxy_connectivity.is_empty()),
        ])?;
        Ok(Self { store, pin, secret: request.hsm_key, retired: request.retired_hsm_key })
    }
}

impl Operation for UpdateCustomKeyStore {
    fn action(&self) -> Action {
        Action::UpdateCustomKeyStore
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        self.store.describe(audit);
        audit.put_non_empty("NewHsmKey", &self.secret);
        audit.put_non_empty("RetiredHsmKey", &self.retired);
        if !self.pin.is_empty() {
            audit.put("NewPin", "true");
        }
    }
}

impl WriteOperation for UpdateCustomKeyStore {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        let store = self.store.find(txn)?;
        // The other voters examine a secret with the PIN in their own records.
        let changed = match (self.pin.is_empty(), self.secret.as_str(), self.retired.as_str()) {
            (false, "", "") => {
                let (login, _) = try_pin(txn, &store.name, &self.pin, store.login.set_ms)?;
                KeyStore { login, ..KeyStore::clone(&store) }
            }
            (true, secret, "") if !secret.is_empty() => {
                with_default_secret(txn, &store, ObjectLabel::parse_in(&store.name, secret)?, true)?
            }
            (true, "", retired) if !retired.is_empty() => {
                without_former_secret(&store, &ObjectLabel::parse_in(&store.name, retired)?)?
            }
            _ => {
                let rule = "set one of KeyStorePassword, HsmKey and RetiredHsmKey; to change several, set the PIN first";
                return Err(KeyStoreRefusal::Parameters(rule).into());
            }
        };
        txn.put_key_store(&changed);
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        Response::UpdateCustomKeyStore(v1::UpdateCustomKeyStoreResponse {})
    }
}

/// A version that needs the secret names it itself, and so works for as long as the token has it.
fn without_former_secret(
    store: &KeyStore,
    label: &ObjectLabel,
) -> Result<KeyStore, KeyStoreRefusal> {
    let mut changed = store.clone();
    changed.objects.retain(|used| {
        used.object.label != *label
            || used.key.is_some()
            || store.default_secret.as_ref() == Some(&used.object)
    });
    match changed.objects.len() < store.objects.len() {
        true => Ok(changed),
        false => Err(KeyStoreRefusal::Parameters(
            "only a former default secret can be retired; DescribeCustomKeyStores lists the store's objects",
        )),
    }
}
