//! Renews the node's certificate with a new key, and moves the node's connections.
//!
//! The renewal is a request of the node itself, which needs the keyring and a quorum. The node
//! stores the new certificate before it uses the certificate. Peers close a connection when its
//! certificate ends, so the node dials them again right after a renewal.
//!
//! A restore or a promotion may have lost the record of the node's certificate. Unless the recovery has
//! recorded it again, the node renews an earlier certificate that the domain knows.

#![expect(clippy::disallowed_methods, reason = "saves the node's renewed TLS key")]

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_kms::certificates::{CertificateRefusal, CertificateStatus};
use conclave_kms::{Caller, Refusal, Request, Response};
use conclave_pki::issuing::issue_time;
use conclave_pki::{BACKDATED_SECS, Identity, TlsMaterial, create_request};
use conclave_proto::v1::SealedCause;
use tracing::{info, warn};
use zeroize::Zeroizing;

use super::issuing_ca::{CaReader, CaTerms, now_secs, utc};
use super::schedule::{is_due, retry_pause};
use crate::certificates::check::local_status;
use crate::data_dir::renewed_tls;
use crate::execute::request::commit_request;
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::node::Node;
use crate::node::domain_host::DomainHost;

/// Small against the shortest lifetime, 10 seconds.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn run_renewals(DomainHost { node, hosted }: DomainHost) {
    let mut reader = CaReader::default();
    let mut attempts = Attempts::new(node.certificates.active().material.identity(), None);
    let mut is_deleted = false;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let (active, ca) = (node.certificates.active(), reader.read(&hosted));
        let present = active.material.identity();
        let is_other = *attempts.present != *present;
        if is_other && (present.is_from_issuing_ca() || attempts.present.is_from_issuing_ca()) {
            hosted.replica.reconnect();
        }
        if is_other || attempts.ca != ca {
            // Only the pause after a success also holds for the next certificate.
            let is_successor =
                attempts.is_done && present.is_from_issuing_ca() && attempts.ca == ca;
            let not_before = attempts.not_before.filter(|_| is_successor);
            attempts = Attempts { not_before, ..Attempts::new(present, ca) };
        }
        let problem = if !hosted.is_open() && hosted.obstacle() == SealedCause::Removed {
            is_deleted = is_deleted || delete_file(&node).await;
            (!is_deleted).then(|| "this removed node cannot delete its renewed key".to_owned())
        } else {
            is_deleted = false;
            attempts.advance(&node, &hosted, &active.material).await
        };
        node.findings.set(FindingKind::RenewalFailing, "", problem);
    }
}

/// The attempts to renew one certificate under one state of the CA.
struct Attempts {
    present: Arc<Identity>,
    ca: Option<CaTerms>,
    not_before: Option<Instant>,
    is_done: bool,
    failures: u32,
    last_failure: Option<Failure>,
    /// A certificate that the node could not yet store or accept. The next attempt uses it again,
    /// because a family holds only so many unexpired certificates.
    unused: Option<NewCertificate>,
}

struct NewCertificate {
    /// The contents of the renewed file.
    contents: Arc<Zeroizing<String>>,
    serial: String,
    parent: Arc<Identity>,
    /// From the start of the validity to the middle of the life, in Unix seconds.
    fresh: Range<i64>,
    not_after: i64,
}

struct Failure {
    reason: String,
    /// An election or a restart explains the failure, and the next attempt may work.
    may_pass: bool,
}

impl Failure {
    fn lasting(reason: impl std::fmt::Display) -> Self {
        Self { reason: reason.to_string(), may_pass: false }
    }
}

impl Attempts {
    fn new(present: &Identity, ca: Option<CaTerms>) -> Self {
        Self {
            present: Arc::new(present.clone()),
            ca,
            not_before: None,
            is_done: false,
            failures: 0,
            last_failure: None,
            unused: None,
        }
    }

    /// Renews if the time has come. Returns the detail of the finding, if there is a problem.
    async fn advance(
        &mut self,
        node: &Node,
        hosted: &HostedDomain,
        material: &TlsMaterial,
    ) -> Option<String> {
        let (now, end) = (now_secs(hosted), self.present.not_after());
        let is_late = now > material.expiry().renew_after;
        let describe = |reason: &str| format!("the certificate ends at {}: {reason}", utc(end));
        // The txn of a recovery may record the certificate, and must not meet a renewal.
        if !hosted.is_open() || hosted.awaits_recovery_txn() {
            let is_expected =
                self.ca.map_or(self.present.is_from_issuing_ca(), |it| it.renews_nodes());
            return (is_late && is_expected).then(|| describe("only an open node renews"));
        }
        let life = issue_time(&self.present)..=end;
        // A node that is behind may lack the record too.
        let is_lost = || {
            matches!(local_status(node, &self.present), Ok(CertificateStatus::Unrecorded))
                && hosted.replica.has_quorum()
        };
        let ca = self.ca.filter(|ca| is_due(&life, ca, now) || ca.renews_nodes() && is_lost())?;
        // Without a quorum, an attempt could only wait for its timeout.
        if !hosted.replica.has_quorum() && self.last_failure.as_ref().is_none_or(|it| it.may_pass) {
            return is_late.then(|| describe("this node has no quorum"));
        }
        if self.not_before.is_none_or(|at| Instant::now() >= at) {
            let renewed = self.renew(node, hosted, now).await;
            self.record(renewed, &ca, now_secs(hosted));
        }
        let failure = self.last_failure.as_ref().filter(|it| is_late || !it.may_pass)?;
        Some(describe(&failure.reason))
    }

