//! The issuing CA: an intermediate CA whose key is a record of the domain.
//!
//! The subject of the CA has a fixed organizational unit. TLS checks that the issuer of a
//! certificate is the subject of its CA, and the CA may sign no further CA. So every node knows a
//! certificate of such a CA by the certificate alone, and can demand a record of the issuance.

mod error;
mod subject;

use aws_lc_rs::agreement::{ECDH_P256, PrivateKey};
use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use conclave_input::pem_text;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PublicKeyData, SanType,
};
use rustls_pki_types::{CertificateDer, pem::PemObject};
use x509_parser::{asn1_rs::Tag, certificate::X509Certificate};
use zeroize::Zeroizing;

pub use self::error::IssuingError;
pub use self::subject::Subject;
use crate::{
    identity::{self, ISSUING_CA_UNIT, Identity, IdentityKind},
    issue::{self, BACKDATED_SECS, CertificateRequest, IssueError, Validity},
    name::{ClusterName, truncated},
    private_key_pem::PrivateKeyPem,
};

/// The size limit of a certificate signing request, in bytes of PEM.
pub const REQUEST_BYTES_MAX: usize = 8 << 10;
/// The size limit of the chain of an issuing CA, in bytes of PEM.
pub const CHAIN_BYTES_MAX: usize = 16 << 10;

/// The private key of an issuing CA or of an enrolment token.
pub struct IssuingKey(Zeroizing<KeyPair>);

impl IssuingKey {
    /// Generates an ECDSA P-256 key.
    pub fn generate() -> Result<Self, IssuingError> {
        Ok(Self(issue::new_key()?))
    }

    /// The ECDSA P-256 key whose private scalar is `secret`. One in 2³² values is not a scalar.
    pub fn from_secret(secret: &[u8; 32]) -> Result<Self, IssuingError> {
        let unusable = || IssuingError::Signing("the derived key is unusable".to_owned());
        let key = PrivateKey::from_private_key(&ECDH_P256, secret).map_err(|_| unusable())?;
        let der: Pkcs8V1Der<'_> = key.as_der().map_err(|_| unusable())?;
        Self::from_pkcs8(der.as_ref())
    }

    /// Loads the result of [`Self::to_pkcs8`].
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, IssuingError> {
        Ok(Self(Zeroizing::new(KeyPair::try_from(der)?)))
    }

    /// The key in DER, for an encrypted record.
    pub fn to_pkcs8(&self) -> Vec<u8> {
        self.0.serialize_der()
    }

    /// The key for the holder of a token.
    pub fn to_pem(&self) -> PrivateKeyPem {
        PrivateKeyPem::from_key(&self.0)
    }

    /// The public key, as a SubjectPublicKeyInfo in DER.
    pub fn public_key(&self) -> Vec<u8> {
        self.0.subject_public_key_info()
    }

    /// The request, in PEM, with which the offline root certifies this key as an issuing CA.
    pub fn ca_request(&self) -> Result<String, IssuingError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = ca_subject(&*self.0);
        Ok(params.serialize_request(&*self.0)?.pem()?)
    }
}

impl std::fmt::Debug for IssuingKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("IssuingKey(hidden)")
    }
}

/// The certificate of an issuing CA, followed by further intermediates.
#[derive(Clone, Debug)]
pub struct IssuingChain {
    certificates: Vec<CertificateDer<'static>>,
    public_key: Vec<u8>,
    not_before: i64,
    not_after: i64,
    may_issue_nodes: bool,
    subject_prefix: DistinguishedName,
}

impl IssuingChain {
    /// Checks that the first certificate suits an issuing CA. Verifies no signature.
    pub fn parse(pem: &str) -> Result<Self, IssuingError> {
        let text = pem_text(pem.as_bytes());
        let certificates = CertificateDer::pem_slice_iter(&text);
        let certificates: Vec<_> = certificates.collect::<Result<_, _>>().unwrap_or_default();
        if pem.len() > CHAIN_BYTES_MAX || !(1..=4).contains(&certificates.len()) {
            return Err(IssuingError::Chain);
        }
        let parsed: Result<Vec<_>, _> = certificates.iter().map(identity::parse).collect();
        let parsed = parsed.map_err(|_| IssuingError::Chain)?;
        if let Some(1..) = parsed.iter().position(|it| identity::is_issuing_ca(it.subject())) {
            return Err(IssuingError::Order);
        }
        let may_issue_nodes = check_ca(&parsed[0])?;
        let (mut not_before, mut not_after) = (i64::MIN, i64::MAX);
        for certificate in &parsed {
            not_before = not_before.max(certificate.validity().not_before.timestamp());
            not_after = not_after.min(certificate.validity().not_after.timestamp());
        }
        let public_key = parsed[0].public_key().raw.to_vec();
        let subject_prefix = read_subject_prefix(&parsed[0])?;
        Ok(Self {
            certificates,
            public_key,
            not_before,
            not_after,
            may_issue_nodes,
            subject_prefix,
        })
    }

