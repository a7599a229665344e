//! The placement of a domain in flags and in output.

use clap::Args;
pub(crate) use conclave_analysis::health::placement_json;
use conclave_pki::RegionName;
use conclave_proto::record;
use conclave_proto::v1::PlacementStatus;
use conclave_seal::membership::{Placement, SurvivalGoal};

use crate::error::CliError;
use crate::output::printable;

/// The placement of a new domain.
#[derive(Debug, Args)]
pub(crate) struct InitialPlacement {
    /// The allowed regions: only nodes whose certificate names one of them get the root key.
    #[arg(long, value_delimiter = ',', value_name = "REGION,...")]
    regions: Vec<RegionName>,
    /// The loss that the domain must survive: zone, region or standby.
    #[arg(long, value_name = "GOAL", requires = "regions")]
    survive: Option<SurvivalGoal>,
    /// The region in which the leader stays.
    #[arg(long, value_name = "REGION", requires = "regions")]
    home: Option<RegionName>,
}

impl InitialPlacement {
    /// `None` without `--regions`.
    pub(crate) fn to_record(&self) -> Result<Option<record::Placement>, CliError> {
        if self.regions.is_empty() {
            return Ok(None);
        }
        let record = record::Placement {
            regions: self.regions.iter().map(ToString::to_string).collect(),
            survive: self.survive.map(|goal| goal.to_string()).unwrap_or_default(),
            home: self.home.as_ref().map(ToString::to_string).unwrap_or_default(),
            changed_ms: 0,
        };
        let placement = Placement::parse(&record).map_err(|it| CliError::Usage(it.to_string()))?;
        Ok(Some(placement.to_record()))
    }
}

/// The goal, whether it is met, and what to add, such as `zone: met. …`.
pub(crate) fn goal_line(placement: &PlacementStatus) -> String {
    let PlacementStatus { survive, goal_met, summary, advice, .. } = placement;
    printable(&match (survive.is_empty(), goal_met) {
        (true, _) => "none".to_owned(),
        (false, true) => format!("{survive}: met. {summary}"),
        (false, false) => format!("{survive}: NOT met. {summary} {advice}"),
    })
    .to_string()
}

/// Like [`goal_line`], but promises no survival during an outage. A node judges the goal by the
/// members, whether or not they run.
pub(crate) fn current_goal_line(placement: &PlacementStatus, has_quorum: bool) -> String {
    if has_quorum || !placement.goal_met || placement.survive.is_empty() {
        return goal_line(placement);
    }
    let goal = printable(&placement.survive);
    format!("{goal}: NO quorum now. The members meet the goal only while they all serve.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_goal_is_not_called_met_without_a_quorum() {
        for (survive, goal_met, has_quorum, expected) in [
            ("zone", true, true, "zone: met."),
            ("zone", true, false, "zone: NO quorum now."),
            ("zone", false, false, "zone: NOT met."),
            ("", true, false, "none"),
        ] {
            let survive = survive.to_owned();
            let placement = PlacementStatus { survive, goal_met, ..Default::default() };
            let line = current_goal_line(&placement, has_quorum);
            assert!(line.starts_with(expected), "{line}");
        }
    }
}
