//! The domain's issuing CA, as this node's records have it.

use std::time::{Duration, UNIX_EPOCH};

use conclave_kms::certificates::read_issuing_ca;
use conclave_pki::Expiry;
use conclave_pki::issuing::IssuingChain;
use conclave_proto::CaState;
use conclave_store::{BlobDigest, Kind, RecordId, View};

use crate::execute::decide::look_up;
use crate::hosted::HostedDomain;

/// The facts of an issuing CA that was enabled at some time. Times are Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CaTerms {
    pub(super) is_retired: bool,
    pub(super) expiry: Expiry,
    /// In seconds. 0: the CA renews no node certificates.
    pub(super) node_lifetime: i64,
    /// When operators last enabled or retired the CA.
    pub(super) changed_at: i64,
}

impl CaTerms {
    pub(super) fn renews_nodes(&self) -> bool {
        !self.is_retired && self.node_lifetime != 0
    }
}

/// Decrypts the CA's record only after a change.
#[derive(Default)]
pub(super) struct CaReader {
    digest: Option<BlobDigest>,
    terms: Option<CaTerms>,
}

impl CaReader {
    /// `None` if the domain has never had an issuing CA. A sealed node keeps what it has last read.
    pub(super) fn read(&mut self, hosted: &HostedDomain) -> Option<CaTerms> {
        let digest = hosted.replica.view().digest(&RecordId::singleton(Kind::IssuingCa));
        if digest != self.digest
            && let Ok(ca) = look_up(hosted, read_issuing_ca)
        {
            self.digest = digest;
            self.terms = IssuingChain::parse(&ca.chain_pem).ok().map(|chain| CaTerms {
                is_retired: !ca.is_in(CaState::Active),
                expiry: Expiry::new(*chain.validity().start(), *chain.validity().end()),
                node_lifetime: ca.node_lifetime_seconds.into(),
                changed_at: (ca.changed_ms / 1000).cast_signed(),
            });
        }
        self.terms
    }
}

/// The cluster time in Unix seconds, which also dates new certificates. Falls back on the own clock.
pub(super) fn now_secs(hosted: &HostedDomain) -> i64 {
    let now_ms = hosted.replica.now_ms().unwrap_or_else(|| hosted.replica.own_clock_ms());
    (now_ms / 1000).cast_signed()
}

/// The time for a finding, in RFC 3339.
pub(super) fn utc(secs: i64) -> String {
    /// The end of the year 9999, the last time that X.509 and RFC 3339 can write.
    const SECS_MAX: i64 = 253_402_300_799;
    let since = Duration::from_secs(secs.clamp(0, SECS_MAX).unsigned_abs());
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since).to_string()
}
