//! The local TLS material of a node or client: trusted CAs, certificate and private key.
//!
//! Loading checks as much as possible before a port is bound: the key matches the certificate, the
//! identity has the right kind, and the chain is currently valid. To reload without a restart, read
//! the files again ([`TlsPem`]), check them together, and build new configurations.

mod error;
mod parse;
pub(crate) mod server_certificate;

use std::{
    fmt,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use rustls::{
    SignatureScheme, client::verify_server_name, server::ParsedCertificate, sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use zeroize::Zeroizing;

pub use self::error::{MaterialError, TlsFileKind};
pub use self::parse::parse_certified_key;
pub(crate) use self::parse::read_certificates;
use self::parse::{certificates, certified_key, own_identity, private_key};
use crate::{
    dates::{day, unix_secs},
    expiry::{CaRole, Expiry, Lifetime},
    files::{self, FileError},
    identity::{Identity, IdentityKind, is_issuing_ca},
    path::{ChainError, Flaw, Trust, Usage, mask_certificate, secs},
};

/// The schemes of [`TlsMaterial::sign`], in the order of preference.
const SIGNATURE_SCHEMES: [SignatureScheme; 4] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
];

/// The paths of the PEM files with the TLS material.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The trusted CA, or several CAs during a rotation.
    pub ca: PathBuf,
    /// The local certificate, followed by any intermediate certificates.
    pub cert: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
}

/// The CAs of a client that has no certificate of its own.
#[derive(Clone, Debug)]
pub struct TrustedCas(pub(crate) Arc<Trust>);

impl TrustedCas {
    /// Parses a file of CA certificates.
    ///
    /// # Errors
    /// If the text has no usable certificate.
    pub fn from_pem(pem: &[u8]) -> Result<Self, MaterialError> {
        Ok(Self(trust_cas(&certificates(pem, TlsFileKind::Ca)?, &[])?.into()))
    }
}

/// The unchecked contents of the [`TlsFiles`].
pub struct TlsPem {
    ca: Zeroizing<Vec<u8>>,
    cert: Zeroizing<Vec<u8>>,
    key: Zeroizing<Vec<u8>>,
}

impl TlsPem {
    /// Reads the files.
    ///
    /// # Errors
    /// If a file cannot be read, or the key is accessible to every user.
    pub fn read(files: &TlsFiles) -> Result<Self, FileError> {
        Ok(Self {
            ca: files::read(&files.ca)?,
            cert: files::read(&files.cert)?,
            key: files::read_private(&files.key)?,
        })
    }

    /// A SHA-256 over the three files, to detect changes. Do not publish the digest, because the
    /// input includes the private key.
    pub fn digest(&self) -> [u8; 32] {
        let mut digest = aws_lc_rs::digest::Context::new(&aws_lc_rs::digest::SHA256);
        for part in [&self.ca, &self.cert, &self.key] {
            digest.update(&u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
            digest.update(part);
        }
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest.finish().as_ref());
        bytes
    }

    /// Parses the three files and checks them together.
    ///
    /// # Errors
    /// See [`TlsMaterial::from_pem`].
    pub fn check(
        &self,
        kinds: &[IdentityKind],
        now: SystemTime,
    ) -> Result<TlsMaterial, MaterialError> {
        TlsMaterial::from_pem(&self.ca, &self.cert, &self.key, kinds, now)
    }

    /// Like [`TlsPem::check`], with `key_and_chain` in place of the certificate and the key.
    ///
    /// # Errors
    /// See [`TlsMaterial::from_pem`].
    pub fn check_other(
        &self,
        key_and_chain: &[u8],
        kinds: &[IdentityKind],
        now: SystemTime,
    ) -> Result<TlsMaterial, MaterialError> {
        TlsMaterial::from_pem(&self.ca, key_and_chain, key_and_chain, kinds, now)
    }

    /// The identity in the certificate file, unverified and possibly expired.
    ///
    /// # Errors
    /// If the file has no certificate, or the first certificate names no client or node.
    pub fn identity(&self) -> Result<Identity, MaterialError> {
        own_identity(&certificates(&self.cert, TlsFileKind::Certificate)?)
    }
}

impl fmt::Debug for TlsPem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsPem(hidden)")
    }
}

/// TLS material that was loaded and checked.
#[derive(Clone)]
pub struct TlsMaterial {
    identity: Identity,
    lifetime: Lifetime,
    issuers: Vec<(CaRole, Lifetime)>,
    issuer_expiry: Expiry,
    /// The flaws of all certificates in the certificate file, even of those that no path needs.
    flaws: Vec<Flaw>,
    /// Why the local certificate would be invalid if no flaw were tolerated.
    strict_error: Option<ChainError>,
    pub(crate) trust: Arc<Trust>,
    pub(crate) own: Arc<CertifiedKey>,
}

