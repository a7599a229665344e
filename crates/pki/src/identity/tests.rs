//! Tests of the parser for identities.

use rcgen::{CertificateParams, KeyPair, SanType, SerialNumber};

use super::*;

fn certificate(uris: &[&str], serial: &[u8]) -> CertificateDer<'static> {
    let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
    params.serial_number = Some(SerialNumber::from_slice(serial));
    for uri in uris {
        params.subject_alt_names.push(SanType::URI((*uri).try_into().unwrap()));
    }
    params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
}

fn read(uris: &[&str]) -> Result<Identity, IdentityError> {
    Identity::from_der(&certificate(uris, &[0x0a, 1]))
}

#[test]
fn the_two_shapes_are_read() {
    let client = read(&["spiffe://prod-1/client/billing.eu_1"]).unwrap();
    assert_eq!(client.kind(), IdentityKind::Client);
    assert_eq!(client.cluster().as_ref(), "prod-1");
    assert_eq!(client.name(), "billing.eu_1");
    assert_eq!(client.principal().map(AsRef::as_ref), Some("billing.eu_1"));
    assert_eq!(client.node(), None);
    assert_eq!(client.serial(), "0a01");
    assert_eq!(client.to_string(), "spiffe://prod-1/client/billing.eu_1");

    let node = read(&["spiffe://prod-1/node/n1"]).unwrap();
    assert_eq!(node.kind(), IdentityKind::Node);
    assert_eq!(node.node().map(AsRef::as_ref), Some("n1"));
    assert_eq!(node.principal(), None);
}

#[test]
fn everything_else_is_refused() {
    for uri in [
        "spiffe://c",
        "spiffe://c/",
        "spiffe://c/node",
        "spiffe://c/node/",
        "spiffe://c/node/n1/",
        "spiffe://c/node/n1/x",
        "spiffe://c//node/n1",
        "spiffe://c/node//n1",
        "spiffe:///node/n1",
        "spiffe://c/admin/n1",
        "spiffe://c/Node/n1",
        "spiffe://c/node/N1",
        "spiffe://C/node/n1",
        "SPIFFE://c/node/n1",
        "Spiffe://c/node/n1",
        "https://c/node/n1",
        "spiffe:c/node/n1",
        " spiffe://c/node/n1",
        "spiffe://c/node/n1 ",
        "spiffe://c/node/n%31",
        "spiffe://c/%6eode/n1",
        "spiffe://c/node/n1?x=1",
        "spiffe://c/node/n1#x",
        "spiffe://c:443/node/n1",
        "spiffe://u@c/node/n1",
        "spiffe://c/client/../node/n1",
        "spiffe://c/node/..",
        "spiffe://c/node/n1\0",
        "",
    ] {
        let found = read(&[uri]);
        assert!(
            matches!(found, Err(IdentityError::Shape(_) | IdentityError::Name(_))),
            "{uri:?}: {found:?}"
        );
    }
}

/// With two URIs, two parsers could disagree about the identity.
#[test]
fn one_uri_and_no_more() {
    let node = "spiffe://c/node/n1";
    assert_eq!(read(&[]), Err(IdentityError::UriCount(0)));
    for second in ["spiffe://c/client/a", node, "SPIFFE://c/node/n2", "https://c.example/"] {
        assert_eq!(read(&[node, second]), Err(IdentityError::UriCount(2)));
        assert_eq!(read(&[second, node]), Err(IdentityError::UriCount(2)));
    }
}

#[test]
fn only_a_node_has_a_region() {
    let region = |kind: &str, state: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::StateOrProvinceName, state);
        let uri = format!("spiffe://c/{kind}/a");
        params.subject_alt_names.push(SanType::URI(uri.try_into().unwrap()));
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        Identity::from_der(certificate.der()).map(|identity| identity.region().cloned())
    };
    assert_eq!(region("node", "eu-west"), Ok("eu-west".parse().ok()));
    assert_eq!(region("node", "New York"), Err(IdentityError::Region));
    assert_eq!(region("client", "eu-west"), Ok(None));
    assert_eq!(region("client", "New York"), Ok(None));
}

#[test]
fn serials_are_positive_numbers_of_at_most_20_bytes() {
    let read = |serial: &[u8]| {
        let certificate = certificate(&["spiffe://c/node/n1"], serial);
        Identity::from_der(&certificate).map(|identity| identity.serial().to_owned())
    };
    assert_eq!(read(&[0xff, 0]), Ok("ff00".to_owned()));
    assert_eq!(read(&[0x7f; 20]), Ok("7f".repeat(20)));
    assert_eq!(read(&[0x7f; 21]), Err(IdentityError::Serial));
    assert_eq!(read(&[0]), Err(IdentityError::Serial));
}

#[test]
fn bytes_that_are_no_certificate_are_refused() {
    let good = certificate(&["spiffe://c/node/n1"], &[1]);
    let trailing = [good.as_ref(), b"x"].concat();
    for bad in [b"".as_slice(), b"junk", &good[..good.len() - 1], &trailing] {
        let found = Identity::from_der(&CertificateDer::from(bad));
        assert_eq!(found, Err(IdentityError::Unreadable));
    }
    assert_eq!(peer_identity(&[]), Err(IdentityError::NoCertificate));
}