    /// The chain without any text around the certificates.
    pub fn to_pem(&self) -> String {
        let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
        let encode = |der: &CertificateDer<'_>| {
            pem::encode_config(&pem::Pem::new("CERTIFICATE", der.as_ref()), config)
        };
        self.certificates.iter().map(encode).collect()
    }

    /// The SHA-256 of the CA's certificate, which operators approve.
    pub fn fingerprint(&self) -> [u8; 32] {
        identity::sha256(&self.certificates[0])
    }

    /// The CA's public key, as a SubjectPublicKeyInfo in DER.
    pub fn public_key(&self) -> &[u8] {
        &self.public_key
    }

    /// The Unix times, in seconds, within which the whole chain is valid.
    pub fn validity(&self) -> std::ops::RangeInclusive<i64> {
        self.not_before..=self.not_after
    }

    /// Whether the CA has the extended key usage `serverAuth`.
    pub fn may_issue_nodes(&self) -> bool {
        self.may_issue_nodes
    }
}

/// A request for a successor of a certificate. The signature of the request is verified.
#[derive(Debug)]
pub struct RenewalRequest(CertificateSigningRequestParams);

impl RenewalRequest {
    /// Parses PKCS #10 in PEM.
    pub fn parse(pem: &str) -> Result<Self, IssuingError> {
        if pem.len() > REQUEST_BYTES_MAX {
            return Err(IssuingError::Request);
        }
        let text = pem_text(pem.as_bytes());
        let request = CertificateSigningRequestParams::from_pem(&String::from_utf8_lossy(&text));
        request.map(Self).map_err(|_| IssuingError::Request)
    }

    /// The new public key, as a SubjectPublicKeyInfo in DER.
    pub fn public_key(&self) -> Vec<u8> {
        self.0.public_key.subject_public_key_info()
    }

    /// A successor copies its names from `present`. A request that asks for more is refused, so
    /// that nobody gets another certificate than expected.
    fn check_against(&self, present: &Identity, names: &[SanType]) -> Result<(), IssuingError> {
        let refuse = |asked: String| Err(IssuingError::OtherName { asked });
        let params = &self.0.params;
        if let Some(name) = params.subject_alt_names.iter().find(|name| !names.contains(name)) {
            return refuse(format!("the name {:?}", truncated(&name_text(name))));
        }
        let region = present.region().map(AsRef::as_ref);
        for (what, field, own) in [
            ("name", DnType::CommonName, Some(present.name())),
            ("region", DnType::StateOrProvinceName, region),
        ] {
            let asked = params.distinguished_name.get(&field).map(attribute_text);
            if let Some(asked) = asked.filter(|asked| Some(*asked) != own) {
                return refuse(format!("the {what} {:?}", truncated(asked)));
            }
        }
        if matches!(params.is_ca, IsCa::Ca(_)) {
            return refuse("the rights of a CA".to_owned());
        }
        Ok(())
    }
}

/// The serial and the period of a new certificate. The period ends with the CA at the latest.
#[derive(Clone, Copy, Debug)]
pub struct Terms<'a> {
    /// At most 20 bytes of a positive number.
    pub serial: &'a [u8],
    /// Unix time in seconds.
    pub now: i64,
    /// In seconds.
    pub lifetime: u32,
}

/// A certificate of the issuing CA.
#[derive(Debug)]
pub struct Issued {
    /// The certificate, parsed.
    pub identity: Identity,
    /// The certificate and its issuers.
    pub chain_pem: String,
}

/// An issuing CA with its key.
#[derive(Debug)]
pub struct IssuingCa {
    /// Belongs to the first certificate of `chain`.
    pub key: IssuingKey,
    /// Goes behind every new certificate.
    pub chain: IssuingChain,
}

