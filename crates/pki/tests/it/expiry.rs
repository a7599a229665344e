//! The end of a chain with intermediate CAs.

use std::time::SystemTime;

use conclave_pki::{IdentityKind, TlsMaterial};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use crate::common::{Ca, DAY, ca};

/// A certificate of `root` for an intermediate CA, and the certificate's end in Unix seconds.
fn intermediate(root: &Ca, name: &str, key: &KeyPair, days: u32) -> (String, i64) {
    let root_key = KeyPair::from_pem(root.issued.key_pem.expose()).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&root.issued.certificate_pem, root_key).unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_before = (SystemTime::now() - 100 * DAY).into();
    params.not_after = (SystemTime::now() + days * DAY).into();
    (params.signed_by(key, &issuer).unwrap().pem(), params.not_after.unix_timestamp())
}

#[test]
fn a_chain_ends_with_the_first_issuer_that_the_path_needs() {
    let (root, key) = (ca("c"), KeyPair::generate().unwrap());
    let (short, short_end) = intermediate(&root, "issuing", &key, 2);
    let (renewed, renewed_end) = intermediate(&root, "issuing", &key, 50);
    let (unrelated, _) = intermediate(&root, "other", &KeyPair::generate().unwrap(), 1);

    let node_key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    let uri = "spiffe://c/node/n1";
    params.subject_alt_names.push(rcgen::SanType::URI(uri.try_into().unwrap()));
    let issuer = Issuer::from_ca_cert_pem(&short, key).unwrap();
    let node = params.signed_by(&node_key, &issuer).unwrap().pem();

    for (intermediates, end) in [
        (vec![&short], short_end),
        (vec![&unrelated, &short], short_end),
        (vec![&short, &renewed], renewed_end),
        (vec![&renewed, &unrelated, &short], renewed_end),
    ] {
        let chain: String = [&node].into_iter().chain(intermediates).cloned().collect();
        let material = TlsMaterial::from_pem(
            root.issued.certificate_pem.as_bytes(),
            chain.as_bytes(),
            node_key.serialize_pem().as_bytes(),
            &[IdentityKind::Node],
            SystemTime::now(),
        );
        let expiry = material.unwrap().issuer_expiry();
        assert_eq!((expiry.not_after, expiry.renew_after), (end, end - 21 * 86_400));
    }
}
