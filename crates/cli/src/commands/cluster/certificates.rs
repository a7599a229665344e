//! Finds or issues the certificates that a description needs.
//!
//! A certificate `NAME.pem` in the CA's directory stays as long as it fits the description and the
//! request. So a company's CA can supply all certificates, and a second run needs no CA key.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use conclave_input::time::DAY_SECS;
use conclave_pki::{
    CertificateAuthority, CertificateRequest, DAYS_MAX, Identity, IdentityKind, MaterialError,
    PrincipalName, PrivateKeyPem, RegionName, create_ca, inspect, is_for_host, verify_certificate,
};
use conclave_setup::{MONITOR, Node};

use crate::commands::cluster_workspace::{Workspace, refuse};
use crate::{error::CliError, files, time::now_secs};

/// As for `conclave pki init`.
pub(super) const CA_DAYS: u32 = DAYS_MAX;

/// A file to write. The command writes nothing until all inputs have passed their checks.
pub(super) struct NewFile {
    pub(super) path: PathBuf,
    pub(super) purpose: String,
    contents: Contents,
}

enum Contents {
    Public(String),
    Private(PrivateKeyPem),
}

impl NewFile {
    pub(super) fn public(path: PathBuf, purpose: impl Into<String>, text: String) -> Self {
        Self { path, purpose: purpose.into(), contents: Contents::Public(text) }
    }

    fn private(path: PathBuf, purpose: impl Into<String>, key: PrivateKeyPem) -> Self {
        Self { path, purpose: purpose.into(), contents: Contents::Private(key) }
    }

    /// Replaces an older public file, but never a key.
    pub(super) fn write(&self) -> Result<(), CliError> {
        self.path.parent().map_or(Ok(()), files::create_private_dir)?;
        match &self.contents {
            Contents::Public(text) => {
                files::write_output(Some(&self.path), text.as_bytes(), files::PUBLIC)
            }
            Contents::Private(key) => Ok(key.write_to(&self.path)?),
        }
    }
}

/// The contents that a certificate must have.
struct Subject<'a> {
    kind: IdentityKind,
    name: &'a str,
    region: Option<&'a RegionName>,
    hosts: Vec<String>,
    request: Option<CertificateRequest>,
}

/// The CA's directory, with the files that this run adds.
pub(super) struct CertificateFolder<'a> {
    workspace: &'a Workspace,
    dir: &'a Path,
    /// The directory of `ca.key`.
    pub(super) key_dir: &'a Path,
    /// The validity period of new certificates.
    pub(super) days: u32,
    /// Whether a new client's certificate may outlast `days`; see [`Self::client_days`].
    pub(super) extends_clients: bool,
    /// Whether an expired certificate still fits, if this machine cannot replace it. Its owner may
    /// have renewed it.
    pub(super) keeps_expired: bool,
    /// The files of the certificates that have expired, and stay.
    pub(super) expired: Vec<PathBuf>,
    now: SystemTime,
    /// Requests as PEM, by name. They take the place of the files `NAME.csr`.
    pub(super) requests: BTreeMap<String, String>,
    /// The hosts that each node's certificate covers besides those of the description.
    pub(super) more_hosts: Vec<String>,
    pub(super) ca_pem: String,
    /// Loaded for the first new certificate.
    ca: Option<CertificateAuthority>,
    pub(super) new_files: Vec<NewFile>,
    /// The name and the PEM of each certificate so far, old or new.
    provided: Vec<(String, String)>,
}

impl<'a> CertificateFolder<'a> {
    /// Uses the CA in `dir`. `days` is the validity period of new certificates.
    pub(super) fn open(
        workspace: &'a Workspace,
        dir: &'a Path,
        days: u32,
    ) -> Result<Self, CliError> {
        let path = dir.join("ca.pem");
        if !path.exists() {
            return Err(CliError::Usage(format!(
                "{} is missing; name the CA's directory with --pki, or give --new-ca for a new cluster",
                path.display()
            )));
        }
        let ca_pem = files::read_pem_text(&path)?.to_string();
        Ok(Self::new(workspace, dir, days, ca_pem))
    }

    /// Like [`Self::open`], with a new CA.
    pub(super) fn create(
        workspace: &'a Workspace,
        dir: &'a Path,
        days: u32,
    ) -> Result<Self, CliError> {
        let (cert, key) = (dir.join("ca.pem"), dir.join("ca.key"));
        if cert.exists() || key.exists() {
            return Err(CliError::Usage(format!(
                "{} has a CA already; leave --new-ca out to use this CA",
                dir.display()
            )));
        }
        let now = SystemTime::now();
        let issued = create_ca(&workspace.description.cluster, CA_DAYS, now)?;
        let ca = Some(CertificateAuthority::from_issued(&issued)?);
        let ca_pem = issued.certificate_pem;
        let new_files = vec![
            NewFile::private(key, "the CA key: keep it offline", issued.key_pem),
            NewFile::public(cert, "the CA certificate, for every client", ca_pem.clone()),
        ];
        Ok(Self { now, ca, new_files, ..Self::new(workspace, dir, days, ca_pem) })
    }

