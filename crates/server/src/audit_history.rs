//! The rules for a *partial* node, which has yet to fetch older audit entries, and for the changes
//! that need a majority of complete nodes. `conclave_replica` fetches and verifies the entries.

use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unavailable};
use conclave_proto::record::Member;
use conclave_proto::{Feature, RefusalCause};
use conclave_replica::HistorySurvey;

use crate::findings::{FindingKind, Findings};
use crate::hosted::HostedDomain;

pub(crate) const HISTORY_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a change waits for members that lag, fetch or verify.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);
const JOB: &str = "fetch of the audit history";

impl HostedDomain {
    /// Refuses unless this node has all kept audit entries. A client then tries the next node.
    pub(crate) fn require_complete_history(&self) -> Result<(), RequestError> {
        self.require_history_from(0)
    }

    /// Refuses unless this node has all kept audit entries from the index `first` on.
    pub(crate) fn require_history_from(&self, first: u64) -> Result<(), RequestError> {
        let history = self.replica.history();
        if history.missing.iter().all(|gap| gap.end <= first) {
            return Ok(());
        }
        Err(unavailable(format!(
            "{} has yet to fetch {} older audit entries; ask another node, or see `conclave doctor`",
            self.name,
            history.missing_entries()
        )).because(RefusalCause::PartialHistory))
    }

    /// The answers of `voters`, unless a majority of them has the complete, verified history.
    pub(crate) async fn find_too_few_copies(&self, voters: &[Member]) -> Option<HistorySurvey> {
        // Below this level, no node is partial, and an older node cannot answer.
        if !Feature::PartialHistory.is_in(self.feature_level()) {
            return None;
        }
        let ids: Vec<u64> = voters.iter().map(|member| member.raft_id).collect();
        let survey = self.replica.survey_history(&ids, Instant::now() + SURVEY_TIMEOUT).await;
        (!survey.has_majority()).then_some(survey)
    }

    /// Keeps the findings in step with the replica.
    pub(crate) fn report_history(&self, findings: &Findings) {
        let missing = self.replica.history().missing_entries();
        let problem = (missing > 0).then(|| format!("{missing} older entries are not fetched yet"));
        findings.set(FindingKind::AuditHistoryPartial, "", problem);
        findings.set(FindingKind::JobFailing, JOB, self.replica.history_fetch_failure());
    }
}
