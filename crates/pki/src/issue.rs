//! Creates the CA of a cluster and issues certificates.
//!
//! All keys are ECDSA P-256, which every TLS stack supports. The CA certificate records the cluster
//! as `spiffe://<cluster>`, to prevent issuing for the wrong cluster by mistake. Keys and serial
//! numbers come from the operating system's randomness.

#![expect(clippy::disallowed_methods, reason = "parses the private keys that it has generated")]

use std::{fmt, net::IpAddr, time::SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData,
    SanType, SerialNumber,
};
use rustls_pki_types::{CertificateDer, DnsName, pem::PemObject};
use thiserror::Error;
use zeroize::Zeroizing;

use crate::{
    dates::{DAY_SECS, date_time, day, unix_secs},
    identity::{self, Identity, IdentityError, IdentityKind},
    name::{ClusterName, NodeName, PrincipalName, RegionName, truncated},
    private_key_pem::PrivateKeyPem,
};

/// The maximum validity in days: 20 years, the lifetime of a CA.
pub const DAYS_MAX: u32 = 7_305;

/// The maximum number of host names and addresses in a certificate.
pub const HOSTS_MAX: usize = 64;

/// Creates a self-signed CA for a cluster, valid for `days` from `now`.
///
/// # Errors
/// If `days` is not 1 to [`DAYS_MAX`], or the clock or the randomness is unusable.
pub fn create_ca(
    cluster: &ClusterName,
    days: u32,
    now: SystemTime,
) -> Result<IssuedCertificate, IssueError> {
    let params = root_params(cluster, &Validity::new(days, now)?)?;
    let key = new_key()?;
    let certificate = params.self_signed(&*key).map_err(IssueError::Certificate)?;
    Ok(IssuedCertificate {
        certificate_pem: certificate.pem(),
        key_pem: PrivateKeyPem::from_key(&key),
    })
}

