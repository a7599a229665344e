//! A file in the wrong place or in the wrong order is refused with that cause.

use std::time::SystemTime;

use conclave_pki::issuing::{IssuingChain, IssuingError, IssuingKey};
use conclave_pki::{
    CertificateRequest, IdentityKind, MaterialError, TlsMaterial, inspect, parse_certified_key,
    verify_certificate,
};

use crate::common::ca;

fn section(label: &str, headers: &str) -> String {
    format!("-----BEGIN {label}-----\n{headers}AAAA\n-----END {label}-----\n")
}

#[test]
fn each_mix_up_of_the_three_files_is_named() {
    let ca = ca("prod");
    let now = SystemTime::now();
    let issued = ca.authority.issue_client(&"a".parse().unwrap(), 1, now).unwrap();
    let root = ca.issued.certificate_pem.as_str();
    let cert = issued.certificate_pem.as_str();
    let key = issued.key_pem.expose();
    let load = |files: [&str; 3]| {
        let [ca, cert, key] = files.map(str::as_bytes);
        TlsMaterial::from_pem(ca, cert, key, &[IdentityKind::Client], now)
    };
    load([root, &format!("{cert}{root}"), key]).unwrap();

    let reversed = format!("{root}{cert}");
    let request = section("NEW CERTIFICATE REQUEST", "");
    let bundle = section("PKCS7", "");
    let encrypted = cert.to_owned() + &section("ENCRYPTED PRIVATE KEY", "");
    let old_encrypted = section("EC PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\nDEK-Info: A,B\n\n");
    let public = section("PUBLIC KEY", "");
    let ssh = section("OPENSSH PRIVATE KEY", "");
    for (files, cause) in [
        ([root, reversed.as_str(), key], "move its certificate 2 to the top"),
        ([cert, root, key], "only the certificate of a CA"),
        ([cert, cert, key], "the CA file holds the certificate of a client"),
        ([key, cert, key], "the CA file holds no PEM certificate, but a private key"),
        ([root, key, cert], "the certificate file holds no PEM certificate, but a private key"),
        ([root, request.as_str(), key], "but a certificate request"),
        ([root, bundle.as_str(), key], "openssl pkcs7"),
        ([root, &cert[..200], key], "no intact PEM certificate"),
        ([root, cert, cert], "private key, but a certificate;"),
        ([root, cert, encrypted.as_str()], "but a key with a passphrase"),
        ([root, cert, old_encrypted.as_str()], "but a key with a passphrase"),
        ([root, cert, public.as_str()], "but a public key"),
        ([root, cert, ssh.as_str()], "but an OpenSSH key"),
    ] {
        let error = load(files).unwrap_err().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }

    let without_key = verify_certificate(root.as_bytes(), reversed.as_bytes(), now);
    assert!(matches!(without_key, Err(MaterialError::Order { number: 2 })));
    let of_any_ca = parse_certified_key(reversed.as_bytes(), key.as_bytes());
    assert!(matches!(of_any_ca, Err(MaterialError::Order { number: 2 })));
    assert!(inspect(&request).unwrap_err().to_string().contains("but a certificate request"));
}

#[test]
fn the_chain_of_an_issuing_ca_begins_with_that_ca() {
    let ca = ca("prod");
    let request = IssuingKey::generate().unwrap().ca_request().unwrap();
    let request = CertificateRequest::from_pem(&request).unwrap();
    let issuing = ca.authority.sign_issuing_ca(&request, false, 1, SystemTime::now()).unwrap();
    let root = &ca.issued.certificate_pem;
    IssuingChain::parse(&format!("{issuing}{root}")).unwrap();
    assert_eq!(IssuingChain::parse(&format!("{root}{issuing}")).unwrap_err(), IssuingError::Order);
}