impl TlsMaterial {
    /// Reads and checks the files. `kinds` lists the acceptable kinds of certificate.
    ///
    /// # Errors
    /// If [`TlsPem::read`] or [`TlsMaterial::from_pem`] fails.
    pub fn load(
        files: &TlsFiles,
        kinds: &[IdentityKind],
        now: SystemTime,
    ) -> Result<Self, MaterialError> {
        TlsPem::read(files)?.check(kinds, now)
    }

    /// Parses and checks material from memory. A flaw that earlier releases accepted is no error;
    /// see [`TlsMaterial::warning`] and [`TlsMaterial::check_flawless`].
    ///
    /// # Errors
    /// If an input is malformed, the key does not match the certificate, the certificate's kind is
    /// not in `kinds`, or the chain is invalid at `now`.
    pub fn from_pem(
        ca: &[u8],
        cert: &[u8],
        key: &[u8],
        kinds: &[IdentityKind],
        now: SystemTime,
    ) -> Result<Self, MaterialError> {
        let cas = certificates(ca, TlsFileKind::Ca)?;
        let chain = certificates(cert, TlsFileKind::Certificate)?;
        let key = private_key(key)?;
        let identity = own_identity(&chain)?;
        if !kinds.contains(&identity.kind()) {
            return Err(MaterialError::Kind { identity: Box::new(identity) });
        }
        let now = unix_time(now).ok_or(MaterialError::Clock)?;
        let untrusted = chain.iter().filter(|certificate| !cas.contains(certificate));
        let flaws: Vec<_> = untrusted.flat_map(|certificate| Flaw::find_in(certificate)).collect();
        let trust = Arc::new(trust_cas(&cas, &flaws)?);
        check_chain(&identity, &chain, &trust, now).map_err(|reason| {
            match cas.iter().all(|ca| Identity::from_der(ca).is_ok()) {
                true => MaterialError::NoCa,
                false => chain_error(&identity, reason),
            }
        })?;
        let strict_error = match flaws.is_empty() {
            true => None,
            false => check_chain(&identity, &chain, &trust_cas(&cas, &[])?, now).err(),
        };
        // The issuing CA backdates, which would make every short certificate look overdue.
        let lifetime = match identity.is_from_issuing_ca() {
            true => {
                Lifetime { start: crate::issuing::issue_time(&identity), end: identity.not_after() }
            }
            false => lifetime_of(&chain[0])?,
        };
        let issuers = find_issuers(&identity, &chain, &cas, &flaws, now)?;
        let issuer_expiry =
            first_expiry(&issuers).ok_or(MaterialError::Certificates(TlsFileKind::Ca))?;
        let own = Arc::new(certified_key(chain, key)?);
        Ok(Self { identity, lifetime, issuers, issuer_expiry, flaws, strict_error, trust, own })
    }

    /// A warning, if the certificate file has a flaw: a violation of RFC 5280 that earlier releases
    /// accepted. The same kind of flaw is then accepted from the other side of a connection too, so
    /// that a cluster with a flawed CA survives an upgrade.
    pub fn warning(&self) -> Option<String> {
        let flaws: Vec<_> = self.flaws.iter().map(Flaw::to_string).collect();
        (!flaws.is_empty()).then(|| {
            format!(
                "{}. Only parties with the same flaw in their own certificate file accept such a \
                 certificate; see \"Replace a flawed certificate\" in docs/guides/company-ca.md",
                flaws.join(", and ")
            )
        })
    }

    /// Checks that the local certificate depends on no flaw, as a new cluster demands.
    ///
    /// # Errors
    /// [`MaterialError::Chain`] with the flaw.
    pub fn check_flawless(&self) -> Result<(), MaterialError> {
        self.strict_error.clone().map_or(Ok(()), |reason| Err(chain_error(&self.identity, reason)))
    }

    /// The identity in the local certificate.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The expiry of the local certificate.
    pub fn expiry(&self) -> Expiry {
        self.lifetime.expiry()
    }

    /// The lifetime of the local certificate.
    pub fn lifetime(&self) -> Lifetime {
        self.lifetime
    }

    /// The CAs behind [`TlsMaterial::issuer_expiry`], the root first.
    pub fn issuers(&self) -> &[(CaRole, Lifetime)] {
        &self.issuers
    }