/// The path length of 1 leaves room for an issuing CA.
fn root_params(
    cluster: &ClusterName,
    validity: &Validity,
) -> Result<CertificateParams, IssueError> {
    let mut params = params(format!("{cluster} Conclave CA"), validity)?;
    params.subject_alt_names = vec![uri_name(identity::ca_uri(cluster))?];
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

/// Generates a private key and a certificate signing request (PKCS #10), so the key never has to
/// leave the machine.
///
/// # Errors
/// If the randomness is unusable.
pub fn create_request() -> Result<GeneratedRequest, IssueError> {
    let key_pem = PrivateKeyPem::from_key(&*new_key()?);
    Ok(GeneratedRequest { request_pem: create_request_for(key_pem.expose())?, key_pem })
}

/// Like [`create_request`], for an existing private key. Returns the request as PEM.
///
/// # Errors
/// If the key cannot be read.
pub fn create_request_for(key_pem: &str) -> Result<String, IssueError> {
    let key = Zeroizing::new(KeyPair::from_pem(key_pem).map_err(IssueError::Certificate)?);
    let mut params = CertificateParams::default();
    // The CA chooses the subject.
    params.distinguished_name = DistinguishedName::new();
    params.serialize_request(&*key).and_then(|it| it.pem()).map_err(IssueError::Certificate)
}

/// A new certificate signing request with its private key.
#[derive(Debug)]
pub struct GeneratedRequest {
    /// The request to send to the CA's machine.
    pub request_pem: String,
    /// The private key.
    pub key_pem: PrivateKeyPem,
}

/// The public key of a verified request. The request's signature proves possession of the private
/// key.
#[derive(Debug)]
pub struct CertificateRequest(pub(crate) rcgen::PublicKey);

impl CertificateRequest {
    /// Parses a request and verifies the signature. Names and extensions in the request are
    /// ignored.
    ///
    /// # Errors
    /// [`IssueError::Request`].
    pub fn from_pem(pem: &str) -> Result<Self, IssueError> {
        let request =
            CertificateSigningRequestParams::from_pem(pem).map_err(IssueError::Request)?;
        Ok(Self(request.public_key))
    }

    /// Whether the certificate of `identity` has the public key of this request.
    pub fn has_key_of(&self, identity: &Identity) -> bool {
        let certificate = CertificateDer::from(&identity.certificate()[..]);
        identity::parse(&certificate)
            .is_ok_and(|parsed| parsed.public_key().raw == self.0.subject_public_key_info())
    }
}

/// The CA of a cluster, with the private key for issuing.
pub struct CertificateAuthority {
    certificate: CertificateDer<'static>,
    cluster: ClusterName,
    not_before: i64,
    not_after: i64,
    allows_intermediates: bool,
    key: Zeroizing<KeyPair>,
}

impl CertificateAuthority {
    /// Loads a CA created by [`create_ca`].
    ///
    /// # Errors
    /// If there is not exactly one certificate, the certificate is not a cluster CA, or the key
    /// does not match.
    pub fn load(certificate_pem: &str, key_pem: &str) -> Result<Self, IssueError> {
        let certificates: Vec<_> = CertificateDer::pem_slice_iter(certificate_pem.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|_| IssueError::CaPem)?;
        let [certificate] = <[CertificateDer<'static>; 1]>::try_from(certificates)
            .map_err(|_| IssueError::CaPem)?;
        let key = KeyPair::from_pem(key_pem).map_err(|_| IssueError::CaKey)?;
        let key = Zeroizing::new(key);

        let parsed = identity::parse(&certificate).map_err(IssueError::CaIdentity)?;
        let signs = matches!(parsed.key_usage(), Ok(Some(usage)) if usage.value.key_cert_sign());
        if !parsed.is_ca() || !signs {
            return Err(IssueError::NotCa);
        }
        let cluster = identity::ca_cluster(&parsed).map_err(IssueError::CaIdentity)?;
        if parsed.public_key().raw != key.subject_public_key_info() {
            return Err(IssueError::CaKeyMismatch);
        }
        let not_before = parsed.validity().not_before.timestamp();
        let not_after = parsed.validity().not_after.timestamp();
        let constraints = parsed.basic_constraints().ok().flatten();
        let allows_intermediates =
            constraints.is_some_and(|it| it.value.path_len_constraint != Some(0));
        Ok(Self { certificate, cluster, not_before, not_after, allows_intermediates, key })
    }

    /// Like [`Self::load`], for the result of [`create_ca`].
    ///
    /// # Errors
    /// See [`Self::load`].
    pub fn from_issued(ca: &IssuedCertificate) -> Result<Self, IssueError> {
        Self::load(&ca.certificate_pem, ca.key_pem.expose())
    }

    /// Whether the path length allows an intermediate CA. Conclave ignores the path length of a
    /// root, but OpenSSL and Go do not.
    pub fn allows_intermediates(&self) -> bool {
        self.allows_intermediates
    }

    /// The certificate of this CA with room for an issuing CA, in PEM. The key, the name and the
    /// dates stay, so all issued certificates are valid under both.
    ///
    /// # Errors
    /// [`IssueError::ForeignRoot`] unless [`create_ca`] has made the CA.
    pub fn reissue(&self) -> Result<String, IssueError> {
        let validity = Validity { not_before: self.not_before, not_after: self.not_after };
        let params = root_params(&self.cluster, &validity)?;
        let certificate = params.self_signed(&*self.key).map_err(IssueError::Certificate)?;
        let subject = |der| identity::parse(der).map(|it| it.subject().as_raw().to_vec());
        if subject(certificate.der()) != subject(&self.certificate) {
            return Err(IssueError::ForeignRoot);
        }
        Ok(certificate.pem())
    }

    /// The cluster that the CA issues for.
    pub fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    /// Issues a node certificate with a new key. `hosts` are the names and addresses that clients
    /// dial.
    ///
    /// # Errors
    /// If the number of hosts is not 1 to [`HOSTS_MAX`], a host is not a DNS name or IP address, or
    /// the validity exceeds the validity of the CA.
    pub fn issue_node(
        &self,
        name: &NodeName,
        region: Option<&RegionName>,
        hosts: &[String],
        days: u32,
        now: SystemTime,
    ) -> Result<IssuedCertificate, IssueError> {
        let key = new_key()?;
        let certificate_pem = self.certify_node(name, region, hosts, days, now, &*key)?;
        Ok(IssuedCertificate { certificate_pem, key_pem: PrivateKeyPem::from_key(&key) })
    }

    /// Issues a node certificate, in PEM, for the key in `request`.
    ///
    /// # Errors
    /// See [`Self::issue_node`].
    pub fn sign_node(
        &self,
        name: &NodeName,
        region: Option<&RegionName>,
        hosts: &[String],
        days: u32,
        now: SystemTime,
        request: &CertificateRequest,
    ) -> Result<String, IssueError> {
        self.certify_node(name, region, hosts, days, now, &request.0)
    }

    fn certify_node(
        &self,
        name: &NodeName,
        region: Option<&RegionName>,
        hosts: &[String],
        days: u32,
        now: SystemTime,
        key: &impl PublicKeyData,
    ) -> Result<String, IssueError> {
        let hosts = host_names(hosts)?;
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let mut params =
            self.params(IdentityKind::Node, name.as_ref(), hosts, usages, days, now)?;
        if let Some(region) = region {
            params.distinguished_name.push(DnType::StateOrProvinceName, region.as_ref());
        }
        self.certify(params, key)
    }

    /// Issues a client certificate with a new key.
    ///
    /// # Errors
    /// If the validity exceeds the validity of the CA.
    pub fn issue_client(
        &self,
        name: &PrincipalName,
        days: u32,
        now: SystemTime,
    ) -> Result<IssuedCertificate, IssueError> {
        let key = new_key()?;
        let certificate_pem = self.certify(self.client_params(name, days, now)?, &*key)?;
        Ok(IssuedCertificate { certificate_pem, key_pem: PrivateKeyPem::from_key(&key) })
    }

    /// Issues a client certificate, in PEM, for the key in `request`.
    ///
    /// # Errors
    /// See [`Self::issue_client`].
    pub fn sign_client(
        &self,
        name: &PrincipalName,
        days: u32,
        now: SystemTime,
        request: &CertificateRequest,
    ) -> Result<String, IssueError> {
        self.certify(self.client_params(name, days, now)?, &request.0)
    }

    fn client_params(
        &self,
        name: &PrincipalName,
        days: u32,
        now: SystemTime,
    ) -> Result<CertificateParams, IssueError> {
        let usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.params(IdentityKind::Client, name.as_ref(), Vec::new(), usages, days, now)
    }

    fn params(
        &self,
        kind: IdentityKind,
        name: &str,
        hosts: Vec<SanType>,
        usages: Vec<ExtendedKeyUsagePurpose>,
        days: u32,
        now: SystemTime,
    ) -> Result<CertificateParams, IssueError> {
        let mut params = params(name.to_owned(), &self.validity(days, now)?)?;
        params.subject_alt_names = vec![uri_name(identity::uri(&self.cluster, kind, name))?];
        params.subject_alt_names.extend(hosts);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;
        Ok(params)
    }

    pub(crate) fn certify(
        &self,
        params: CertificateParams,
        key: &impl PublicKeyData,
    ) -> Result<String, IssueError> {
        let issuer = Issuer::from_ca_cert_der(&self.certificate, &*self.key)
            .map_err(IssueError::Certificate)?;
        let certificate = params.signed_by(key, &issuer).map_err(IssueError::Certificate)?;
        Ok(certificate.pem())
    }

    /// Computes a validity period within the validity of the CA. A certificate that outlived the CA
    /// would stop working before its own expiry date, without warning.
    pub(crate) fn validity(&self, days: u32, now: SystemTime) -> Result<Validity, IssueError> {
        let now_secs = unix_secs(now).ok_or(IssueError::Clock)?;
        let mut validity = Validity::new(days, now)?;
        if self.not_after < now_secs {
            return Err(IssueError::CaExpired { day: day(self.not_after) });
        }
        if now_secs < self.not_before {
            return Err(IssueError::CaNotYetValid { day: day(self.not_before) });
        }
        if validity.not_after > self.not_after {
            let days_left = (self.not_after - now_secs) / DAY_SECS;
            return Err(IssueError::OutlivesCa { day: day(self.not_after), days_left });
        }
        validity.not_before = validity.not_before.max(self.not_before);
        Ok(validity)
    }
}

impl fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateAuthority")
            .field("cluster", &self.cluster)
            .field("not_after", &day(self.not_after))
            .finish_non_exhaustive()
    }
}