impl IssuingCa {
    /// Issues the successor of `present`: the same name, hosts and region, and the key of `request`.
    pub fn renew(
        &self,
        present: &Identity,
        request: &RenewalRequest,
        terms: Terms<'_>,
    ) -> Result<Issued, IssuingError> {
        let der = CertificateDer::from(&**present.certificate());
        let parsed = identity::parse(&der).map_err(IssueError::CaIdentity)?;
        let mut params = self.params(present.cluster(), present.kind(), present.name(), terms)?;
        if present.kind() == IdentityKind::Node {
            let hosts = identity::hosts(&parsed).map_err(IssueError::CaIdentity)?;
            for host in hosts {
                params.subject_alt_names.push(match host.parse() {
                    Ok(address) => SanType::IpAddress(address),
                    Err(_) => SanType::DnsName(host.try_into()?),
                });
            }
            params.extended_key_usages.insert(0, ExtendedKeyUsagePurpose::ServerAuth);
        }
        if let Some(region) = present.region() {
            params.distinguished_name.push(DnType::StateOrProvinceName, region.as_ref());
        }
        request.check_against(present, &params.subject_alt_names)?;
        if request.public_key() == parsed.public_key().raw {
            return Err(IssuingError::SameKey);
        }
        self.sign(&params, &request.0.public_key)
    }

    /// Certifies the key of `request` for `subject`. The names in the request do not count.
    pub fn issue_first(
        &self,
        cluster: &ClusterName,
        subject: &Subject,
        request: &RenewalRequest,
        terms: Terms<'_>,
    ) -> Result<Issued, IssuingError> {
        let mut params = self.params(cluster, subject.kind(), subject.name(), terms)?;
        if subject.kind() == IdentityKind::Node {
            params.subject_alt_names.extend(issue::host_names(subject.hosts())?);
            params.extended_key_usages.insert(0, ExtendedKeyUsagePurpose::ServerAuth);
        }
        if let Some(region) = subject.region() {
            params.distinguished_name.push(DnType::StateOrProvinceName, region.as_ref());
        }
        self.sign(&params, &request.0.public_key)
    }

    /// Issues the certificate of an enrolment token for the principal `name`.
    pub fn issue_token(
        &self,
        cluster: &ClusterName,
        name: &str,
        key: &IssuingKey,
        terms: Terms<'_>,
    ) -> Result<Issued, IssuingError> {
        self.sign(&self.params(cluster, IdentityKind::Client, name, terms)?, &*key.0)
    }

    fn params(
        &self,
        cluster: &ClusterName,
        kind: IdentityKind,
        name: &str,
        Terms { serial, now, lifetime }: Terms<'_>,
    ) -> Result<CertificateParams, IssueError> {
        let not_after = self.chain.not_after.min(now + i64::from(lifetime));
        let validity = Validity { not_before: now - BACKDATED_SECS, not_after };
        let mut params = issue::params(name.to_owned(), &validity)?;
        params.distinguished_name = self.chain.subject_prefix.clone();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(serial.to_vec().into());
        params.subject_alt_names = vec![issue::uri_name(identity::uri(cluster, kind, name))?];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        Ok(params)
    }

    fn sign(
        &self,
        params: &CertificateParams,
        key: &impl PublicKeyData,
    ) -> Result<Issued, IssuingError> {
        let issuer = Issuer::from_ca_cert_der(&self.chain.certificates[0], &*self.key.0)?;
        let certificate = params.signed_by(key, &issuer)?;
        let identity = Identity::from_der(certificate.der()).map_err(IssueError::CaIdentity)?;
        Ok(Issued { identity, chain_pem: certificate.pem() + &self.chain.to_pem() })
    }
}

impl issue::CertificateAuthority {
    /// Certifies the key of `request` as an issuing CA, and returns the certificate in PEM. Only
    /// with `for_nodes` can the CA make a certificate that clients accept from a server.
    ///
    /// # Errors
    /// If the validity exceeds that of the root, or `for_nodes` meets a root with a path length of 0.
    pub fn sign_issuing_ca(
        &self,
        request: &CertificateRequest,
        for_nodes: bool,
        days: u32,
        now: std::time::SystemTime,
    ) -> Result<String, IssueError> {
        if for_nodes && !self.allows_intermediates() {
            return Err(IssueError::NoIntermediates);
        }
        let mut params = issue::params(String::new(), &self.validity(days, now)?)?;
        params.distinguished_name = ca_subject(&request.0);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if for_nodes {
            params.extended_key_usages.insert(0, ExtendedKeyUsagePurpose::ServerAuth);
        }
        params.use_authority_key_identifier_extension = true;
        self.certify(params, &request.0)
    }
}

