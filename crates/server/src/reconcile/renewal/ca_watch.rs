//! Reports that renewals end: the issuing CA is near its end, or no longer renews certificates that
//! are in use. The leader reports for the domain, and each node for its own certificate.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use conclave_api::error::RequestError;
use conclave_kms::certificates::read_certificates;
use conclave_pki::Identity;
use conclave_proto::CertificateState;
use conclave_proto::v1::CertificateInfo;

use super::issuing_ca::{CaReader, CaTerms, now_secs, utc};
use crate::admin::drain::is_leader;
use crate::execute::decide::look_up;
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::node::domain_host::DomainHost;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two scans of the inventory, which only a retired CA needs.
const SCAN_INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn watch_issuing_ca(DomainHost { node, hosted }: DomainHost) {
    let mut reader = CaReader::default();
    let mut last_scan = None::<(Instant, Option<String>)>;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let (ca, now) = (reader.read(&hosted), now_secs(&hosted));
        let own =
            ca.and_then(|ca| describe_own(node.certificates.active().material.identity(), &ca));
        node.findings.set(FindingKind::IssuingCaEnding, "node", own);

        let ca = ca.filter(|_| hosted.is_open() && is_leader(&hosted));
        if !ca.is_some_and(|ca| ca.is_retired && now <= ca.expiry.not_after) {
            last_scan = None;
        } else if last_scan.as_ref().is_none_or(|(at, _)| at.elapsed() >= SCAN_INTERVAL)
            && let Ok(ends) = find_stranded_clients(&hosted, now).await
        {
            last_scan = Some((Instant::now(), describe_stranded(&ends)));
        }
        let stranded = last_scan.as_ref().and_then(|(_, found)| found.as_ref());
        node.findings.set(FindingKind::IssuingCaEnding, "clients", stranded);

        let ending = ca.filter(|ca| !ca.is_retired && now > ca.expiry.renew_after).map(|ca| {
            format!("the issuing CA and all its certificates end at {}", utc(ca.expiry.not_after))
        });
        node.findings.set(FindingKind::IssuingCaEnding, "ca", ending);
    }
}

fn describe_own(own: &Identity, ca: &CaTerms) -> Option<String> {
    let cause = if ca.is_retired { "is retired" } else { "renews no node certificates" };
    (own.is_from_issuing_ca() && !ca.renews_nodes()).then(|| {
        format!(
            "the issuing CA {cause}, and this node's certificate ends at {}",
            utc(own.not_after())
        )
    })
}

fn describe_stranded(ends_ms: &[u64]) -> Option<String> {
    let first = utc((ends_ms.iter().min()? / 1000).cast_signed());
    Some(format!(
        "the issuing CA is retired, and its certificates are in use by {} of the clients; the \
         first ends at {first}",
        ends_ms.len()
    ))
}

/// The end of each client's newest certificate, if that certificate is valid and from the issuing
/// CA. The newest certificate is the last to have come into use.
async fn find_stranded_clients(hosted: &HostedDomain, now: i64) -> Result<Vec<u64>, RequestError> {
    let (mut newest, mut after) = (BTreeMap::<String, CertificateInfo>::new(), None);
    loop {
        let (page, next) = look_up(hosted, |ctx| {
            ctx.now_ms = now.unsigned_abs() * 1000;
            read_certificates(ctx, after.as_ref())
        })?;
        let is_used =
            |it: &CertificateInfo| it.is_in(CertificateState::Valid) && it.first_use_ms != 0;
        for used in page.into_iter().filter(|it| it.kind == "client" && is_used(it)) {
            if newest.get(&used.name).is_none_or(|known| known.first_use_ms < used.first_use_ms) {
                newest.insert(used.name.clone(), used);
            }
        }
        if next.is_none() {
            let stranded = newest.into_values().filter(|it| it.issued_by_domain);
            return Ok(stranded.map(|it| it.not_after_ms).collect());
        }
        after = next;
        tokio::task::yield_now().await;
    }
}
