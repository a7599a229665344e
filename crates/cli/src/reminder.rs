//! Reminds a person at a terminal to renew their own certificate. It reads only their files.

use std::io::{self, IsTerminal};

use conclave_kms::access::LIFETIME_SECONDS;
use conclave_kms::calendar::{Facts, OwnCertificate, list_ends};
use conclave_pki::TlsMaterial;
use conclave_pki::issuing::{issue_time, renewal_time};

use crate::app::App;
use crate::output::Format;
use crate::service;
use crate::time::{now_ms, utc};
use crate::tls_files::load_tls;

/// Call it after the command, which may have renewed the certificate.
pub(crate) fn remind_of_renewal(app: &App) {
    if app.output() == Format::Json || service::has_begun() || !io::stderr().is_terminal() {
        return;
    }
    // A command that needs the files reports their problems, and a pipe can be read only once.
    let Ok(files) = app.tls_files() else { return };
    if [&files.ca, &files.cert, &files.key].iter().all(|path| path.is_file())
        && let Ok(tls) = load_tls(&files)
        && let Some(text) = describe_due_renewal(&tls, now_ms())
    {
        app.print_warning(&format!("warning: {text}"));
    }
}

/// A certificate is due halfway, so that its owner can always stay away for half of its lifetime.
///
/// That needs an issuing CA, and the files of a first certificate do not show one. But only a cluster
/// with an issuing CA gives its first certificates the longest lifetime of that CA's terms.
fn describe_due_renewal(tls: &TlsMaterial, now_ms: u64) -> Option<String> {
    let identity = tls.identity();
    let lifetime = identity.not_after() - issue_time(identity);
    let is_halfway = (identity.is_from_issuing_ca()
        || lifetime == i64::from(*LIFETIME_SECONDS.end()))
        && identity.not_after() < tls.issuer_expiry().not_after
        && (now_ms / 1000).cast_signed() >= renewal_time(identity);
    let facts = Facts { now_ms, own: Some(OwnCertificate::of(tls)), ..Facts::default() };
    let rows = list_ends(&facts);
    let row = rows.iter().find(|row| row.is_due(now_ms) || is_halfway && !row.serial.is_empty())?;
    Some(format!("{} ends at {}; {}", row.title, utc(row.end_ms), row.remedy))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "tests look at secrets")]

    use std::time::{Duration, UNIX_EPOCH};

    use conclave_input::time::DAY_MS;
    use conclave_pki::issuing::{IssuingCa, IssuingChain, IssuingKey, RenewalRequest, Terms};
    use conclave_pki::{
        CertificateAuthority, CertificateRequest, IdentityKind, create_ca, create_request,
    };

    use super::*;

    const START_MS: u64 = 1_800_000_000_000;

    #[test]
    fn a_certificate_is_due_halfway_unless_its_cluster_may_lack_an_issuing_ca() {
        let start = UNIX_EPOCH + Duration::from_millis(START_MS);
        let files = create_ca(&"test".parse().unwrap(), 3_650, start).unwrap();
        let root = CertificateAuthority::from_issued(&files).unwrap();
        let load = |chain: &str, key: &str| {
            let ca = files.certificate_pem.as_bytes();
            TlsMaterial::from_pem(
                ca,
                chain.as_bytes(),
                key.as_bytes(),
                &[IdentityKind::Client],
                start,
            )
            .unwrap()
        };
        let issued = root.issue_client(&"ada".parse().unwrap(), 398, start).unwrap();
        let first = load(&issued.certificate_pem, issued.key_pem.expose());

        let issued = root.issue_client(&"ada".parse().unwrap(), 365, start).unwrap();
        let by_hand = load(&issued.certificate_pem, issued.key_pem.expose());

        let key = IssuingKey::generate().unwrap();
        let request = CertificateRequest::from_pem(&key.ca_request().unwrap()).unwrap();
        let chain = root.sign_issuing_ca(&request, false, 1_000, start).unwrap();
        let ca = IssuingCa { key, chain: IssuingChain::parse(&chain).unwrap() };
        let new = create_request().unwrap();
        let serial = &first.identity().lineage().next_serial([1; 6]).unwrap();
        let terms = Terms { serial, now: (START_MS / 1000).cast_signed(), lifetime: 398 * 86_400 };
        let request = RenewalRequest::parse(&new.request_pem).unwrap();
        let renewed = ca.renew(first.identity(), &request, terms).unwrap();
        let renewed = load(&renewed.chain_pem, new.key_pem.expose());

        for (tls, last_quiet_day) in [(by_hand, 334), (first, 198), (renewed, 198)] {
            let on_day = |day: u64| describe_due_renewal(&tls, START_MS + day * DAY_MS);
            assert_eq!(on_day(last_quiet_day), None);
            let text = on_day(last_quiet_day + 2).unwrap();
            assert!(text.contains("run `conclave certificate renew` as ada"), "{text}");
        }
    }
}
