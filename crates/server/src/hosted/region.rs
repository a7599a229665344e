//! The two sources of this node's region: the certificate, and the member record.
//!
//! Policies decide by the region, so a new certificate alone must not change the region. Each
//! opening stores both regions in the file `region`. A later start with a certificate of any third
//! region leaves the node sealed.
//!
//! The regions of an open node differ between `conclave node set-region` and the restart, and after
//! a change of the certificate under a version without the file. A Deny then applies under both.
//!
//! A member whose certificate names no allowed region stays sealed in any case.

use std::sync::Arc;

use conclave_proto::record::Member;
use conclave_proto::seal::NodeRegions;
use conclave_proto::v1::{PlacementStatus, SealedCause};
use conclave_seal::Roster;
use conclave_seal::membership::Placement;
use conclave_store::{ReadError, View};
use tracing::{error, warn};

use crate::data_dir::domain::DomainDir;
use crate::data_dir::error::DataDirError;
use crate::hosted::HostedDomain;

impl HostedDomain {
    /// The allowed regions and the survival goal, as applied here. `None`: any region.
    pub(crate) fn placement(&self) -> Option<Placement> {
        Placement::read(&self.replica.view())
    }

    /// The placement, and whether the members meet its goal.
    pub(crate) fn placement_status(&self) -> Result<Option<PlacementStatus>, ReadError> {
        let Some(placement) = self.placement() else { return Ok(None) };
        let threshold = self.share_epochs()?.map_or(0, |epochs| epochs.newest().threshold);
        Ok(Some(placement.assess(self.roster()?.voters(), threshold.into())))
    }

    /// Applies the current placement to the connections with other nodes.
    pub(crate) fn refresh_allowed_regions(&self) {
        self.credentials.regions.refresh(|| self.placement());
    }

    /// Wipes the keys of a member outside the allowed regions. Such a member can open only if the
    /// records on its disk were older than the placement. A learner is exempt, because a learner
    /// passes through the placements from before its admission.
    pub(crate) fn seal_if_foreign(&self) {
        if self.credentials.regions.check(&self.name, &self.region).is_ok() || !self.holds_root() {
            return;
        }
        let checked =
            check_allowed(&self.replica.view(), self.dir.raft_id, &self.name, &self.region);
        if let Err(reason) = checked {
            error!(reason, "all keys wiped");
            self.wipe_by_operator();
            self.set_obstacle(SealedCause::OtherRegion, reason);
        }
    }

    /// This node's entry in the members record, as applied here.
    pub(crate) fn own_member(&self) -> Result<Option<Member>, ReadError> {
        find_member(&self.replica.view(), self.dir.raft_id)
    }

    /// The region in the member record of `view`, if the certificate has another region. Every
    /// decision asks, so the result is cached until the record changes.
    pub(crate) fn other_region(&self, view: &impl View) -> Result<Option<Arc<str>>, ReadError> {
        let digest = view.digest(&Roster::RECORD);
        let cached = self.other_region.read().clone();
        if cached.0 == digest {
            return Ok(cached.1);
        }
        let Some(member) = find_member(view, self.dir.raft_id)? else { return Ok(cached.1) };
        let other = (member.region != self.region).then(|| Arc::from(member.region));
        *self.other_region.write() = (digest, other.clone());
        Ok(other)
    }

    /// Stores the regions that the next start accepts. Call this method only with the root key.
    pub(crate) fn save_regions(&self) -> Result<(), DataDirError> {
        let certificate = self.region.clone();
        // The file keeps its last content while the record is unreadable.
        let Ok(member) = self.own_member() else { return Ok(()) };
        let member = member.map_or_else(|| certificate.clone(), |it| it.region);
        let regions = NodeRegions { certificate, member };
        if self.dir.regions().ok().flatten().as_ref() == Some(&regions) {
            return Ok(());
        }
        self.dir.put_regions(&regions)
    }
}

/// Checks that the node `name` may open with a certificate of `region`.
///
/// # Errors
/// The reason for the status, with the next steps.
pub(crate) fn check_region(
    dir: &DomainDir,
    view: &impl View,
    (name, region): (&str, &str),
) -> Result<(), String> {
    check_allowed(view, dir.raft_id, name, region)?;
    // A crash can leave the file older than the record.
    let member = find_member(view, dir.raft_id).map_err(|error| error.to_string())?;
    if member.is_some_and(|member| member.region == region) {
        return Ok(());
    }
    match dir.regions() {
        Ok(saved) => check_saved(saved.as_ref(), name, region),
        Err(error) => {
            warn!(%error, "cannot compare the certificate's region with the last start");
            Ok(())
        }
    }
}

/// Checks a member against the placement. A node with a pending recovery is no member yet, and
/// its recovery checks the region.
fn check_allowed(view: &impl View, raft_id: u64, name: &str, region: &str) -> Result<(), String> {
    let Some(placement) = Placement::read(view).filter(|it| !it.allows(region)) else {
        return Ok(());
    };
    let Some(member) = find_member(view, raft_id).map_err(|error| error.to_string())? else {
        return Ok(());
    };
    let allowed: Vec<&str> = placement.regions().iter().map(String::as_str).collect();
    Err(format!(
        "its certificate has {}, but the allowed regions are {}. Restart {name} with a certificate that has {}",
        describe(region),
        allowed.join(", "),
        describe(&member.region),
    ))
}

/// Compares `region` with the file `region` alone.
pub(crate) fn check_saved(
    saved: Option<&NodeRegions>,
    name: &str,
    region: &str,
) -> Result<(), String> {
    match saved {
        Some(saved) if saved.certificate != region && saved.member != region => Err(format!(
            "its certificate has {}, but the member has {1}, and policies depend on the region. Restart it with a certificate that has {1}. To change the region, then run `{2}`",
            describe(region),
            describe(&saved.member),
            set_region_command(name, region),
        )),
        _ => Ok(()),
    }
}

/// Names a region in a sentence.
pub(crate) fn describe(region: &str) -> String {
    match region {
        "" => "no region".to_owned(),
        region => format!("the region {region}"),
    }
}

pub(crate) fn set_region_command(name: &str, region: &str) -> String {
    match region {
        "" => format!("conclave node set-region {name} --no-region"),
        region => format!("conclave node set-region {name} --region {region}"),
    }
}

fn find_member(view: &impl View, raft_id: u64) -> Result<Option<Member>, ReadError> {
    Ok(Roster::read(view)?.and_then(|roster| roster.voter(raft_id).cloned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_accepts_only_the_last_certificate_and_the_member_record() {
        for (certificate, member, accepted) in [
            ("eu", "eu", vec!["eu"]),
            ("", "", vec![""]),
            ("", "eu", vec!["", "eu"]),
            ("us", "eu", vec!["eu", "us"]),
        ] {
            let saved = NodeRegions { certificate: certificate.into(), member: member.into() };
            let mut regions = vec!["", "eu", "us", "asia"];
            regions.retain(|region| check_saved(Some(&saved), "n1", region).is_ok());
            assert_eq!(regions, accepted, "{saved:?}");
        }
        assert_eq!(check_saved(None, "n1", "asia"), Ok(()));
    }
}
