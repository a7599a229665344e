//! One renewal: a new key, a certificate from the domain's issuing CA, and the change of the files.

use std::time::{Duration, Instant, SystemTime};

use conclave_client::{Client, ClientError};
use conclave_pki::issuing::renewal_time;
use conclave_pki::{Identity, IdentityKind, TlsFiles, TlsMaterial, create_request};
use conclave_proto::v1::RenewCertificateRequest;

use super::load::{UsablePair, load_previous, load_usable, unrecorded};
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
    /// Checks the certificate in `files`, whichever CA the previous pair is from.
    pub(crate) fn require_for(self, files: &TlsFiles) -> Result<(), CliError> {
        let UsablePair { tls, set_aside } = load_usable(files)?;
        self.require(set_aside.as_ref().unwrap_or(tls.identity()))
    }

    pub(super) fn require(self, certificate: &Identity) -> Result<(), CliError> {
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

/// When [`renew`] asks for a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    Always,
    /// In the second half of the certificate's life, and after a fallback.
    Due,
    /// Only after a fallback on the previous pair.
    Fallback,
    /// The client may use the previous pair, but the files stay as they are.
    Never,
}

/// The result of [`renew`].
pub(crate) struct Renewal {
    /// The contents of the files afterwards.
    pub(crate) present: TlsMaterial,
    /// `None` if no renewal was due.
    pub(crate) replaced: Option<Identity>,
    /// Whether the previous pair has taken the place of the certificate in the files.
    pub(crate) has_fallen_back: bool,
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
        if self.has_fallen_back {
            warnings.push(
                "renewed from the previous pair, because the domain had no record of the last \
                 certificate"
                    .to_owned(),
            );
        } else if !replaced.is_from_issuing_ca() {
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
///
/// If the domain has no record of the certificate, `client` moves to the previous pair first, and
/// stays there if the renewal fails.
pub(crate) async fn renew(
    client: &Client,
    files: &TlsFiles,
    issuers: Issuers,
    occasion: Occasion,
) -> Result<Renewal, CliError> {
    // The client's own fallback would wait for the lock.
    let client = &client.without_fallback();
    let mut locked = lock(files, client.timeout()).await?;
    // The certificate of the connection is the one that the domain renews.
    client.replace_tls(&locked.present.tls)?;
    let checked = fall_back_if_unrecorded(client, files, &mut locked.present).await;
    let old = locked.present.tls.clone();
    let has_fallen_back = locked.present.set_aside.is_some();
    if !has_fallen_back {
        issuers.require(old.identity())?;
    }
    let is_wanted = match occasion {
        Occasion::Always => true,
        _ if locked.present.awaits_successor() => false,
        Occasion::Due => has_fallen_back || now_secs() >= renewal_time(old.identity()),
        Occasion::Fallback => has_fallen_back,
        Occasion::Never => false,
    };
    if !is_wanted {
        return Ok(Renewal { present: old, replaced: None, has_fallen_back });
    }
    checked?;
    let ca = files::read_pem(&files.ca)?;
    let generated = create_request()?;
    let key = generated.key_pem;
    let (staged, key) = off_runtime(move || Ok((locked.stage(&key)?, key))).await?;
    let request =
        RenewCertificateRequest { request_pem: generated.request_pem, keeps_previous: true };
    let issued = client.renew_certificate(request).await?.value;
    let present = check_issued(&ca, &issued.chain_pem, key.expose().as_bytes(), &old)?;
    // An older node has not noted the previous pair, which would then outlive a revocation.
    off_runtime(move || staged.install(&issued.chain_pem, issued.keeps_previous)).await?;
    client.replace_tls(&present)?;
    Ok(Renewal { present, replaced: Some(old.identity().clone()), has_fallen_back })
}

/// Replaces `present` by the previous pair, if the domain has no record of `present` and accepts
/// that pair. Any other refusal, above all a revocation, leaves `present` as it is.
///
/// # Errors
/// If no node answers.
async fn fall_back_if_unrecorded(
    client: &Client,
    files: &TlsFiles,
    present: &mut UsablePair,
) -> Result<(), ClientError> {
    let certificate = present.tls.identity().clone();
    let Some(previous) = load_previous(files, &certificate) else { return Ok(()) };
    match client.check_certificate().await {
        Err(error) if error.is_unrecorded() => {}
        Err(error) if error.is_outage() => return Err(error),
        _ => return Ok(()),
    }
    unrecorded().push(certificate.clone());
    client.replace_tls(&previous.tls)?;
    if client.check_certificate().await.is_ok() {
        *present = previous;
        return Ok(());
    }
    unrecorded().retain(|it| *it != certificate);
    client.replace_tls(&present.tls)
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
