//! Selects the targets of a drill. No I/O.

use std::collections::BTreeSet;

use conclave_api::error::{RequestError, invalid, precondition, unavailable};
use conclave_proto::v1::{NodeStatus, StatusResponse};

/// The longest name of a node, a zone or a region.
const NAME_BYTES_MAX: usize = 63;

/// The nodes that a drill takes away.
#[derive(Debug)]
pub(super) enum Scope {
    Leader,
    Node(String),
    /// Two regions may have a zone of the same name.
    Zone {
        region: Option<String>,
        zone: String,
    },
    Region(String),
}

impl Scope {
    /// The target of a zone is `ZONE` or `REGION/ZONE`. An older node finds no zone with a slash,
    /// but would ignore a separate field for the region, and take too many nodes away.
    pub(super) fn parse(kind: &str, target: &str) -> Result<Self, RequestError> {
        let name = |text: &str| is_name(text).then(|| text.to_owned());
        let scope = match (kind, target.split_once('/')) {
            ("leader", _) => target.is_empty().then_some(Self::Leader),
            ("node", _) => name(target).map(Self::Node),
            ("zone", None) => name(target).map(|zone| Self::Zone { region: None, zone }),
            ("zone", Some((region, zone))) => name(region)
                .zip(name(zone))
                .map(|(region, zone)| Self::Zone { region: Some(region), zone }),
            ("region", _) => name(target).map(Self::Region),
            _ => None,
        };
        scope.ok_or_else(|| {
            invalid("a drill takes the leader, or a node, a zone or a region by name")
        })
    }

    /// Whether the scope is a zone or a region.
    pub(super) fn is_place(&self) -> bool {
        matches!(self, Self::Zone { .. } | Self::Region(_))
    }

    /// The voters in the scope: at least one.
    pub(super) fn select<'a>(
        &self,
        status: &'a StatusResponse,
    ) -> Result<Vec<&'a NodeStatus>, RequestError> {
        let voters = || status.nodes.iter().filter(|node| node.is_voter());
        let targets: Vec<_> = voters().filter(|node| self.contains(node, status)).collect();
        let regions = regions_of(targets.iter().copied());
        let problem = match self {
            // Without a placement, a zone is only a name.
            Self::Zone { zone, .. } if regions.len() > 1 && status.placement.is_some() => format!(
                "the regions {} each have a zone {zone}; name one, as in `conclave drill zone {}/{zone}`",
                regions.join(", "),
                regions[0]
            ),
            _ if !targets.is_empty() => return Ok(targets),
            Self::Leader => return Err(unavailable("an election is running; retry")),
            Self::Node(name) => format!("{name} is no voter; see `conclave node list`"),
            Self::Zone { region: None, zone } => {
                format!("the zone {zone} has no voter; see `conclave node list`")
            }
            Self::Zone { region: Some(region), zone } => {
                format!("the zone {region}/{zone} has no voter; see `conclave node list`")
            }
            Self::Region(region) => match regions_of(voters()).join(", ").as_str() {
                "" => format!("the region {region} has no voter, and no voter has a region"),
                known => format!("the region {region} has no voter; the voters are in {known}"),
            },
        };
        Err(precondition(problem))
    }

    fn contains(&self, node: &NodeStatus, status: &StatusResponse) -> bool {
        match self {
            Self::Leader => node.id == status.leader,
            Self::Node(name) => node.id == *name,
            Self::Zone { region, zone } => {
                node.zone == *zone && region.as_ref().is_none_or(|region| node.region == *region)
            }
            Self::Region(region) => node.region == *region,
        }
    }
}

/// Whether `text` is short and printable enough for an audit entry.
pub(super) fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// The distinct regions, sorted.
fn regions_of<'a>(nodes: impl Iterator<Item = &'a NodeStatus>) -> Vec<&'a str> {
    let regions = nodes.map(|node| node.region.as_str()).filter(|region| !region.is_empty());
    regions.collect::<BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use conclave_proto::MemberRole;

    use super::*;

    /// The names of the targets, or the error.
    fn select(kind: &str, target: &str, has_placement: bool) -> String {
        let nodes = [
            ("n1", "eu", "a", MemberRole::Voter),
            ("n2", "eu", "b", MemberRole::Voter),
            ("n3", "us", "a", MemberRole::Voter),
            ("n4", "asia", "b", MemberRole::Admitted),
        ];
        let nodes = nodes.map(|(id, region, zone, role)| NodeStatus {
            id: id.to_owned(),
            region: region.to_owned(),
            zone: zone.to_owned(),
            role: role.as_str().to_owned(),
            ..NodeStatus::default()
        });
        let placement = has_placement.then(Default::default);
        let status = StatusResponse { nodes: nodes.into(), placement, ..Default::default() };
        match Scope::parse(kind, target).and_then(|scope| scope.select(&status)) {
            Ok(targets) => targets.iter().map(|it| it.id.as_str()).collect::<Vec<_>>().join(" "),
            Err(error) => error.message,
        }
    }

    #[test]
    fn a_scope_selects_voters_and_a_zone_is_part_of_one_region() {
        for (kind, target, expected) in [
            ("region", "eu", "n1 n2"),
            ("region", "asia", "the region asia has no voter; the voters are in eu, us"),
            ("zone", "b", "n2"),
            ("zone", "us/a", "n3"),
            ("zone", "us/b", "the zone us/b has no voter; see `conclave node list`"),
            (
                "zone",
                "a",
                "the regions eu, us each have a zone a; name one, as in `conclave drill zone eu/a`",
            ),
        ] {
            assert_eq!(select(kind, target, true), expected);
        }
        assert_eq!(select("zone", "a", false), "n1 n3");
    }

    #[test]
    fn a_malformed_target_is_refused() {
        let long = "a".repeat(NAME_BYTES_MAX + 1);
        for target in ["", "/a", "eu/", "e u", "\u{1b}[2J", &long] {
            assert!(Scope::parse("zone", target).is_err(), "{target}");
        }
        assert!(Scope::parse("region", "").is_err() && Scope::parse("restore", "eu").is_err());
    }
}