    fn new(workspace: &'a Workspace, dir: &'a Path, days: u32, ca_pem: String) -> Self {
        Self {
            workspace,
            dir,
            key_dir: dir,
            days,
            extends_clients: true,
            keeps_expired: false,
            expired: Vec::new(),
            now: SystemTime::now(),
            requests: BTreeMap::new(),
            more_hosts: Vec::new(),
            ca_pem,
            ca: None,
            new_files: Vec::new(),
            provided: Vec::new(),
        }
    }

    /// The certificate of `node` as PEM. The node's key is never made here.
    pub(super) fn provide_node(&mut self, node: &Node) -> Result<String, CliError> {
        let name = node.name.as_ref();
        let subject = Subject {
            kind: IdentityKind::Node,
            name,
            region: node.region.as_ref(),
            hosts: [self.workspace.description.hosts_of(node), self.more_hosts.clone()].concat(),
            request: self.read_request(name)?,
        };
        let mismatch = match self.find(&subject)? {
            Ok(pem) => {
                self.provided.push((name.to_owned(), pem.clone()));
                return Ok(pem);
            }
            Err(mismatch) => mismatch,
        };
        let Some(request) = &subject.request else {
            return Err(CliError::Usage(format!(
                "{mismatch}, and there is no request; run `conclave cluster request {name}` on the node's machine, and save the output as {}",
                self.request_path(name).display()
            )));
        };
        let (days, now) = (self.days, self.now);
        let ca = self.load_ca(&mismatch)?;
        let pem = ca.sign_node(&node.name, subject.region, &subject.hosts, days, now, request)?;
        self.add_certificate(name, pem.clone());
        Ok(pem)
    }

    /// Provides the certificate of a client. A new client without a request gets its key here.
    pub(super) fn provide_client(&mut self, client: &PrincipalName) -> Result<(), CliError> {
        let name = client.as_ref();
        let request = self.read_request(name)?;
        let subject =
            Subject { kind: IdentityKind::Client, name, region: None, hosts: Vec::new(), request };
        let mismatch = match self.find(&subject)? {
            Ok(pem) => {
                self.provided.push((name.to_owned(), pem));
                return Ok(());
            }
            Err(mismatch) => mismatch,
        };
        let days = self.client_days(name);
        let now = self.now;
        let key = self.dir.join(format!("{name}.key"));
        let pem = match &subject.request {
            Some(request) => self.load_ca(&mismatch)?.sign_client(client, days, now, request)?,
            None if key.exists() || self.certificate_path(name).exists() => {
                return Err(CliError::Usage(format!(
                    "{mismatch}; save a request of {name} as {}, or move {name}.pem and {name}.key away",
                    self.request_path(name).display()
                )));
            }
            None => {
                let issued = self.load_ca(&mismatch)?.issue_client(client, days, now)?;
                let purpose = format!("the key of {name}, for use on this machine");
                self.new_files.push(NewFile::private(key, purpose, issued.key_pem));
                issued.certificate_pem
            }
        };
        self.add_certificate(name, pem);
        Ok(())
    }

    /// Refuses a request with the key of another name, whose holder could then act as both.
    pub(super) fn check_keys_differ(&self) -> Result<(), CliError> {
        let mut identities = Vec::new();
        for (name, pem) in &self.provided {
            let identity = self.verify_despite_expiry(pem)?;
            identities.push((name, identity));
        }
        for (name, _) in &identities {
            let Some(request) = self.read_request(name)? else { continue };
            let mut others = identities.iter().filter(|(other, _)| other != name);
            if let Some((other, _)) = others.find(|(_, identity)| request.has_key_of(identity)) {
                let problem = format!(
                    "{name} and {other} would have the same key; make each request where its key is used"
                );
                return Err(refuse(&self.request_path(name), problem));
            }
        }
        Ok(())
    }

    pub(super) fn request_path(&self, name: &str) -> PathBuf {
        self.workspace.beside(format!("{name}.csr"))
    }

