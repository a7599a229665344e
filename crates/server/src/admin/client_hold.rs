//! The end of a *client hold*, and its report.
//!
//! A recovery can undo revocations. With `--hold-clients`, the txn of the recovery writes the record
//! `ClientHold`, and the KMS engine then refuses everybody but operators.
//!
//! - The hold is a public record, so a sealed node can report it. A refusal guards the record. A
//!   request without a hold needs no guard, because only the txn of a recovery begins a hold; so
//!   the hold costs other domains one lookup.
//! - The refusal stores no reply, so a retry with the same request id succeeds after the hold.
//! - Only the role `operator` passes. Letting key administrators pass would also admit one whose
//!   removal was undone. The operator shares are at hand, and give any missing role. The operators of
//!   a further account pass for everything but keys.
//! - A hold raises the feature level only on request. An older node must not join a held domain,
//!   but the raise ends the way back and can change the meaning of a `Deny`.

use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unfinished};
use conclave_proto::v1::AdmitClientsResponse;
use conclave_store::{Kind, RecordId, View, Write};
use tracing::info;

use crate::admin::procedure::{AdminProcedure, STEP_TIMEOUT};
use crate::execute::commit::wait_applied;
use crate::hosted::records::Guards;
use crate::node::domain_host::DomainHost;

/// How often a node compares its finding with the record.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(1);

const RECORD: RecordId = RecordId::singleton(Kind::ClientHold);

/// `conclave recover admit-clients`. Without a hold, the txn does not name the record, whose kind
/// an older node may not know.
pub(crate) async fn admit_clients(
    procedure: &AdminProcedure<'_>,
) -> Result<AdmitClientsResponse, RequestError> {
    let hosted = procedure.hosted;
    procedure.refresh().await?;
    let was_held = hosted.replica.view().digest(&RECORD).is_some();
    let writes = Vec::from_iter(was_held.then(|| Write::delete(RECORD)));
    let parameters = [("wasHeld", was_held.to_string())];
    let revision = procedure.commit_as_audited(Guards::new(), writes, &parameters).await?;
    let deadline = Instant::now() + STEP_TIMEOUT;
    wait_applied(hosted, revision.log_index.0, deadline).await.map_err(unfinished)?;
    report_hold(DomainHost::new(procedure.node, hosted)).await;
    info!(was_held, "clients are admitted");
    Ok(AdmitClientsResponse { was_held })
}

/// Keeps the finding `ClientsHeld` in step with the record.
pub(crate) async fn report_hold(DomainHost { node, hosted }: DomainHost) {
    hosted.report_hold(&node.findings);
}
