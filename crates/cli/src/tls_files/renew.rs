//! One renewal: a new key, a certificate from the domain's issuing CA, and the change of the files.

use std::time::{Duration, Instant, SystemTime};

use conclave_client::Client;
use conclave_pki::issuing::renewal_time;
use conclave_pki::{Identity, IdentityKind, TlsFiles, TlsMaterial, create_request};
use conclave_proto::v1::RenewCertificateRequest;

use super::replace::LockedFiles;
use crate::error::CliError;
use crate::files;
use crate::time::{now_secs, utc_secs};

const LOCK_RETRY_AFTER: Duration = Duration::from_millis(50);

/// The issuers whose certificates a renewal may replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Issuers {
    /// The CA of `conclave pki init`, and the issuing CA. The tools of a company's CA usually manage
    /// their own files, and would fight with a second renewer.
    Conclave,
    Any,
}

impl Issuers {
    pub(crate) fn require(self, certificate: &Identity) -> Result<(), CliError> {
        let own_root = format!("CN={} Conclave CA", certificate.cluster());
        if self == Self::Any || certificate.is_from_issuing_ca() || certificate.issuer() == own_root
        {
            return Ok(());
        }
        Err(CliError::Usage(format!(
            "the certificate is from another CA ({}), whose tools may manage the files; to replace \
             it by a certificate of the domain, give --any-issuer",
            certificate.issuer()
        )))
    }
}

/// The result of [`renew`].
pub(crate) struct Renewal {
    /// The contents of the files afterwards.
    pub(crate) present: TlsMaterial,
    /// `None` if no renewal was due.
    pub(crate) replaced: Option<Identity>,
}

impl Renewal {
    /// The problems that the renewal has revealed or caused.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let Some(replaced) = &self.replaced else { return Vec::new() };
        let (mut warnings, ca_end) = (Vec::new(), self.present.issuer_expiry().not_after);
        if self.present.identity().not_after() >= ca_end {
            let end = utc_secs(ca_end);
            warnings.push(format!(
                "the certificate ends with its CA at {end}; an operator must replace the issuing CA"
            ));
        }
        if !replaced.is_from_issuing_ca() {
            warnings.push(
                "the certificate now comes from the issuing CA, so a sealed or restored node may \
                 not know it; an operator needs a certificate of the offline root too"
                    .to_owned(),
            );
        }
        warnings
    }
}

/// Renews the certificate in `files`, and moves `client` to the new certificate. Waits for another
/// renewer up to the client's timeout. The files stay usable after every error.
pub(crate) async fn renew(
    client: &Client,
    files: &TlsFiles,
    issuers: Issuers,
    only_if_due: bool,
) -> Result<Renewal, CliError> {
    let locked = lock(files, client.timeout()).await?;
    let old = locked.present.clone();
    // The certificate of the connection is the one that the domain renews.
    client.replace_tls(&old)?;
    issuers.require(old.identity())?;
    if only_if_due && now_secs() < renewal_time(old.identity()) {
        return Ok(Renewal { present: old, replaced: None });
    }
    let (ca, generated) = (files::read_pem(&files.ca)?, create_request()?);
    let (key, request_pem) = (generated.key_pem, generated.request_pem);
    let (staged, key) = off_runtime(move || Ok((locked.stage(&key)?, key))).await?;
    let reply = client
        .renew_certificate(RenewCertificateRequest { request_pem, keeps_previous: false })
        .await?;
    let chain_pem = reply.value.chain_pem;
    let present = check_issued(&ca, &chain_pem, key.expose().as_bytes(), &old)?;
    off_runtime(move || staged.install(&chain_pem)).await?;
    client.replace_tls(&present)?;
    Ok(Renewal { present, replaced: Some(old.identity().clone()) })
}

/// Checks that an issued chain leads to `ca`, belongs to `key`, and has the name of `old`.
pub(crate) fn check_issued(
    ca: &[u8],
    chain_pem: &str,
    key: &[u8],
    old: &TlsMaterial,
) -> Result<TlsMaterial, CliError> {
    let (chain, kinds) = (chain_pem.as_bytes(), [IdentityKind::Client]);
    let checked = TlsMaterial::from_pem(ca, chain, key, &kinds, SystemTime::now());
    checked.and_then(|new| new.check_replaces(old).map(|()| new)).map_err(|error| {
        CliError::NotDone(format!("the new certificate is unusable, and was not saved: {error}"))
    })
}

async fn lock(files: &TlsFiles, timeout: Duration) -> Result<LockedFiles, CliError> {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(locked) = try_lock(files).await? {
            return Ok(locked);
        }
        if Instant::now() > deadline {
            return Err(CliError::NotDone(format!(
                "another process has locked {} for a renewal; try again later",
                files.key.display()
            )));
        }
        tokio::time::sleep(LOCK_RETRY_AFTER).await;
    }
}

pub(super) async fn try_lock(files: &TlsFiles) -> Result<Option<LockedFiles>, CliError> {
    let files = files.clone();
    off_runtime(move || LockedFiles::try_lock(&files)).await
}

/// A slow fsync must not stop the agent's listener.
async fn off_runtime<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| CliError::Runtime(error.into()))?
}
