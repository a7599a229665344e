//! The result of a check, and its part in the audit entry.

use conclave_policy::{ConditionKey, Context, Outcome, Verdict, time_zone_data_version};
use conclave_proto::audit::ConditionValue;

use super::limits::Match;
use crate::model::access::MEMBER_REGION;

/// The verdict on a check, with the inputs.
pub(super) struct Evaluation {
    pub(super) verdict: Verdict,
    /// Empty if the policies deny the check whatever the counts are.
    pub(super) matches: Vec<Match>,
    pub(super) context: Context,
    pub(super) approvals: u32,
    pub(super) reads_schedules: bool,
    pub(super) member_region: Option<String>,
}

impl Evaluation {
    pub(super) fn is_allowed(&self) -> bool {
        self.verdict.outcome == Outcome::Allow
    }

    pub(super) fn is_denied_by_limit(&self) -> bool {
        self.matches.iter().any(|found| found.denial().is_some())
    }

    pub(super) fn reads_approvals(&self) -> bool {
        !self.context.get(&ConditionKey::Approvals).is_empty()
    }

    pub(super) fn audit_values(&self) -> Vec<ConditionValue> {
        let mut kept = Vec::new();
        for (key, values) in self.context.iter() {
            kept.push(ConditionValue { key: key.to_string(), values: values.to_vec() });
        }
        kept.extend(self.matches.iter().filter_map(Match::audit_value));
        if self.reads_schedules {
            // During an upgrade, nodes can have different time zone rules.
            let values = vec![time_zone_data_version().to_owned()];
            kept.push(ConditionValue { key: "(time zone data)".to_owned(), values });
        }
        if let Some(region) = self.member_region.clone() {
            kept.push(ConditionValue { key: MEMBER_REGION.to_owned(), values: vec![region] });
        }
        kept
    }

    /// The statements that decided, for the audit entry.
    pub(super) fn into_reasons(self) -> Vec<String> {
        match self.verdict.outcome {
            Outcome::ImplicitDeny(_) => vec!["default:deny".to_owned()],
            Outcome::Allow | Outcome::ExplicitDeny(_) => self.verdict.decided_by,
        }
    }
}
