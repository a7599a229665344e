//! The checked requests of a drill's controller.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use conclave_api::error::{RequestError, invalid, precondition};
use conclave_proto::record::DrillResult;
use conclave_proto::v1::{FinishDrillRequest, StartDrillRequest};
use conclave_proto::{DrillVerdict, Feature};
use conclave_seal::operator_share::OPERATOR_SHARES_MAX;

use crate::drill::scope::Scope;
use crate::hosted::HostedDomain;

/// The time from the start of a drill to the fault. Every target must get the record in this time.
pub(super) const DELAY_MS: RangeInclusive<u64> = 1_000..=60_000;
/// The duration of a fault. The survivors need 2 s to report a silent node as unreachable.
pub(super) const LEASE_MS: RangeInclusive<u64> = 3_000..=60_000;

/// A request to start a drill.
pub(crate) struct DrillPlan {
    pub(super) id: String,
    pub(super) kind: String,
    pub(super) target: String,
    pub(super) scope: Scope,
    pub(super) delay_ms: u64,
    pub(super) lease_ms: u64,
    pub(super) isolate: bool,
    pub(super) check_only: bool,
}

impl DrillPlan {
    pub(crate) fn parse(request: StartDrillRequest) -> Result<Self, RequestError> {
        let StartDrillRequest { id, kind, target, delay_ms, lease_ms, isolate, check_only } =
            request;
        check_id(&id)?;
        let scope = Scope::parse(&kind, &target)?;
        if !DELAY_MS.contains(&delay_ms) || !LEASE_MS.contains(&lease_ms) {
            return Err(invalid("a fault begins after 1 to 60 s, and lasts 3 to 60 s"));
        }
        Ok(Self { id, kind, target, scope, delay_ms, lease_ms, isolate, check_only })
    }
}

/// The result of a drill, as claimed by the controller.
pub(crate) struct ReportedResult {
    pub(super) result: DrillResult,
    /// The numbers of the operator shares that a restore has used.
    pub(super) shares: BTreeSet<u8>,
}

impl ReportedResult {
    pub(crate) fn parse(request: FinishDrillRequest) -> Result<Self, RequestError> {
        let result = request.result.unwrap_or_default();
        check_id(&result.id)?;
        let shares = parse_shares(&request.shares)?;
        let is_valid = ["leader", "node", "zone", "region", "restore"]
            .contains(&result.kind.as_str())
            && DrillVerdict::parse(&result.verdict).is_some()
            && result.report_sha256.len() == 32;
        match is_valid {
            true => Ok(Self { result, shares }),
            false => Err(invalid("a result needs a kind, a verdict and the SHA-256 of the report")),
        }
    }
}

/// Parses the numbers of operator shares.
pub(super) fn parse_shares(shares: &[u32]) -> Result<BTreeSet<u8>, RequestError> {
    let number = |x: &u32| u8::try_from(*x).ok().filter(|x| (1..=OPERATOR_SHARES_MAX).contains(x));
    let shares: Option<_> = shares.iter().map(number).collect();
    shares.ok_or_else(|| invalid("the number of an operator share is 1 to 16"))
}

/// Refuses `feature` while an older node may be a member. Such a node would refuse the result of a
/// drill of a region.
pub(super) fn require_regions_level(
    hosted: &HostedDomain,
    feature: &str,
) -> Result<(), RequestError> {
    match Feature::Regions.is_in(hosted.feature_level()) {
        true => Ok(()),
        false => Err(precondition(Feature::Regions.too_early(feature).to_string())),
    }
}

/// Checks the form of a drill's id.
pub(crate) fn check_id(id: &str) -> Result<(), RequestError> {
    match id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        true => Ok(()),
        false => Err(invalid("the id of a drill has 16 hexadecimal digits")),
    }
}