    /// The validity period of a client's new certificate, which ends with the root at the latest.
    ///
    /// Under a root that outlasts the issuing CA, a first certificate lasts as long as a renewed one,
    /// and so allows the same absence. Prometheus never renews, and gets the issuing CA's lifetime.
    fn client_days(&self, name: &str) -> u32 {
        let roots = inspect(&self.ca_pem).unwrap_or_default();
        let Some(root_end) = roots.iter().map(|root| root.not_after).max() else {
            return self.days;
        };
        let root_days = u32::try_from((root_end - now_secs()) / i64::from(DAY_SECS)).unwrap_or(0);
        let terms = &self.workspace.description.terms;
        let issuing_ca_days = terms.defaults().issuing_ca_days;
        let days_min = match &terms.issuing_ca {
            Some(_) if !self.extends_clients || root_days < issuing_ca_days => 0,
            Some(_) if name == MONITOR => issuing_ca_days,
            Some(ca) => ca.client_lifetime_seconds / DAY_SECS,
            None => 0,
        };
        self.days.max(days_min).min(root_days.max(1))
    }

    fn certificate_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.pem"))
    }

    fn add_certificate(&mut self, name: &str, pem: String) {
        self.provided.push((name.to_owned(), pem.clone()));
        let purpose = format!("the certificate of {name}");
        self.new_files.push(NewFile::public(self.certificate_path(name), purpose, pem));
    }

    fn read_request(&self, name: &str) -> Result<Option<CertificateRequest>, CliError> {
        if let Some(pem) = self.requests.get(name) {
            return Ok(Some(CertificateRequest::from_pem(pem)?));
        }
        let path = self.request_path(name);
        if !path.exists() {
            return Ok(None);
        }
        let request = CertificateRequest::from_pem(&files::read_pem_text(&path)?);
        request.map(Some).map_err(|error| refuse(&path, error))
    }

    /// The existing certificate of `subject`, or the reason why a new certificate is needed.
    fn find(&mut self, subject: &Subject<'_>) -> Result<Result<String, String>, CliError> {
        let path = self.certificate_path(subject.name);
        if !path.exists() {
            return Ok(Err(format!("{} is missing", path.display())));
        }
        let pem = files::read_pem_text(&path)?.to_string();
        let can_replace = subject.request.is_some() && self.key_dir.join("ca.key").exists();
        let verified = match verify_certificate(self.ca_pem.as_bytes(), pem.as_bytes(), self.now) {
            Err(MaterialError::Expired { .. }) if self.keeps_expired && !can_replace => {
                self.expired.push(path.clone());
                self.verify_despite_expiry(&pem)
            }
            verified => verified,
        };
        let identity = verified.map_err(|error| error.to_string());
        Ok(match identity.and_then(|identity| self.check_fits(&identity, subject)) {
            Ok(()) => Ok(pem),
            Err(reason) => Err(format!("{} does not fit: {reason}", path.display())),
        })
    }

    /// Verifies an expired certificate at its last second.
    fn verify_despite_expiry(&self, pem: &str) -> Result<Identity, MaterialError> {
        let verify_at = |time| verify_certificate(self.ca_pem.as_bytes(), pem.as_bytes(), time);
        match verify_at(self.now) {
            Err(MaterialError::Expired { identity, .. }) => {
                let end = Duration::from_secs(identity.not_after().unsigned_abs());
                verify_at(self.now.min(SystemTime::UNIX_EPOCH + end))
            }
            verified => verified,
        }
    }

    fn check_fits(&self, identity: &Identity, subject: &Subject<'_>) -> Result<(), String> {
        let Subject { kind, name, region, hosts, request } = subject;
        if identity.cluster() != &self.workspace.description.cluster
            || identity.kind() != *kind
            || identity.name() != *name
        {
            return Err(format!("the certificate names {identity}"));
        }
        if *kind == IdentityKind::Node && identity.region() != *region {
            let [found, wanted] =
                [identity.region(), *region].map(|it| it.map_or("none", AsRef::as_ref));
            return Err(format!("its region is {found}, but the description says {wanted}"));
        }
        if let Some(host) = hosts.iter().find(|host| !is_for_host(identity, host)) {
            return Err(format!("the certificate lacks the host {host}"));
        }
        if request.as_ref().is_some_and(|request| !request.has_key_of(identity)) {
            return Err(format!("the request {name}.csr has another key"));
        }
        Ok(())
    }

    /// `need` says which certificate needs the CA key.
    fn load_ca(&mut self, need: &str) -> Result<&CertificateAuthority, CliError> {
        let key = self.key_dir.join("ca.key");
        let ca = match self.ca.take() {
            Some(ca) => ca,
            None if key.exists() => {
                CertificateAuthority::load(&self.ca_pem, &files::read_pem_text(&key)?)?
            }
            None => {
                return Err(CliError::Usage(format!(
                    "{need}; get this certificate from your CA, or provide {}",
                    key.display()
                )));
            }
        };
        if ca.cluster() != &self.workspace.description.cluster {
            let (dir, cluster) = (self.key_dir.display(), ca.cluster());
            return Err(self
                .workspace
                .refuse(format!("cluster: the CA in {dir} is for {cluster}")));
        }
        Ok(self.ca.insert(ca))
    }
}
