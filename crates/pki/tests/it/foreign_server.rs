//! Servers of other software, with certificates of X.509 version 1.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use conclave_pki::{
    MaterialError, load_foreign_server_pins, load_foreign_server_tls, parse_certified_key,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ALL_VERSIONS, CertificateError, ClientConnection, Connection, Error, ServerConfig,
    ServerConnection, SupportedProtocolVersion,
};
use rustls_pki_types::UnixTime;

/// Self-signed, and valid from 2020 to 2999.
const OLD_CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----
MIIBBTCBrAIBATAKBggqhkjOPQQDAjAOMQwwCgYDVQQDDANvbGQwIBcNMjAwMTAx
MDAwMDAwWhgPMjk5OTAxMDEwMDAwMDBaMA4xDDAKBgNVBAMMA29sZDBZMBMGByqG
SM49AgEGCCqGSM49AwEHA0IABLyxUFVeQqM39SPhUwc6VnW7+ClT6PEWel948aVW
6/mc38db4gJPwiAzrv6DufAyyQ88nUGW9Vkt5o/CPrL/+REwCgYIKoZIzj0EAwID
SAAwRQIgMz6Uu6EB66EAPjZUUVmrlw+cXz0IJySqo/XMgdqgt9UCIQDIT0tTZN+P
ccpJEr+qNiWWUM0DMp1rzi8OvJYYnoHZ+w==
-----END CERTIFICATE-----";
const OLD_KEY: &str = "-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg/DTu3YcyGgALc+u5
Q2XQQXGUarsgvCjqW56E2gHjI8OhRANCAAS8sVBVXkKjN/Uj4VMHOlZ1u/gpU+jx
FnpfePGlVuv5nN/HW+ICT8IgM67+g7nwMskPPJ1BlvVZLeaPwj6y//kR
-----END PRIVATE KEY-----";
const OLD_FINGERPRINT: &str = "4b217f007f20a0b7937c1aa698cb419e6b04460f1af9b0c442ee71d5b0e4dab5";

fn old_pair() -> CertifiedKey {
    parse_certified_key(OLD_CERTIFICATE.as_bytes(), OLD_KEY.as_bytes()).unwrap()
}

/// A certificate for the host `kms` and its key, in PEM.
fn generate_pair() -> (String, String) {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let parameters = rcgen::CertificateParams::new(vec!["kms".to_owned()]).unwrap();
    (parameters.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

/// A handshake between a client that trusts `trusted` and a server that presents `own`.
fn shake_hands(
    trusted: &str,
    own: CertifiedKey,
    version: &'static SupportedProtocolVersion,
) -> Result<(), Error> {
    let dir = tempfile::tempdir().unwrap();
    let ca = dir.path().join("ca.pem");
    fs::write(&ca, trusted).unwrap();
    let client = Arc::new(load_foreign_server_tls(&ca, None).unwrap());
    let server = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    let mut client = Connection::from(ClientConnection::new(client, "kms".try_into().unwrap())?);
    let mut server = Connection::from(ServerConnection::new(Arc::new(server))?);
    for _ in 0..3 {
        transfer(&mut client, &mut server)?;
        transfer(&mut server, &mut client)?;
    }
    assert!(!client.is_handshaking());
    Ok(())
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), Error> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    let mut unread = bytes.as_slice();
    while !unread.is_empty() {
        to.read_tls(&mut unread).unwrap();
        to.process_new_packets()?;
    }
    Ok(())
}

#[test]
fn a_server_of_version_1_must_be_listed_and_prove_its_key() {
    let (other_certificate, other_key) = generate_pair();
    let other = parse_certified_key(other_certificate.as_bytes(), other_key.as_bytes()).unwrap();
    for &version in ALL_VERSIONS {
        assert_eq!(shake_hands(OLD_CERTIFICATE, old_pair(), version), Ok(()));
        let unlisted = shake_hands(&other_certificate, old_pair(), version);
        assert!(matches!(unlisted, Err(Error::InvalidCertificate(_))), "{unlisted:?}");
        let impostor = CertifiedKey::new(old_pair().cert, Arc::clone(&other.key));
        assert_eq!(
            shake_hands(OLD_CERTIFICATE, impostor, version),
            Err(Error::InvalidCertificate(CertificateError::BadSignature))
        );
    }
}

#[test]
fn a_certificate_of_version_1_refuses_another_private_key() {
    let (_, key) = generate_pair();
    let paired = parse_certified_key(OLD_CERTIFICATE.as_bytes(), key.as_bytes());
    assert!(matches!(paired, Err(MaterialError::KeyMismatch)));
}

#[test]
fn only_a_current_certificate_has_a_pin() {
    let dir = tempfile::tempdir().unwrap();
    let ca = dir.path().join("ca.pem");
    fs::write(&ca, OLD_CERTIFICATE).unwrap();
    assert_eq!(load_foreign_server_pins(&ca, UnixTime::now()).unwrap(), [OLD_FINGERPRINT]);
    for secs in [0, 1 << 40] {
        let now = UnixTime::since_unix_epoch(Duration::from_secs(secs));
        assert!(load_foreign_server_pins(&ca, now).is_err());
    }
}
