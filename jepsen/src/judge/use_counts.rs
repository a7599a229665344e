//! Checks the counters of limits on uses against the audit log.
//!
//! One key of each object has an alert with a limit. An alert changes no decision, so the other judges
//! need not know it, but it has the same counter and the same guard as a limit that denies.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use conclave_proto::audit::{Entry, Outcome};
use serde_json::json;

/// Low enough for most objects to reach it, at different times of a run.
pub(crate) const USES_MAX: usize = 12;
const SID: &str = "Counted";
const STEP_MS: u64 = 5 * 60_000;

/// The policy of a key whose uses count.
pub(crate) fn counting_policy(uses_max: usize) -> String {
    let condition = json!({ "NumericGreaterThanEquals": { "conclave:UsesInHour": uses_max } });
    let statements = json!([
        { "Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*" },
        { "Sid": SID, "Effect": "Alert", "Principal": "*", "Action": "kms:*", "Resource": "*", "Condition": condition },
    ]);
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

/// A fold over the audit log, with the step of each counted use of each key.
#[derive(Default)]
pub(crate) struct UseCounts(BTreeMap<String, Vec<u64>>);

impl UseCounts {
    /// Fails unless the entry has an alert exactly if enough uses have committed before it.
    pub(crate) fn check(&mut self, entry: &Entry) -> Result<()> {
        let counted =
            entry.checks.iter().find(|it| it.values.iter().any(|value| value.key.ends_with(SID)));
        let Some(check) = counted.filter(|_| entry.outcome() == Outcome::Success) else {
            return Ok(());
        };
        let step = entry.time_ms / STEP_MS;
        let steps = self.0.entry(check.resource.clone()).or_default();
        let uses = steps.iter().filter(|earlier| **earlier + 12 >= step).count();
        let has_alert = entry.parameters.iter().any(|pair| pair.name == "Alert");
        ensure!(
            has_alert == (uses >= USES_MAX),
            "{} follows {uses} uses of its key, and its alert is {has_alert}",
            entry.request_id
        );
        steps.push(step);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::{AccessCheck, ConditionValue, Pair};

    use super::*;

    #[test]
    fn an_early_alert_and_a_missing_alert_are_both_found() {
        let values = vec![ConditionValue { key: SID.to_owned(), values: Vec::new() }];
        let checks = vec![AccessCheck { values, ..Default::default() }];
        let plain = Entry { checks, outcome: Outcome::Success.into(), ..Default::default() };
        let alert = Pair { name: "Alert".to_owned(), ..Default::default() };
        let alerted = Entry { parameters: vec![alert], ..plain.clone() };
        let mut counts = UseCounts::default();
        for _ in 0..USES_MAX {
            assert!(counts.check(&alerted).is_err() && counts.check(&plain).is_ok());
        }
        assert!(counts.check(&plain).is_err() && counts.check(&alerted).is_ok());
    }
}
