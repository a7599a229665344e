//! Signatures with the key of a certificate.

use std::time::SystemTime;

use aws_lc_rs::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use conclave_pki::{IdentityKind, MaterialError, TlsMaterial};
use rcgen::{KeyPair, SignatureAlgorithm};
use x509_parser::parse_x509_certificate;

use crate::common::ca;

fn client(algorithm: &'static SignatureAlgorithm) -> TlsMaterial {
    let (ca, key) = (ca("c"), KeyPair::generate_for(algorithm).unwrap());
    let (certificate, key) = ca.forge_for(&["spiffe://c/client/a"], &key);
    let [ca, certificate, key] =
        [&ca.issued.certificate_pem, &certificate, &key].map(String::as_bytes);
    TlsMaterial::from_pem(ca, certificate, key, &[IdentityKind::Client], SystemTime::now()).unwrap()
}

#[test]
fn the_certificate_of_the_identity_verifies_a_signature() {
    let schemes: [(_, &dyn VerificationAlgorithm); 4] = [
        (&rcgen::PKCS_ECDSA_P256_SHA256, &signature::ECDSA_P256_SHA256_ASN1),
        (&rcgen::PKCS_ECDSA_P384_SHA384, &signature::ECDSA_P384_SHA384_ASN1),
        (&rcgen::PKCS_ED25519, &signature::ED25519),
        (&rcgen::PKCS_RSA_SHA256, &signature::RSA_PSS_2048_8192_SHA256),
    ];
    for (algorithm, scheme) in schemes {
        let material = client(algorithm);
        let (_, certificate) = parse_x509_certificate(material.identity().certificate()).unwrap();
        let key = UnparsedPublicKey::new(scheme, &certificate.public_key().subject_public_key);
        key.verify(b"message", &material.sign(b"message").unwrap()).unwrap();
    }
}

#[test]
fn a_key_of_another_scheme_cannot_sign() {
    let signed = client(&rcgen::PKCS_ECDSA_P521_SHA512).sign(b"message");
    assert!(matches!(signed, Err(MaterialError::Signing)), "{signed:?}");
}
