//! CreateCustomKeyStore: registers a store of the nodes' configuration, with its PIN.

use conclave_audit::parameters::KEY_STORE;
use conclave_crypto::Secret;

use super::common::{NAME_BYTES_MAX, parse_pin, refuse_fields, try_pin};
use crate::model::key_store::{KEY_STORES_MAX, KeyStore, StoreName};
use crate::model::refusal::bounds::check_len;
use crate::model::spec::Origin;
use crate::operations::prelude::*;

#[derive(Debug)]
pub(crate) struct CreateCustomKeyStore {
    name: StoreName,
    pin: Secret,
    /// Whether the caller expects another KMS. `None`: either kind.
    expects_kms: Option<bool>,
}

impl CreateCustomKeyStore {
    pub(crate) fn parse(request: v1::CreateCustomKeyStoreRequest) -> Result<Self, Refusal> {
        let pin = parse_pin(request.key_store_password)?;
        let name = request.custom_key_store_name;
        check_len("customKeyStoreName", name.len(), 0, NAME_BYTES_MAX, "")?;
        if name.is_empty() {
            return Err(Invalid::Missing { field: "customKeyStoreName" }.into());
        }
        refuse_fields(&[
            ("CloudHsmClusterId", !request.cloud_hsm_cluster_id.is_empty()),
            ("TrustAnchorCertificate", !request.trust_anchor_certificate.is_empty()),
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
        let expects_kms = match request.custom_key_store_type.as_str() {
            "" => None,
            given if given == Origin::AwsCloudHsm.name() => Some(false),
            given if given == Origin::ExternalKeyStore.name() => Some(true),
            _ => return Err(KeyStoreRefusal::Parameters(TYPES).into()),
        };
        Ok(Self { name: StoreName::parse(&name)?, pin, expects_kms })
    }
}

const TYPES: &str =
    "CustomKeyStoreType is AWS_CLOUDHSM for a token, and EXTERNAL_KEY_STORE for another KMS";

impl Operation for CreateCustomKeyStore {
    fn action(&self) -> Action {
        Action::CreateCustomKeyStore
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("CustomKeyStoreName", self.name.as_str());
        audit.put(KEY_STORE, self.name.as_str());
    }
}

impl WriteOperation for CreateCustomKeyStore {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<WriteOutcome, Abort> {
        txn.require(Feature::KeyStores)?;
        let id = self.name.id();
        let name = self.name.to_string();
        let existing = txn.reads.key_store(id)?;
        if existing.as_ref().is_some_and(|store| store.account == txn.account()) {
            return Err(KeyStoreRefusal::Exists { name }.into());
        }
        if !txn.reads.has_room_for_key_store() {
            return Err(KeyStoreRefusal::Limit { max: KEY_STORES_MAX }.into());
        }
        // Only an account that the configuration names learns that another one still has the name.
        let (login, is_kms) = try_pin(txn, &self.name, &self.pin, 0)?;
        if existing.is_some() {
            return Err(KeyStoreRefusal::Exists { name }.into());
        }
        if self.expects_kms.is_some_and(|expected| expected != is_kms) {
            return Err(KeyStoreRefusal::Parameters(TYPES).into());
        }
        let store = KeyStore::new(self.name.clone(), txn.account(), txn.now_ms);
        txn.put_key_store(&KeyStore { login, ..store });
        Ok(WriteOutcome::empty(txn.now_ms))
    }

    fn response(&self, _: &WriteOutcome, _: &DomainInfo) -> Response {
        let custom_key_store_id = self.name.id().to_string();
        Response::CreateCustomKeyStore(v1::CreateCustomKeyStoreResponse { custom_key_store_id })
    }
}