    /// The lifetime of the local certificate, or of an issuer that ends earlier.
    pub fn first_to_end(&self) -> Lifetime {
        self.issuers.iter().fold(self.lifetime, |first, (_, issuer)| first.first_to_end(*issuer))
    }

    /// The first expiry among the CA and the intermediates that the local certificate needs. If
    /// several paths validate the certificate, the path that lasts longest counts.
    pub fn issuer_expiry(&self) -> Expiry {
        self.issuer_expiry
    }

    /// Whether the local certificate is valid for `host`.
    pub fn is_for_host(&self, host: &str) -> bool {
        is_for_host(&self.identity, host)
    }

    /// The number of trusted CAs: two during a rotation.
    pub fn ca_count(&self) -> usize {
        self.trust.cas().len()
    }

    /// The certificates of the trusted CAs, without anything else that their file has.
    pub fn ca_pem(&self) -> String {
        self.trust.cas().iter().map(|ca| crate::bundle::encode(ca)).collect()
    }

    /// Signs `message` with the certificate's private key: ECDSA (P-256 with SHA-256 or P-384 with
    /// SHA-384, in DER), Ed25519, or RSA-PSS with SHA-256.
    ///
    /// The same key signs TLS handshakes, so `message` must begin with a label for its purpose.
    ///
    /// # Errors
    /// If the key supports none of the four schemes.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, MaterialError> {
        let signer = self.own.key.choose_scheme(&SIGNATURE_SCHEMES);
        signer.and_then(|signer| signer.sign(message).ok()).ok_or(MaterialError::Signing)
    }

    /// Checks that the material may replace `old` in a reload.
    ///
    /// # Errors
    /// If the certificate names a different node, client or region, or brings a new kind of flaw.
    pub fn check_replaces(&self, old: &Self) -> Result<(), MaterialError> {
        let subject =
            |name: &Identity| (name.cluster().clone(), name.kind(), name.name().to_owned());
        let [found, wanted] = [self, old].map(|material| Box::new(material.identity.clone()));
        if subject(&found) != subject(&wanted) {
            return Err(MaterialError::IdentityChanged { found, wanted });
        }
        if found.region() != wanted.region() {
            return Err(MaterialError::RegionChanged { found, wanted });
        }
        match self.flaws.iter().all(|flaw| old.trust.tolerates(flaw)) {
            true => Ok(()),
            false => self.check_flawless(),
        }
    }

    /// Verifies a previously accepted chain again at `now`.
    ///
    /// # Errors
    /// If the chain has expired, or the CA is no longer trusted.
    pub fn check_still_trusted(
        &self,
        chain: &[CertificateDer<'_>],
        now: SystemTime,
    ) -> Result<(), rustls::Error> {
        let [end_entity, intermediates @ ..] = chain else {
            return Err(rustls::Error::NoCertificatesPresented);
        };
        let now = unix_time(now).ok_or(rustls::Error::FailedToGetCurrentTime)?;
        Ok(self.trust.verify(end_entity, intermediates, Usage::Client, now)?)
    }

    /// Whether no trusted CA stands behind the certificate of `identity`, whatever its dates. The
    /// intermediate CAs come from the PEM text `file`, and from the local certificate file.
    pub fn is_foreign(&self, identity: &Identity, file: &[u8], now_secs: i64) -> bool {
        let mut intermediates = certificates(file, TlsFileKind::Certificate).unwrap_or_default();
        intermediates.extend(self.own.cert.iter().skip(1).cloned());
        // A refusal for the dates would hide the issuer.
        let valid_secs = now_secs.min(identity.not_after()).max(identity.not_before());
        let time = UnixTime::since_unix_epoch(Duration::from_secs(valid_secs.unsigned_abs()));
        let leaf = CertificateDer::from(&identity.certificate()[..]);
        let verified = self.trust.verify(&leaf, &intermediates, Usage::Client, time);
        matches!(verified, Err(ChainError::UnknownIssuer { .. } | ChainError::BadSignature))
    }
}

impl fmt::Debug for TlsMaterial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsMaterial")
            .field("identity", &self.identity)
            .field("not_after", &day(self.lifetime.end))
            .field("ca_not_after", &day(self.issuer_expiry.not_after))
            .finish_non_exhaustive()
    }
}

