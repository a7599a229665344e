//! Audits the place of a restore drill. The drill opens all keys on the caller's machine, so the
//! caller first names the region of that machine.
//!
//! The node takes the caller's word: k operator shares open a backup anywhere.

use std::collections::BTreeSet;

use conclave_api::error::{RequestError, invalid, precondition};
use conclave_audit::parameters::Step;
use conclave_pki::RegionName;
use conclave_proto::v1::StartRestoreDrillRequest;
use conclave_seal::membership::Placement;
use conclave_store::View;

use crate::admin::procedure::AdminProcedure;
use crate::drill::request::{check_id, parse_shares, require_regions_level};
use crate::drill::scope::is_name;
use crate::hosted::records::Guards;

/// A request to open a backup in a region.
pub(crate) struct RestorePlan {
    id: String,
    region: RegionName,
    backup: String,
    domain_id: [u8; 16],
    shares: BTreeSet<u8>,
}

impl RestorePlan {
    pub(crate) fn parse(request: StartRestoreDrillRequest) -> Result<Self, RequestError> {
        let StartRestoreDrillRequest { id, region, backup, domain_id, shares } = request;
        check_id(&id)?;
        let region = region.parse().map_err(|error| invalid(format!("{error}")))?;
        let domain_id = domain_id.try_into().ok().filter(|_| is_name(&backup));
        let domain_id = domain_id
            .ok_or_else(|| invalid("a restore drill needs the ids of the backup and its domain"))?;
        Ok(Self { id, region, backup, domain_id, shares: parse_shares(&shares)? })
    }
}

/// Commits the audit entry that permits the caller to open the backup.
pub(crate) async fn start_restore_drill(
    procedure: &AdminProcedure<'_>,
    RestorePlan { id, region, backup, domain_id, shares }: RestorePlan,
) -> Result<(), RequestError> {
    let hosted = procedure.hosted;
    procedure.refresh().await?;
    require_regions_level(hosted, "--region")?;
    if domain_id != hosted.domain_id().0 {
        return Err(precondition(format!(
            "backup {backup} is of another domain, whose audit log must show the drill; call a node of that domain"
        )));
    }
    // The guard is read first, so a concurrent change of the regions fails the commit.
    let guard = hosted.replica.view().guard(&Placement::RECORD);
    let guards = Guards::from([(Placement::RECORD, guard)]);
    if let Some(placement) = hosted.placement().filter(|it| !it.allows(region.as_ref())) {
        let allowed: Vec<&str> = placement.regions().iter().map(String::as_str).collect();
        return Err(precondition(format!(
            "the domain does not allow its keys in the region {region}; run the drill on a machine in {}",
            allowed.join(" or ")
        )));
    }
    procedure.add_shares(shares);
    let parameters = [
        Step::Open.to_parameter(),
        ("drill", id),
        ("kind", "restore".to_owned()),
        ("region", region.to_string()),
        ("backup", backup),
    ];
    procedure
        .commit_result(guards, Vec::from_iter(hosted.note_manual_backup()), &parameters, &[])
        .await?;
    Ok(())
}