/// A new certificate with its private key.
#[derive(Debug)]
pub struct IssuedCertificate {
    /// The certificate.
    pub certificate_pem: String,
    /// The matching private key.
    pub key_pem: PrivateKeyPem,
}

/// Why issuing failed.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum IssueError {
    /// A validity outside the limits.
    #[error("a validity of {0} days is out of range; choose 1 to {DAYS_MAX} days")]
    Days(u32),
    /// A clock before 1970 or after 9999.
    #[error("the clock is outside 1970 to 9999; set this machine's clock")]
    Clock,
    /// No hosts or too many.
    #[error(
        "a node's certificate needs 1 to {HOSTS_MAX} host names or addresses, not {0}; pass each with --host"
    )]
    HostCount(usize),
    /// A host is not a DNS name or an IP address.
    #[error(
        "{0:?} is neither a DNS name nor an IP address; write one host, without port, scheme or `*`"
    )]
    Host(String),
    /// The CA file is not PEM, or does not hold exactly one certificate.
    #[error("the CA file must hold exactly one PEM certificate; give the CA's own file")]
    CaPem,
    /// The CA key is malformed or has an unknown algorithm.
    #[error("the CA key cannot be read; give the PKCS#8 PEM file created with the CA")]
    CaKey,
    /// The key belongs to another certificate.
    #[error("the key does not match the CA certificate; give the two files created together")]
    CaKeyMismatch,
    /// The certificate is not allowed to sign certificates.
    #[error("the certificate is not a CA certificate with keyCertSign; give the CA's file")]
    NotCa,
    /// The CA certificate names no cluster.
    #[error("the CA certificate has no usable spiffe://CLUSTER name: {0}")]
    CaIdentity(#[source] IdentityError),
    /// The CA has expired.
    #[error("the CA expired on {day}; create a new CA and issue every certificate again")]
    CaExpired { day: String },
    /// The CA is not valid yet, or the local clock is behind.
    #[error("the CA is valid only from {day}; check this machine's clock")]
    CaNotYetValid { day: String },
    /// The certificate would expire after the CA.
    #[error("the CA expires on {day}; ask for at most {days_left} days or create a new CA")]
    OutlivesCa { day: String, days_left: i64 },
    /// OpenSSL and Go would refuse the node certificates of an issuing CA under this root.
    #[error(
        "the root has a path length of 0, so most clients would refuse renewed node certificates; \
         run `conclave pki reissue-ca`, and give all clients the new CA file first"
    )]
    NoIntermediates,
    /// Another tool has made the root.
    #[error("`conclave pki` has not made this CA; reissue it with the tool that has")]
    ForeignRoot,
    /// The operating system gave no randomness.
    #[error("the operating system gave no randomness; nothing was issued, try again")]
    Randomness,
    /// The request is not PEM, not PKCS #10, or not signed with its own key.
    #[error("the certificate request cannot be used ({0}); create one with `conclave pki request`")]
    Request(#[source] rcgen::Error),
    /// rcgen could not create the certificate.
    #[error("cannot create the certificate: {0}")]
    Certificate(#[source] rcgen::Error),
}

/// Certificates are backdated to tolerate clock skew between machines.
pub const BACKDATED_SECS: i64 = 5 * 60;

/// A validity period, in Unix seconds.
pub(crate) struct Validity {
    pub(crate) not_before: i64,
    pub(crate) not_after: i64,
}

impl Validity {
    fn new(days: u32, now: SystemTime) -> Result<Self, IssueError> {
        if days == 0 || days > DAYS_MAX {
            return Err(IssueError::Days(days));
        }
        let now = unix_secs(now).ok_or(IssueError::Clock)?;
        let not_after = now + i64::from(days) * DAY_SECS;
        Ok(Self { not_before: now - BACKDATED_SECS, not_after })
    }
}

pub(crate) fn params(
    common_name: String,
    validity: &Validity,
) -> Result<CertificateParams, IssueError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.serial_number = Some(new_serial()?);
    params.not_before = date_time(validity.not_before);
    params.not_after = date_time(validity.not_after);
    Ok(params)
}

