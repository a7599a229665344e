//! Judges whether an existing certificate can stay.

use std::time::SystemTime;

use conclave_pki::issuing::Subject;
use conclave_pki::{Identity, IdentityKind, inspect, is_for_host, verify_certificate};
use conclave_proto::CertificateState;
use conclave_proto::v1::CertificateInfo;
use conclave_setup::up::CertificateFacts;
use conclave_setup::{Description, Node};

use crate::error::CliError;

/// The names in the certificate of `node`, which also covers `more_hosts`.
pub(super) fn node_subject(
    description: &Description,
    node: &Node,
    more_hosts: &[String],
) -> Result<Subject, CliError> {
    let hosts = [description.hosts_of(node), more_hosts.to_vec()].concat();
    let region = node.region.as_ref().map(ToString::to_string);
    Subject::parse(IdentityKind::Node, node.name.as_ref(), &hosts, region.as_deref())
        .map_err(|error| CliError::Usage(format!("node {}: {error}", node.name)))
}

pub(super) fn client_subject(name: &str) -> Result<Subject, CliError> {
    Subject::parse(IdentityKind::Client, name, &[], None)
        .map_err(|error| CliError::Usage(format!("client {name}: {error}")))
}

/// The first certificate in `pem`, unverified and possibly expired.
pub(super) fn read_identity(pem: &str) -> Option<Identity> {
    inspect(pem).ok()?.into_iter().next()?.identity
}

/// Judges the certificate in `pem` under the CAs in `ca`.
pub(super) fn judge(
    pem: &str,
    ca: &str,
    subject: &Subject,
    inventory: &[CertificateInfo],
) -> CertificateFacts {
    let Some(identity) = read_identity(pem) else { return CertificateFacts::Unusable };
    let entry = find_entry(&identity, inventory);
    if entry.is_some_and(|entry| entry.is_in(CertificateState::Revoked)) {
        return CertificateFacts::Revoked;
    }
    let is_usable = verify_certificate(ca.as_bytes(), pem.as_bytes(), SystemTime::now()).is_ok()
        && identity.kind() == subject.kind()
        && identity.name() == subject.name()
        && identity.region() == subject.region()
        && subject.hosts().iter().all(|host| is_for_host(&identity, host))
        && entry.map_or(!identity.is_from_issuing_ca(), |entry| !entry.has_no_rights);
    if is_usable { CertificateFacts::Usable } else { CertificateFacts::Unusable }
}

pub(super) fn find_entry<'a>(
    identity: &Identity,
    inventory: &'a [CertificateInfo],
) -> Option<&'a CertificateInfo> {
    inventory.iter().find(|it| it.name == identity.name() && it.serial == identity.serial())
}

/// Corrects `judged`, the state of a node's configured certificate, by the renewals. A new disk may
/// begin again with a usable certificate. But the key of a revoked family is never certified again,
/// because its first certificate may have expired before the revocation.
pub(super) fn judge_with_family(
    judged: CertificateFacts,
    has_data: bool,
    pem: &str,
    inventory: &[CertificateInfo],
) -> CertificateFacts {
    let begins_again = !has_data && judged == CertificateFacts::Usable;
    if !begins_again && has_revoked_family(pem, inventory) {
        CertificateFacts::Revoked
    } else {
        judged
    }
}

/// Whether the certificate in `pem`, or any that was renewed from it, is revoked.
fn has_revoked_family(pem: &str, inventory: &[CertificateInfo]) -> bool {
    let Some(identity) = read_identity(pem) else { return false };
    let lineage = identity.lineage();
    inventory.iter().any(|it| {
        it.name == identity.name()
            && it.is_in(CertificateState::Revoked)
            && lineage.of_relative(&it.serial).family_id() == lineage.family_id()
    })
}

#[cfg(test)]
mod tests {
    use conclave_pki::{CertificateAuthority, create_ca};

    use super::*;

    #[test]
    fn a_certificate_stays_only_if_it_is_valid_fits_and_is_not_revoked() {
        let now = SystemTime::now();
        let day = conclave_input::time::DAY;
        let ca = create_ca(&"example".parse().unwrap(), 100, now - 10 * day).unwrap();
        let root = CertificateAuthority::from_issued(&ca).unwrap();
        let hosts = ["n1.test".to_owned()];
        let issue = |time| {
            root.issue_node(&"n1".parse().unwrap(), None, &hosts, 2, time).unwrap().certificate_pem
        };
        let (valid, expired) = (issue(now), issue(now - 5 * day));
        let judge_as = |pem: &str, host: &str, inventory: &[CertificateInfo]| {
            let subject = Subject::parse(IdentityKind::Node, "n1", &[host.to_owned()], None);
            judge(pem, &ca.certificate_pem, &subject.unwrap(), inventory)
        };
        assert_eq!(judge_as(&valid, "n1.test", &[]), CertificateFacts::Usable);
        assert_eq!(judge_as(&valid, "n2.test", &[]), CertificateFacts::Unusable);
        assert_eq!(judge_as(&expired, "n1.test", &[]), CertificateFacts::Unusable);

        let revoked = |serial: String| CertificateInfo {
            name: "n1".to_owned(),
            serial,
            state: CertificateState::Revoked.as_str().to_owned(),
            ..CertificateInfo::default()
        };
        let identity = read_identity(&expired).unwrap();
        let itself = [revoked(identity.serial().to_owned())];
        assert_eq!(judge_as(&expired, "n1.test", &itself), CertificateFacts::Revoked);
        assert_eq!(judge_as(&valid, "n1.test", &itself), CertificateFacts::Usable);
        let successor = [revoked(hex::encode(identity.lineage().next_serial([7; 6]).unwrap()))];
        assert!(has_revoked_family(&expired, &successor));
        assert!(!has_revoked_family(&valid, &successor));
        for (judged, has_data, expected) in [
            (CertificateFacts::Usable, false, CertificateFacts::Usable),
            (CertificateFacts::Usable, true, CertificateFacts::Revoked),
            (CertificateFacts::Unusable, false, CertificateFacts::Revoked),
        ] {
            assert_eq!(judge_with_family(judged, has_data, &expired, &successor), expected);
            assert_eq!(judge_with_family(judged, has_data, &valid, &successor), judged);
        }
    }
}
