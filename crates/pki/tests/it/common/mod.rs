//! A test CA, and an in-memory handshake between two configurations.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use conclave_pki::{
    CertificateAuthority, ClusterName, IdentityKind, IssuedCertificate, TlsMaterial, create_ca,
};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};
use rustls::{
    ClientConfig, ClientConnection, Error, NamedGroup, ProtocolVersion, ServerConfig,
    ServerConnection,
};
use rustls_pki_types::{CertificateDer, ServerName};

pub(crate) const DAY: Duration = Duration::from_secs(86_400);
pub(crate) const HOST: &str = "n1.example";

pub(crate) struct Ca {
    pub(crate) issued: IssuedCertificate,
    pub(crate) authority: CertificateAuthority,
}

pub(crate) fn cluster(name: &str) -> ClusterName {
    name.parse().unwrap()
}

/// Creates a CA dated ten days back, so tests can issue certificates in the past.
pub(crate) fn ca(name: &str) -> Ca {
    let issued = create_ca(&cluster(name), 3650, SystemTime::now() - 10 * DAY).unwrap();
    let authority =
        CertificateAuthority::load(&issued.certificate_pem, issued.key_pem.expose()).unwrap();
    Ca { issued, authority }
}

impl Ca {
    pub(crate) fn node(&self, name: &str) -> TlsMaterial {
        self.node_at(name, 1, SystemTime::now())
    }

    /// Issues and loads a node certificate as if the time were `now`.
    pub(crate) fn node_at(&self, name: &str, days: u32, now: SystemTime) -> TlsMaterial {
        let hosts = [HOST.to_owned(), "127.0.0.1".to_owned()];
        let issued =
            self.authority.issue_node(&name.parse().unwrap(), None, &hosts, days, now).unwrap();
        self.material(&issued, now)
    }

    pub(crate) fn client(&self, name: &str) -> TlsMaterial {
        self.client_at(name, 1, SystemTime::now())
    }

    pub(crate) fn client_at(&self, name: &str, days: u32, now: SystemTime) -> TlsMaterial {
        let issued = self.authority.issue_client(&name.parse().unwrap(), days, now).unwrap();
        self.material(&issued, now)
    }

    pub(crate) fn material(&self, issued: &IssuedCertificate, now: SystemTime) -> TlsMaterial {
        TlsMaterial::from_pem(
            self.issued.certificate_pem.as_bytes(),
            issued.certificate_pem.as_bytes(),
            issued.key_pem.expose().as_bytes(),
            &[IdentityKind::Client, IdentityKind::Node],
            now,
        )
        .unwrap()
    }

    /// Signs a certificate that `CertificateAuthority` would never issue: any URIs, for server and
    /// client use.
    pub(crate) fn forge(&self, uris: &[&str]) -> (String, String) {
        self.forge_for(uris, &KeyPair::generate().unwrap())
    }

    pub(crate) fn forge_for(&self, uris: &[&str], key: &KeyPair) -> (String, String) {
        let ca_key = KeyPair::from_pem(self.issued.key_pem.expose()).unwrap();
        let issuer = Issuer::from_ca_cert_pem(&self.issued.certificate_pem, ca_key).unwrap();
        let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
        for uri in uris {
            params.subject_alt_names.push(SanType::URI((*uri).try_into().unwrap()));
        }
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(key, &issuer).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    pub(crate) fn forged_material(&self, uri: &str) -> TlsMaterial {
        let (certificate, key) = self.forge(&[uri]);
        TlsMaterial::from_pem(
            self.issued.certificate_pem.as_bytes(),
            certificate.as_bytes(),
            key.as_bytes(),
            &[IdentityKind::Client, IdentityKind::Node],
            SystemTime::now(),
        )
        .unwrap()
    }
}

/// The parameters of a successful handshake.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) version: ProtocolVersion,
    pub(crate) group: NamedGroup,
    pub(crate) protocol: Option<Vec<u8>>,
    pub(crate) client_chain: Vec<CertificateDer<'static>>,
    pub(crate) resumable: bool,
}

/// A failed handshake: the rejecting side, its error, and the alert received by the opposite side.
#[derive(Debug)]
pub(crate) struct Refused {
    pub(crate) by: Side,
    pub(crate) error: Error,
    pub(crate) alert_received: Option<Error>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Client,
    Server,
}

pub(crate) fn handshake(
    server: &Arc<ServerConfig>,
    client: &Arc<ClientConfig>,
    name: ServerName<'static>,
) -> Result<Session, Box<Refused>> {
    let mut server = ServerConnection::new(server.clone()).unwrap();
    let mut client = ClientConnection::new(client.clone(), name).unwrap();
    while client.wants_write() || server.wants_write() {
        let mut wire = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut wire).unwrap();
        }
        let mut wire = wire.as_slice();
        while !wire.is_empty() {
            server.read_tls(&mut wire).unwrap();
            if let Err(error) = server.process_new_packets() {
                let mut alert = Vec::new();
                server.write_tls(&mut alert).unwrap();
                client.read_tls(&mut alert.as_slice()).unwrap();
                let alert_received = client.process_new_packets().err();
                return Err(Box::new(Refused { by: Side::Server, error, alert_received }));
            }
        }
        let mut wire = Vec::new();
        while server.wants_write() {
            server.write_tls(&mut wire).unwrap();
        }
        let mut wire = wire.as_slice();
        while !wire.is_empty() {
            client.read_tls(&mut wire).unwrap();
            if let Err(error) = client.process_new_packets() {
                let mut alert = Vec::new();
                client.write_tls(&mut alert).unwrap();
                server.read_tls(&mut alert.as_slice()).unwrap();
                let alert_received = server.process_new_packets().err();
                return Err(Box::new(Refused { by: Side::Client, error, alert_received }));
            }
        }
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    Ok(Session {
        version: server.protocol_version().unwrap(),
        group: server.negotiated_key_exchange_group().unwrap().name(),
        protocol: server.alpn_protocol().map(<[u8]>::to_vec),
        client_chain: server.peer_certificates().unwrap_or_default().to_vec(),
        resumable: client.tls13_tickets_received() > 0,
    })
}
