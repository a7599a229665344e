//! The certificates that the issuing CA signs in place of the offline root.

use std::time::SystemTime;

use conclave_pki::issuing::{
    IssuingCa, IssuingChain, IssuingError, IssuingKey, RenewalRequest, Subject, Terms,
};
use conclave_pki::lineage::{Lineage, founding_serial, parse_serial};
use conclave_pki::{
    CertificateRequest, HOSTS_MAX, IdentityKind, TlsMaterial, api_client_config, api_server_config,
    create_request, inspect,
};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use rustls_pki_types::ServerName;

use crate::common::{Ca, HOST, ca, cluster, handshake};

fn issuing_ca(root: &Ca) -> IssuingCa {
    let key = IssuingKey::generate().unwrap();
    let request = CertificateRequest::from_pem(&key.ca_request().unwrap()).unwrap();
    let pem = root.authority.sign_issuing_ca(&request, true, 30, SystemTime::now()).unwrap();
    IssuingCa { key, chain: IssuingChain::parse(&pem).unwrap() }
}

fn issue(issuer: &IssuingCa, subject: &Subject, request_pem: &str, lifetime: u32) -> String {
    let now = conclave_input::time::unix_secs(SystemTime::now());
    let terms = Terms { serial: &founding_serial([7; 16]), now, lifetime };
    let request = RenewalRequest::parse(request_pem).unwrap();
    issuer.issue_first(&cluster("c"), subject, &request, terms).unwrap().chain_pem
}

#[test]
fn a_node_and_a_client_shake_hands_under_the_root() {
    let root = ca("c");
    let issuer = issuing_ca(&root);
    let [node, client] = [
        Subject::parse(IdentityKind::Node, "n1", &[HOST.to_owned()], Some("eu")),
        Subject::parse(IdentityKind::Client, "ada", &[], None),
    ]
    .map(|subject| {
        let subject = subject.unwrap();
        let key = create_request().unwrap();
        let chain = issue(&issuer, &subject, &key.request_pem, 3_600);
        TlsMaterial::from_pem(
            root.issued.certificate_pem.as_bytes(),
            chain.as_bytes(),
            key.key_pem.expose().as_bytes(),
            &[subject.kind()],
            SystemTime::now(),
        )
        .unwrap()
    });
    assert_eq!(node.identity().region().unwrap().to_string(), "eu");
    assert_eq!(client.identity().to_string(), "spiffe://c/client/ada");
    assert!(node.identity().is_from_issuing_ca() && client.identity().is_from_issuing_ca());
    let server = api_server_config(&node, &cluster("c")).unwrap();
    let client = api_client_config(&client).unwrap();
    handshake(&server, &client, ServerName::try_from(HOST).unwrap()).unwrap();
    handshake(&server, &client, ServerName::try_from("other.example").unwrap()).unwrap_err();
}

#[test]
fn only_the_key_of_the_request_counts_and_no_certificate_outlasts_the_ca() {
    let issuer = issuing_ca(&ca("c"));
    let mut params = CertificateParams::new(["other.example".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::StateOrProvinceName, "us");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let request = params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap();
    let subject = Subject::parse(IdentityKind::Node, "n1", &[HOST.to_owned()], None).unwrap();
    let issued = inspect(&issue(&issuer, &subject, &request, u32::MAX)).unwrap().remove(0);
    assert_eq!(issued.hosts, [HOST]);
    assert_eq!(issued.not_after, *issuer.chain.validity().end());
    assert!(!issued.is_ca && issued.identity.unwrap().region().is_none());
}

#[test]
fn a_subject_has_only_the_names_of_its_kind() {
    use IdentityKind::{Client, Node};
    let host = [HOST.to_owned()];
    let too_many = vec![HOST.to_owned(); HOSTS_MAX + 1];
    for parsed in [
        Subject::parse(Node, "n1", &[], None),
        Subject::parse(Node, "n1", &too_many, None),
        Subject::parse(Node, "n1", &["no host".to_owned()], None),
        Subject::parse(Node, "n1", &host, Some("no region")),
        Subject::parse(Node, "a/b", &host, None),
        Subject::parse(Client, "", &[], None),
        Subject::parse(Client, "ada", &host, None),
        Subject::parse(Client, "ada", &[], Some("eu")),
    ] {
        assert!(matches!(parsed, Err(IssuingError::Subject(_))), "{parsed:?}");
    }
}

#[test]
fn a_founding_serial_is_canonical_and_begins_a_family() {
    for byte in [0, 0x7f, 0x80, 0xff] {
        let serial = hex::encode(founding_serial([byte; 16]));
        assert_eq!(parse_serial(&serial).as_ref(), Some(&serial));
        assert!(serial.as_str() < "80", "{serial} is negative");
        assert_eq!(Lineage::new("client/a", &serial).generation(), 0);
    }
}
