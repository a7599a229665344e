//! Certificates of an offline root, and requests that present them.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use conclave_kms::{Caller, Refusal, Request};
use conclave_pki::{
    CertificateAuthority, CertificateRequest, Identity, create_ca, create_request, inspect,
};

use super::{CallResult, NOW_MS, Service};

pub(crate) static ROOT: LazyLock<CertificateAuthority> = LazyLock::new(|| {
    let root = create_ca(&"test".parse().unwrap(), 3_650, start()).unwrap();
    CertificateAuthority::load(&root.certificate_pem, root.key_pem.expose()).unwrap()
});

pub(crate) fn start() -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(NOW_MS)
}

/// The first certificate of a chain.
pub(crate) fn identity(pem: &str) -> Arc<Identity> {
    Arc::new(inspect(pem).unwrap().remove(0).identity.unwrap())
}

/// A new certificate for a year.
pub(crate) fn client(name: &str) -> Arc<Identity> {
    identity(&ROOT.issue_client(&name.parse().unwrap(), 365, start()).unwrap().certificate_pem)
}

/// A certificate signing request for a new key.
pub(crate) fn new_request() -> String {
    create_request().unwrap().request_pem
}

/// The certificate of an issuing CA, for 1,000 days.
pub(crate) fn sign_ca(request_pem: &str, for_nodes: bool) -> String {
    let request = CertificateRequest::from_pem(request_pem).unwrap();
    ROOT.sign_issuing_ca(&request, for_nodes, 1_000, start()).unwrap()
}

impl Service {
    pub(crate) fn holder(&mut self, certificate: &Arc<Identity>) -> Caller {
        Caller {
            certificate_serial: certificate.serial().to_owned(),
            certificate: Some(Arc::clone(certificate)),
            ..self.caller(certificate.name())
        }
    }

    pub(crate) fn call_with(
        &mut self,
        certificate: &Arc<Identity>,
        request: impl TryInto<Request, Error = Refusal>,
    ) -> CallResult {
        let caller = self.holder(certificate);
        self.call_as(&caller, &request.try_into().unwrap())
    }
}
