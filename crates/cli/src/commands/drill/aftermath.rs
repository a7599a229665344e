//! Runs the checks of `conclave doctor` before and after a failover drill.

use std::time::{Duration, Instant};

use conclave_analysis::drill::{Report, Verdict, find_new_problems};
use conclave_analysis::health::{Observation, Problem, run_checks};
use conclave_client::{Client, ClientError};
use conclave_proto::v1::{NodeStatus, StatusRequest};

use crate::time::now_ms;

/// How long a new problem may last, such as a target that still catches up.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The problems of the cluster at one time.
pub(super) struct Health {
    problems: Vec<Problem>,
    nodes: Vec<NodeStatus>,
}

impl Health {
    pub(super) async fn read(client: &Client) -> Result<Self, ClientError> {
        let began_ms = now_ms();
        let status = client.only_open().status(StatusRequest { local_only: false }).await?.value;
        let time_ms = began_ms..=now_ms();
        let seen = Observation { status, is_unproven: false, time_ms, client_expiry: None };
        let problems = run_checks(&seen).into_iter().flat_map(|(_, found)| found).collect();
        Ok(Self { problems, nodes: seen.status.nodes })
    }

    /// Fails the drill for each lasting problem that has appeared since.
    pub(super) async fn compare(&self, client: &Client, report: &mut Report) {
        let began = Instant::now();
        loop {
            let findings = self.describe_new_problems(client).await;
            if findings.is_empty() || began.elapsed() >= SETTLE_TIMEOUT {
                return findings.into_iter().for_each(|it| report.add_finding(Verdict::Failed, it));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn describe_new_problems(&self, client: &Client) -> Vec<String> {
        let after = match Self::read(client).await {
            Ok(after) => after,
            Err(error) => return vec![format!("the status after the drill is unknown: {error}")],
        };
        let describe =
            |it: Problem| format!("new since the drill: {}. Next: {}", it.message, it.next_step);
        let new = find_new_problems(&self.problems, after.problems, &self.nodes);
        new.into_iter().map(describe).collect()
    }
}