/// Verifies a certificate file against a CA file, on a machine without the private key. No flaw is
/// tolerated, as in a new cluster.
///
/// # Errors
/// If a file is malformed, or the chain is invalid at `now`.
pub fn verify_certificate(
    ca: &[u8],
    cert: &[u8],
    now: SystemTime,
) -> Result<Identity, MaterialError> {
    let trust = trust_cas(&certificates(ca, TlsFileKind::Ca)?, &[])?;
    let chain = certificates(cert, TlsFileKind::Certificate)?;
    let identity = own_identity(&chain)?;
    let now = unix_time(now).ok_or(MaterialError::Clock)?;
    check_chain(&identity, &chain, &trust, now).map_err(|it| chain_error(&identity, it))?;
    Ok(identity)
}

/// Whether the certificate of `identity` is valid for `host`.
pub fn is_for_host(identity: &Identity, host: &str) -> bool {
    let masked = mask_certificate(identity.certificate());
    let certificate = ParsedCertificate::try_from(&masked);
    let name = ServerName::try_from(host);
    matches!((certificate, name), (Ok(certificate), Ok(name))
        if verify_server_name(&certificate, &name).is_ok())
}

fn trust_cas(cas: &[CertificateDer<'static>], tolerated: &[Flaw]) -> Result<Trust, MaterialError> {
    Trust::new(cas, tolerated).ok_or(MaterialError::Certificates(TlsFileKind::Ca))
}

fn unix_time(now: SystemTime) -> Option<UnixTime> {
    let secs = unix_secs(now)?.unsigned_abs();
    Some(UnixTime::since_unix_epoch(Duration::from_secs(secs)))
}

fn lifetime_of(certificate: &CertificateDer<'_>) -> Result<Lifetime, MaterialError> {
    let parsed = crate::identity::parse(certificate)?;
    let validity = parsed.validity();
    Ok(Lifetime { start: validity.not_before.timestamp(), end: validity.not_after.timestamp() })
}

fn first_expiry(issuers: &[(CaRole, Lifetime)]) -> Option<Expiry> {
    issuers.iter().map(|(_, lifetime)| lifetime.expiry()).reduce(Expiry::and)
}

/// See [`TlsMaterial::issuer_expiry`]. webpki stops at the first valid path. So this function
/// leaves out each intermediate, the earliest expiry first, and keeps those that the path needs.
fn find_issuers(
    identity: &Identity,
    chain: &[CertificateDer<'static>],
    cas: &[CertificateDer<'static>],
    tolerated: &[Flaw],
    now: UnixTime,
) -> Result<Vec<(CaRole, Lifetime)>, MaterialError> {
    let mut sorted = chain.to_vec();
    sorted[1..].sort_by_cached_key(|it| lifetime_of(it).ok().map(Lifetime::expiry));
    let mut latest = Vec::new();
    for ca in cas {
        let root = trust_cas(std::slice::from_ref(ca), tolerated)?;
        let verifies = |path: &[_]| check_chain(identity, path, &root, now).is_ok();
        if !verifies(&sorted) {
            continue;
        }
        let mut issuers = vec![(CaRole::Root, lifetime_of(ca)?)];
        let mut path = sorted.clone();
        let mut next = 1;
        while next < path.len() {
            let intermediate = path.remove(next);
            if !verifies(&path) {
                let is_issuing = is_issuing_ca(crate::identity::parse(&intermediate)?.subject());
                let role = if is_issuing { CaRole::Issuing } else { CaRole::Intermediate };
                issuers.push((role, lifetime_of(&intermediate)?));
                path.insert(next, intermediate);
                next += 1;
            }
        }
        if first_expiry(&issuers) > first_expiry(&latest) {
            latest = issuers;
        }
    }
    Ok(latest)
}

/// Verifies the local chain. Clients and nodes both dial, so every certificate must be valid for a
/// TLS client. A node certificate must also be valid for a server.
fn check_chain(
    identity: &Identity,
    chain: &[CertificateDer<'static>],
    trust: &Trust,
    now: UnixTime,
) -> Result<(), ChainError> {
    let [own, intermediates @ ..] = chain else { return Err(ChainError::Malformed) };
    trust.verify(own, intermediates, Usage::Client, now)?;
    match identity.kind() {
        IdentityKind::Client => Ok(()),
        IdentityKind::Node => trust.verify(own, intermediates, Usage::Server, now),
    }
}

fn chain_error(identity: &Identity, reason: ChainError) -> MaterialError {
    let identity = Box::new(identity.clone());
    match reason {
        ChainError::Expired { not_after, .. } => {
            MaterialError::Expired { identity, day: day(secs(not_after)) }
        }
        ChainError::NotYetValid { not_before, .. } => {
            MaterialError::NotYetValid { identity, day: day(secs(not_before)) }
        }
        reason => MaterialError::Chain { identity, reason: Box::new(reason) },
    }
}
