//! CA bundles, and the rules for replacing TLS files.

use std::time::SystemTime;

use crate::common::{self, Ca, DAY, ca};
use conclave_pki::{BundleError, IdentityKind, MaterialError, TlsMaterial, bundle_cas};

fn node(ca: &Ca, trusted: &str, days: u32) -> TlsMaterial {
    let hosts = [common::HOST.to_owned()];
    let now = SystemTime::now();
    let issued = ca.authority.issue_node(&"n1".parse().unwrap(), None, &hosts, days, now).unwrap();
    TlsMaterial::from_pem(
        trusted.as_bytes(),
        issued.certificate_pem.as_bytes(),
        issued.key_pem.expose().as_bytes(),
        &[IdentityKind::Node],
        now,
    )
    .unwrap()
}

#[test]
fn two_authorities_stand_in_one_bundle_once_each() {
    let (old, new, other) = (ca("c"), ca("c"), ca("other"));
    let [old_pem, new_pem, other_pem] =
        [&old, &new, &other].map(|ca| ca.issued.certificate_pem.clone());
    let both = bundle_cas(&[&old_pem, &new_pem, &old_pem]).unwrap();
    assert_eq!(both.matches("BEGIN CERTIFICATE").count(), 2);
    assert_eq!(bundle_cas(&[&both]).unwrap(), both, "a bundle can be bundled");

    for ca in [&old, &new] {
        let material = node(ca, &both, 20);
        assert_eq!(material.ca_count(), 2);
        let end = node(ca, &ca.issued.certificate_pem, 20).issuer_expiry().not_after;
        assert_eq!(material.issuer_expiry().not_after, end);
        assert!(material.expiry().not_after < end);
    }
    let leaf = old.authority.issue_client(&"a".parse().unwrap(), 1, SystemTime::now()).unwrap();
    for (pems, refused) in [
        (vec![], "0 CAs"),
        (vec![old_pem.as_str(), &other_pem], "bundle only CAs of one cluster"),
        (vec![&leaf.certificate_pem], "not a CA certificate"),
        (vec![&old_pem[..100]], "not intact PEM"),
        (vec![&new_pem, ""], "file 2 holds no PEM certificate"),
        (vec![old.issued.key_pem.expose(), &new_pem], "file 1 holds no PEM certificate"),
        (vec![&format!("  {old_pem}"), &new_pem], "file 1 has a certificate that cannot"),
        (vec![&format!("{new_pem}  {old_pem}")], "cannot be read"),
        (vec![&format!("{new_pem}{}", &old_pem[20..])], "cannot be read"),
        (
            vec![&format!("{new_pem}{}", old_pem.replace(" CERT", " TRUSTED CERT"))],
            "cannot be read",
        ),
    ] {
        let error: BundleError = bundle_cas(&pems).unwrap_err();
        assert!(error.to_string().contains(refused), "{error}");
    }
}

#[test]
fn only_the_same_name_replaces_and_only_the_trusted_stay() {
    let (old, new) = (ca("c"), ca("c"));
    let n1 = old.node("n1");
    old.node("n1").check_replaces(&n1).unwrap();
    new.node("n1").check_replaces(&n1).unwrap();
    for other in [old.node("n2"), old.client("n1"), ca("d").node("n1")] {
        let refused = other.check_replaces(&n1).unwrap_err();
        assert!(matches!(refused, MaterialError::IdentityChanged { .. }), "{refused}");
    }

    let (now, both) = (
        SystemTime::now(),
        bundle_cas(&[&old.issued.certificate_pem, &new.issued.certificate_pem]).unwrap(),
    );
    let issued = old.authority.issue_client(&"a".parse().unwrap(), 2, now).unwrap();
    let chain = vec![der(&issued.certificate_pem)];
    let trusted = |material: &TlsMaterial, at| material.check_still_trusted(&chain, at).is_ok();
    assert!(trusted(&n1, now) && trusted(&node(&new, &both, 1), now));
    assert!(!trusted(&node(&new, &new.issued.certificate_pem, 1), now), "its CA was removed");
    assert!(trusted(&n1, now + DAY) && !trusted(&n1, now + 3 * DAY), "it expired");
    assert!(n1.check_still_trusted(&[], now).is_err());
}

#[test]
fn a_reload_keeps_the_region() {
    let (ca, now) = (ca("c"), SystemTime::now());
    let node = |region: &str| {
        let (name, hosts) = ("n1".parse().unwrap(), [common::HOST.to_owned()]);
        let issued = ca.authority.issue_node(&name, region.parse().ok().as_ref(), &hosts, 1, now);
        ca.material(&issued.unwrap(), now)
    };
    node("eu").check_replaces(&node("eu")).unwrap();
    for (new, old, hint) in
        [("us", "eu", "n1 --region eu`"), ("", "eu", "n1 --region eu`"), ("eu", "", "n1`")]
    {
        let refused = node(new).check_replaces(&node(old)).unwrap_err();
        assert!(matches!(refused, MaterialError::RegionChanged { .. }), "{refused}");
        assert!(refused.to_string().ends_with(hint), "{refused}");
    }
}

fn der(pem: &str) -> rustls_pki_types::CertificateDer<'static> {
    use rustls_pki_types::pem::PemObject;
    rustls_pki_types::CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
}
