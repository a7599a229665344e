//! The context of one call, and the parameters that several calls share.

use std::ops::RangeInclusive;

use conclave_client::Client;
use conclave_input::time::now_ms;
use conclave_input::time::{Direction, Precision, Time, Timestamp, parse_time};
use conclave_kms::calendar::OwnCertificate;
use conclave_pki::TlsMaterial;
use conclave_platform::Shell;
use tokio::sync::watch;

use crate::command::Prompt;
use crate::domain::{CertificateAccess, Domain};
use crate::error::CallError;
use crate::sign_in::Session;
use crate::web::response::Progress;

#[derive(Clone)]
pub(super) struct Call {
    pub(super) domain: Domain,
    /// The person, as the audit log names them. Empty until a profile's files are usable.
    pub(super) principal: String,
    /// The usual shell of the browser's system.
    shell: Shell,
    progress: watch::Sender<Progress>,
}

impl Call {
    /// An empty `domain` chooses the session's first domain.
    pub(super) fn new(
        session: &Session,
        domain: &str,
        shell: Shell,
    ) -> Result<(Self, watch::Receiver<Progress>), CallError> {
        let found = session.domains.iter().find(|it| domain.is_empty() || it.name == domain);
        let missing = || CallError::not_found(format!("The console has no profile {domain:?}."));
        let text = "Waiting for the cluster…".to_owned();
        let (progress, reports) = watch::channel(Progress { text, fraction: None });
        let domain = found.ok_or_else(missing)?.clone();
        let principal = match &domain.certificate {
            Some(certificate) => {
                let tls = certificate.tls.borrow();
                tls.as_ref().map(|tls| tls.identity().name().to_owned()).unwrap_or_default()
            }
            None => session.principal.clone(),
        };
        Ok((Self { domain, principal, shell, progress }, reports))
    }

    pub(super) fn prompt(&self) -> Prompt<'_> {
        Prompt { shell: self.shell, profile: &self.domain.name }
    }

    pub(super) fn client(&self) -> &Client {
        &self.domain.client
    }

    pub(super) fn certificate(&self) -> Result<&CertificateAccess, CallError> {
        self.domain.certificate.as_ref().ok_or_else(|| {
            CallError::forbidden(
                "A team console holds no certificate, so it cannot do this. \
                 Run the command, or `conclave console`, on your own machine.",
            )
        })
    }

    /// The person's present certificate, with its key and the trusted CAs.
    pub(super) fn tls(&self) -> Result<TlsMaterial, CallError> {
        let tls = self.certificate()?.tls.borrow().clone();
        tls.ok_or_else(|| CallError::not_done("The files of this profile are unusable."))
    }

    /// `None` in a team console, and while the profile's files are unusable.
    pub(super) fn own_certificate(&self) -> Option<OwnCertificate> {
        let tls = self.domain.certificate.as_ref()?.tls.borrow();
        tls.as_ref().map(OwnCertificate::of)
    }

    pub(super) fn report(&self, text: impl ToString, fraction: Option<f64>) {
        self.progress.send_replace(Progress { text: text.to_string(), fraction });
    }
}

/// Parses a time as `--since` and `--until` do: a written second covers all its milliseconds.
/// An empty text gives `None`.
pub(super) fn parse_past_ms(
    field: &str,
    text: &str,
) -> Result<Option<RangeInclusive<u64>>, CallError> {
    if text.is_empty() {
        return Ok(None);
    }
    let time = parse_time(text, Direction::Past);
    Ok(Some(match time.map_err(|error| CallError::invalid(format!("{field}: {error}")))? {
        Time::Absolute(Timestamp { unix_ms, precision: Precision::Second }) => {
            unix_ms..=unix_ms + 999
        }
        Time::Absolute(Timestamp { unix_ms, .. }) => unix_ms..=unix_ms,
        Time::Relative(ago) => {
            let ms = now_ms().saturating_sub(u64::try_from(ago.as_millis()).unwrap_or(u64::MAX));
            ms..=ms
        }
    }))
}
