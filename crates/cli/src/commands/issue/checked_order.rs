//! An *order*: the subject and the key of a certificate that the issuing CA is to sign.

use conclave_kms::identity::{CertificateChange, CertificateHolder};
use conclave_pki::issuing::Subject;
use conclave_pki::{CertificateRequest, Identity, IdentityKind, is_for_host};
use conclave_proto::v1::CertificateOrder;

use super::args::{IssueArgs, IssueKind};
use crate::{error::CliError, files::read_pem_text};

#[derive(Debug)]
pub(crate) struct CheckedOrder {
    pub(super) subject: Subject,
    pub(crate) request_pem: String,
    pub(super) request: CertificateRequest,
}

impl CheckedOrder {
    /// An order for the key of `request_pem`, a certificate signing request.
    pub(crate) fn new(subject: Subject, request_pem: &str) -> Result<Self, CliError> {
        let request = CertificateRequest::from_pem(request_pem)?;
        Ok(Self { subject, request_pem: request_pem.to_owned(), request })
    }

    pub(super) fn read(args: &IssueArgs) -> Result<Self, CliError> {
        let kind = match args.kind {
            IssueKind::Client => IdentityKind::Client,
            IssueKind::Node => IdentityKind::Node,
        };
        let region: Option<&str> = args.region.as_ref().map(AsRef::as_ref);
        let subject = Subject::parse(kind, &args.name, &args.hosts, region)
            .map_err(|error| CliError::Usage(error.to_string()))?;
        let name = subject.name();
        let file = args.request.as_deref().ok_or_else(|| {
            CliError::Usage(format!(
                "the issuing CA signs only a request; run `conclave pki request {name}` on the machine that will use the key, and give --request {name}.csr"
            ))
        })?;
        Self::new(subject, &read_pem_text(file)?)
    }

    pub(crate) fn to_proto(&self) -> CertificateOrder {
        let subject = &self.subject;
        CertificateOrder {
            kind: subject.kind().to_string(),
            name: subject.name().to_owned(),
            hosts: subject.hosts().to_vec(),
            region: subject.region().map(ToString::to_string).unwrap_or_default(),
            request_pem: self.request_pem.clone(),
        }
    }

    /// Whether `change` has this kind, name, key, hosts and region.
    pub(crate) fn matches_change(&self, change: &CertificateChange) -> bool {
        let subject = &self.subject;
        let has_holder = match &change.holder {
            CertificateHolder::Node { hosts, region } => {
                subject.kind() == IdentityKind::Node
                    && hosts.as_slice() == subject.hosts()
                    && *region == subject.region().map(ToString::to_string)
            }
            CertificateHolder::Principal { .. } | CertificateHolder::WithoutRights => {
                subject.kind() == IdentityKind::Client
            }
        };
        has_holder
            && change.name == subject.name()
            && change.key_sha256 == self.request.key_sha256()
    }

    /// Like [`Self::matches_change`], for the result.
    pub(crate) fn matches_certificate(&self, certificate: &Identity) -> bool {
        let subject = &self.subject;
        certificate.kind() == subject.kind()
            && certificate.name() == subject.name()
            && certificate.region() == subject.region()
            && subject.hosts().iter().all(|host| is_for_host(certificate, host))
            && self.request.has_key_of(certificate)
    }
}

#[cfg(test)]
mod tests {
    use conclave_pki::create_request;

    use super::*;

    #[test]
    fn a_change_for_another_certificate_does_not_match() {
        let hosts = vec!["a.test".to_owned()];
        let subject = Subject::parse(IdentityKind::Node, "n4", &hosts, Some("paris")).unwrap();
        let order = CheckedOrder::new(subject, &create_request().unwrap().request_pem).unwrap();
        let node = |hosts: &[&str], region: Option<&str>| CertificateHolder::Node {
            hosts: hosts.iter().map(ToString::to_string).collect(),
            region: region.map(str::to_owned),
        };
        let asked = CertificateChange {
            holder: node(&["a.test"], Some("paris")),
            name: "n4".to_owned(),
            key_sha256: order.request.key_sha256(),
            not_after_ms: 1,
        };
        assert!(order.matches_change(&asked));
        for other in [
            CertificateChange { name: "n5".to_owned(), ..asked.clone() },
            CertificateChange { key_sha256: "00".repeat(32), ..asked.clone() },
            CertificateChange {
                holder: node(&["a.test", "b.test"], Some("paris")),
                ..asked.clone()
            },
            CertificateChange { holder: node(&["a.test"], None), ..asked.clone() },
            CertificateChange { holder: CertificateHolder::WithoutRights, ..asked.clone() },
        ] {
            assert!(!order.matches_change(&other), "{other:?}");
        }
    }
}
