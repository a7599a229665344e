//! Renews a certificate in time, for the agent and for `conclave certificate renew --watch`.

use std::convert::Infallible;
use std::ops::Range;

use conclave_client::{Client, ClientError};
use conclave_pki::issuing::renewal_time;
use conclave_pki::{Identity, TlsFiles};
use conclave_proto::{Exception, RefusalCause};
use tonic::Code;

use super::access::{read_files, read_usable};
use super::load::staged_path;
use super::reload::POLL_INTERVAL;
use super::renew::{Issuers, Occasion, renew, try_lock};
use crate::error::CliError;
use crate::time::{now_secs, utc_secs};

/// Whether and how a long command renews.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RenewalPolicy {
    pub(crate) issuers: Issuers,
    /// The user has asked for renewals, so the lack of an issuing CA is a failure too.
    pub(crate) is_demanded: bool,
}

/// The time from the start of an attempt in which no further attempt begins.
struct RenewalBackoff {
    /// The pause ends early when somebody else replaces this certificate.
    certificate: Identity,
    /// In Unix seconds. A pause can last for days, and the monotonic clock stands still while the
    /// machine is suspended.
    period: Range<i64>,
}

impl RenewalBackoff {
    fn holds(&self, present: &Identity) -> bool {
        self.certificate == *present && self.period.contains(&now_secs())
    }
}

/// Renews each certificate in the middle of its life. `log` gets each renewal and each failure.
pub(crate) async fn renew_forever(
    client: &Client,
    files: &TlsFiles,
    policy: RenewalPolicy,
    log: impl Fn(&str),
) -> Infallible {
    let mut pause: Option<RenewalBackoff> = None;
    loop {
        if let Ok(true) = read_files(files, |files| staged_path(&files.key).exists()).await {
            // The lock finishes an interrupted renewal. The next renewal reports any failure.
            let _ = try_lock(files).await;
        }
        // `reload_forever` reports unusable files.
        if let Ok(pair) = read_usable(files).await
            && !pair.awaits_successor()
        {
            let present = pair.tls.identity();
            let is_paused = pause.as_ref().is_some_and(|pause| pause.holds(present));
            let is_due =
                now_secs() >= renewal_time(present) && policy.issuers.require(present).is_ok();
            if (is_due || pair.set_aside.is_some()) && !is_paused {
                let began = now_secs();
                let (certificate, seconds) = attempt(client, files, present, policy, &log).await;
                pause = Some(RenewalBackoff { certificate, period: began..began + seconds });
            }
        }
        tokio::time::sleep(POLL_INTERVAL / 2).await;
    }
}

/// Returns the certificate in the files, and the seconds until the earliest next attempt.
async fn attempt(
    client: &Client,
    files: &TlsFiles,
    present: &Identity,
    policy: RenewalPolicy,
    log: impl Fn(&str),
) -> (Identity, i64) {
    let (name, end) = (present.name(), utc_secs(present.not_after()));
    let error = match renew(client, files, policy.issuers, Occasion::Due).await {
        Ok(renewal) => {
            let new = renewal.present.identity();
            if renewal.replaced.is_some() {
                let (serial, end) = (new.serial(), utc_secs(new.not_after()));
                log(&format!("renewed the certificate of {name}: serial {serial}, until {end}"));
            }
            renewal.warnings().iter().for_each(|warning| log(&format!("warning: {warning}")));
            // With a fast clock, each new certificate seems due at once.
            return (new.clone(), half_life_secs(new) / 2);
        }
        Err(error) => error,
    };
    let left_secs = present.not_after() - now_secs();
    let expects_ca = policy.is_demanded || present.is_from_issuing_ca();
    let is_quiet = match &error {
        // Each attempt is an audit entry, so a domain without a CA is rarely asked.
        CliError::Client(error) if !expects_ca && lacks_ca(error) => {
            return (present.clone(), (left_secs / 4).clamp(600, 86_400));
        }
        // The health checks report an unreachable domain.
        CliError::Client(error) => !expects_ca && !matches!(error, ClientError::Refused(_)),
        // Another process with the right to write may renew the files, and gets time to do so.
        CliError::File { .. } if !policy.is_demanded => {
            !expects_ca || left_secs > half_life_secs(present) / 2
        }
        _ => false,
    };
    if !is_quiet {
        log(&format!(
            "warning: cannot renew the certificate of {name}, which ends at {end}: {error}"
        ));
    }
    (present.clone(), retry_pause_secs(&error, left_secs))
}

/// The pause after a failed attempt. A certificate that the client refuses still counts towards
/// the limit of its family, and hourly attempts would reach that limit within eleven days.
fn retry_pause_secs(error: &CliError, left_secs: i64) -> i64 {
    let was_issued = matches!(error, CliError::UnusableCertificate(_));
    (left_secs / 10).min(if was_issued { (left_secs / 50).max(86_400) } else { 3_600 })
}

fn half_life_secs(certificate: &Identity) -> i64 {
    certificate.not_after() - renewal_time(certificate)
}

/// Whether the domain has no issuing CA, or is too old to have one.
fn lacks_ca(error: &ClientError) -> bool {
    let ClientError::Refused(refusal) = error else { return false };
    refusal.code == Code::Unimplemented
        || refusal.name == Exception::UnsupportedOperation.name()
        || refusal.cause() == Some(RefusalCause::NoIssuingCa)
}

#[cfg(test)]
mod tests {
    use conclave_pki::MaterialError;

    use super::*;

    #[test]
    fn unusable_certificates_do_not_fill_the_family() {
        const FAMILY_MAX: usize = 256;
        let unusable = CliError::UnusableCertificate(MaterialError::KeyMismatch);
        for half_life_days in [1, 15, 45, 199] {
            let (mut left_secs, mut attempts) = (half_life_days * 86_400, 0);
            while left_secs > 0 {
                left_secs -= retry_pause_secs(&unusable, left_secs).max(1);
                attempts += 1;
            }
            assert!(attempts < FAMILY_MAX, "{attempts} attempts in {half_life_days} days");
        }
        assert_eq!(retry_pause_secs(&CliError::NotDone(String::new()), 15 * 86_400), 3_600);
    }
}