    fn record(&mut self, renewed: Result<(), Failure>, ca: &CaTerms, now: i64) {
        self.is_done = renewed.is_ok();
        let pause = match &renewed {
            // A guard against clocks that make each new certificate look due.
            Ok(()) => Duration::from_secs((ca.node_lifetime / 4).min(60).unsigned_abs()),
            Err(Failure { reason, .. }) => {
                if self.last_failure.as_ref().is_none_or(|last| last.reason != *reason) {
                    warn!(reason, "cannot renew this node's certificate, trying again");
                }
                self.failures = self.failures.saturating_add(1);
                retry_pause(self.failures, self.present.not_after(), now)
            }
        };
        self.not_before = Some(Instant::now() + pause);
        self.last_failure = renewed.err();
    }

    async fn renew(&mut self, node: &Node, hosted: &HostedDomain, now: i64) -> Result<(), Failure> {
        let new = match self.unused.take().filter(|unused| unused.fresh.contains(&now)) {
            Some(unused) => unused,
            None => request_certificate(node, hosted, &self.present).await?,
        };
        let data_dir = node.config.data_dir.clone();
        let contents = Arc::clone(&new.contents);
        let parent = Arc::clone(&new.parent);
        let store = async move {
            let put = move || renewed_tls::put(&data_dir, contents.as_bytes(), &parent);
            let stored = tokio::task::spawn_blocking(put).await.map_err(|it| it.to_string())?;
            stored.map_err(|error| format!("cannot store the new certificate: {error}"))
        };
        if let Err(reason) = node.certificates.install_renewed(new.contents.as_bytes(), store).await
        {
            self.unused = Some(new);
            return Err(Failure::lasting(reason));
        }
        info!(serial = new.serial, not_after = new.not_after, "renewed this node's certificate");
        Ok(())
    }
}

/// Generates a key, and commits the issuance of its certificate.
async fn request_certificate(
    node: &Node,
    hosted: &HostedDomain,
    present: &Arc<Identity>,
) -> Result<NewCertificate, Failure> {
    let heading = node.certificates.renewed_heading().await.map_err(Failure::lasting)?;
    let generated = create_request().map_err(Failure::lasting)?;
    let mut parent = Arc::clone(present);
    let mut reply = commit_renewal(node, hosted, &parent, &generated.request_pem).await?;
    for earlier in earlier_certificates(node, present, now_secs(hosted)).await {
        // Any other refusal is final, above all a revocation.
        if !matches!(reply, Err(Refusal::Certificate(CertificateRefusal::Unrecorded { .. }))) {
            break;
        }
        parent = Arc::new(earlier);
        reply = commit_renewal(node, hosted, &parent, &generated.request_pem).await?;
    }
    let Response::RenewCertificate(issued) = reply.map_err(Failure::lasting)? else {
        return Err(Failure::lasting("the renewal has a response of another operation"));
    };
    let contents =
        [heading.as_str(), issued.chain_pem.as_str(), generated.key_pem.expose()].concat();
    let not_after = (issued.not_after_ms / 1000).cast_signed();
    let now = now_secs(hosted);
    Ok(NewCertificate {
        contents: Arc::new(Zeroizing::new(contents)),
        serial: issued.serial,
        parent,
        fresh: now - BACKDATED_SECS..now.midpoint(not_after),
        not_after,
    })
}

async fn commit_renewal(
    node: &Node,
    hosted: &HostedDomain,
    parent: &Arc<Identity>,
    request_pem: &str,
) -> Result<Result<Response, Refusal>, Failure> {
    let request = Request::renew_own_certificate(Arc::clone(parent), request_pem);
    let request = request.map_err(Failure::lasting)?;
    let caller = Caller::node(&hosted.name);
    let counters = &node.request_counters;
    let committed = commit_request(hosted, counters, &caller, Duration::ZERO, &request, None).await;
    Ok(committed.map_err(|it| Failure { reason: it.message, may_pass: true })?.reply)
}

/// The unexpired ancestors of `present` that the node still has, the newest first.
async fn earlier_certificates(node: &Node, present: &Identity, now: i64) -> Vec<Identity> {
    let data_dir = node.config.data_dir.clone();
    let read = move || renewed_tls::previous_certificate(&data_dir);
    let previous = tokio::task::spawn_blocking(read).await.unwrap_or_default();
    // From memory, because the configured files may be on a mount that hangs.
    let configured = node.certificates.configured_identity().await.ok();
    let mut earlier: Vec<Identity> = previous.into_iter().chain(configured).collect();
    earlier.retain(|it| it.lineage().may_precede(present.lineage()) && now <= it.not_after());
    earlier
}

/// Whether the renewed file is gone.
async fn delete_file(node: &Node) -> bool {
    let data_dir = node.config.data_dir.clone();
    let deleted = tokio::task::spawn_blocking(move || renewed_tls::delete(&data_dir)).await;
    matches!(deleted, Ok(Ok(())))
}