/// The time at which `identity` is due for renewal, in Unix seconds: the middle of its life.
pub fn renewal_time(identity: &Identity) -> i64 {
    issue_time(identity).midpoint(identity.not_after())
}

/// When `identity` was issued, in Unix seconds. Conclave's CAs backdate a certificate, but a short
/// certificate of another CA cannot have been backdated as much.
pub fn issue_time(identity: &Identity) -> i64 {
    let (from, to) = (identity.not_before(), identity.not_after());
    let is_backdated = identity.is_from_issuing_ca() || to - from > 2 * BACKDATED_SECS;
    if is_backdated { (from + BACKDATED_SECS).min(to) } else { from }
}

/// Each key has its own name, so verifiers tell the old CA from the new.
fn ca_subject(key: &impl PublicKeyData) -> DistinguishedName {
    let key_id = hex::encode(&identity::sha256(&key.subject_public_key_info())[..4]);
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationalUnitName, ISSUING_CA_UNIT);
    subject.push(DnType::CommonName, format!("{ISSUING_CA_UNIT} {key_id}"));
    subject
}

/// The attributes before the CA's organizational unit, such as `O=Example`. Every issued subject
/// begins with these attributes, and so meets the same name constraints as the CA. `ST` is left out,
/// because a node's `ST` is its region.
fn read_subject_prefix(ca: &X509Certificate<'_>) -> Result<DistinguishedName, IssuingError> {
    // rcgen keeps one value for each type, so any other subject would change as an issuer's name.
    let unfit =
        || IssuingError::Unfit("needs a subject with each attribute only once, as plain text");
    let (mut prefix, mut kinds, mut is_prefix) = (DistinguishedName::new(), Vec::new(), true);
    for component in ca.subject().iter() {
        let [attribute] = component.iter().collect::<Vec<_>>()[..] else { return Err(unfit()) };
        let oid: Vec<u64> = attribute.attr_type().iter().ok_or_else(unfit)?.collect();
        let (kind, text) = (DnType::from_oid(&oid), attribute.as_str().map_err(|_| unfit())?);
        let value = match attribute.attr_value().tag() {
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            Tag::PrintableString => DnValue::PrintableString(text.try_into()?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into()?),
            _ => return Err(unfit()),
        };
        if kinds.contains(&kind) {
            return Err(unfit());
        }
        kinds.push(kind.clone());
        match kind {
            DnType::OrganizationalUnitName | DnType::CommonName => is_prefix = false,
            DnType::StateOrProvinceName => {}
            _ if is_prefix => prefix.push(kind, value),
            _ => {}
        }
    }
    Ok(prefix)
}

/// Returns whether the CA may issue certificates for servers.
fn check_ca(ca: &X509Certificate<'_>) -> Result<bool, IssuingError> {
    let demand = |holds: bool, fault| if holds { Ok(()) } else { Err(IssuingError::Unfit(fault)) };
    demand(
        identity::is_issuing_ca(ca.subject()),
        "lacks the subject of the request, with OU=Conclave issuing CA",
    )?;
    let constraints = ca.basic_constraints().ok().flatten().map(|it| it.value);
    demand(
        constraints.is_some_and(|it| it.ca && it.path_len_constraint == Some(0)),
        "needs the basic constraints CA:TRUE and pathlen:0",
    )?;
    let usage = ca.key_usage().ok().flatten();
    demand(usage.is_some_and(|it| it.value.key_cert_sign()), "lacks the key usage keyCertSign")?;
    let purposes = ca.extended_key_usage().ok().flatten().map(|it| it.value);
    demand(
        purposes.is_some_and(|it| it.client_auth && !it.any),
        "needs the extended key usage clientAuth, without anyExtendedKeyUsage",
    )?;
    Ok(purposes.is_some_and(|it| it.server_auth))
}

fn name_text(name: &SanType) -> String {
    match name {
        SanType::URI(text) | SanType::DnsName(text) | SanType::Rfc822Name(text) => text.to_string(),
        SanType::IpAddress(address) => address.to_string(),
        _ => "otherName".to_owned(),
    }
}

fn attribute_text(value: &DnValue) -> &str {
    match value {
        DnValue::Utf8String(text) => text,
        DnValue::PrintableString(text) => text.as_str(),
        DnValue::Ia5String(text) => text.as_str(),
        DnValue::TeletexString(text) => text.as_str(),
        _ => "(in an unusual encoding)",
    }
}
