//! One renewal: a new key, a certificate from the domain's issuing CA, and the change of the files.

#![expect(clippy::disallowed_methods, reason = "checks a renewed certificate against its key")]

use std::time::{Duration, Instant, SystemTime};

use conclave_client::Client;
use conclave_pki::issuing::renewal_time;
use conclave_pki::{Identity, IdentityKind, TlsFiles, TlsMaterial, create_request};
use conclave_proto::v1::RenewCertificateRequest;

use super::access::{OpenFiles, read_files, read_usable, switch_pair, write_files};
use super::load::{UsablePair, load_previous, unrecorded};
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
    pub(crate) async fn require_for(self, files: &TlsFiles) -> Result<(), CliError> {
        self.require(read_usable(files).await?.in_files())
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
                 not know it; keep KEY.previous, which commands then try"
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
    let pair = &mut locked.get_mut().present;
    // The certificate of the connection is the one that the domain renews.
    client.replace_tls(&pair.tls)?;
    let checked = fall_back_if_unrecorded(client, files, pair).await;
    let old = pair.tls.clone();
    let has_fallen_back = pair.set_aside.is_some();
    if !has_fallen_back {
        issuers.require(old.identity())?;
    }
    let is_wanted = match occasion {
        Occasion::Always => true,
        _ if pair.awaits_successor() => false,
        Occasion::Due => has_fallen_back || now_secs() >= renewal_time(old.identity()),
        Occasion::Fallback => has_fallen_back,
        Occasion::Never => false,
    };
    if !is_wanted {
        return Ok(Renewal { present: old, replaced: None, has_fallen_back });
    }
    checked?;
    let ca = read_files(files, |files| files::read_pem(&files.ca)).await??;
    let generated = create_request()?;
    let key = generated.key_pem;
    let (staged, key) =
        write_files(files, move |_| Ok((OpenFiles::new(locked.into_inner().stage(&key)?), key)))
            .await?;
    let request =
        RenewCertificateRequest { request_pem: generated.request_pem, keeps_previous: true };
    let issued = client.renew_certificate(request).await;
    let replaced = old.clone();
    let installing = write_files(files, move |_| {
        // After an error, the drop discards the staged files.
        let staged = staged.into_inner();
        let issued = issued?.value;
        let present = check_issued(&ca, &issued.chain_pem, key.expose().as_bytes(), &replaced)?;
        // An older node has not noted the previous pair, which would then outlive a revocation.
        staged.install(&issued.chain_pem, issued.keeps_previous)?;
        Ok(present)
    });
    let present = installing.await?;
    switch_pair(client, &present)?;
    Ok(Renewal { present, replaced: Some(old.identity().clone()), has_fallen_back })
}

/// Replaces `present` by the previous pair, if the domain has no record of `present` and accepts
/// that pair. Any other refusal, above all a revocation, leaves `present` as it is.
///
/// # Errors
/// If no node answers, or the files hang.
async fn fall_back_if_unrecorded(
    client: &Client,
    files: &TlsFiles,
    present: &mut UsablePair,
) -> Result<(), CliError> {
    let certificate = present.tls.identity().clone();
    let successor = certificate.clone();
    let previous = read_files(files, move |files| load_previous(files, &successor)).await?;
    let Some(previous) = previous else { return Ok(()) };
    match client.check_certificate().await {
        Err(error) if error.is_unrecorded() => {}
        Err(error) if error.is_outage() => return Err(error.into()),
        _ => return Ok(()),
    }
    unrecorded().push(certificate.clone());
    switch_pair(client, &previous.tls)?;
    if client.check_certificate().await.is_ok() {
        *present = previous;
        return Ok(());
    }
    unrecorded().retain(|it| *it != certificate);
    Ok(switch_pair(client, &present.tls)?)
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
    let checked = checked.and_then(|new| new.check_replaces(old).map(|()| new));
    checked.map_err(CliError::UnusableCertificate)
}

async fn lock(files: &TlsFiles, timeout: Duration) -> Result<OpenFiles<LockedFiles>, CliError> {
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

pub(super) async fn try_lock(files: &TlsFiles) -> Result<Option<OpenFiles<LockedFiles>>, CliError> {
    write_files(files, |files| Ok(LockedFiles::try_lock(files)?.map(OpenFiles::new))).await
}