/// Generates a random serial number. The first two bits are fixed to 01, so the number is positive
/// and always 16 bytes long (RFC 5280 section 4.1.2.2).
fn new_serial() -> Result<SerialNumber, IssueError> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| IssueError::Randomness)?;
    bytes[0] = bytes[0] & 0x3f | 0x40;
    Ok(SerialNumber::from_slice(&bytes))
}

pub(crate) fn new_key() -> Result<Zeroizing<KeyPair>, IssueError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
    key.map(Zeroizing::new).map_err(IssueError::Certificate)
}

pub(crate) fn uri_name(uri: String) -> Result<SanType, IssueError> {
    uri.try_into().map(SanType::URI).map_err(IssueError::Certificate)
}

pub(crate) fn host_names(hosts: &[String]) -> Result<Vec<SanType>, IssueError> {
    if hosts.is_empty() || hosts.len() > HOSTS_MAX {
        return Err(IssueError::HostCount(hosts.len()));
    }
    hosts.iter().map(|host| host_name(host)).collect()
}

fn host_name(host: &str) -> Result<SanType, IssueError> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    let refused = || IssueError::Host(truncated(host));
    // Verifiers reject a trailing dot, so the certificate would be useless.
    if DnsName::try_from(host).is_err() || host.ends_with('.') {
        return Err(refused());
    }
    host.to_owned().try_into().map(SanType::DnsName).map_err(|_| refused())
}
