//! The one way to change the record of the sweeps. See `conclave_kms::erasure`.

use std::time::Instant;

use conclave_api::error::{RequestError, unavailable};
use conclave_kms::erasure::{ErasureState, unwatched_until};
use conclave_store::{Revision, TxnBody, View};

use crate::execute::commit::{COMMIT_TIMEOUT, NextStep, commit_decision, wait_applied};
use crate::execute::system_events::SystemEvent;
use crate::hosted::HostedDomain;

/// Lets `change` edit the sweeps at the cluster time, and commits them with its audit entry. Repeats
/// after a conflict. Returns once this node has applied the txn, or with `None` if `change` declines.
pub(crate) async fn commit_sweeps(
    hosted: &HostedDomain,
    mut change: impl FnMut(&mut ErasureState, u64) -> Option<SystemEvent>,
) -> Result<Option<Revision>, RequestError> {
    let deadline = Instant::now() + COMMIT_TIMEOUT;
    let mut is_declined = false;
    let committed = commit_decision(hosted, None, deadline, |now_ms| {
        let view = hosted.replica.view();
        let guards = ErasureState::RECORDS.map(|id| (id, view.guard(&id))).into();
        let mut state = ErasureState::read(&view)?;
        drop(view);
        let before = state.sweeps.clone();
        let Some(event) = change(&mut state, now_ms) else {
            is_declined = true;
            return Err(unavailable("the sweeps have changed"));
        };
        let mut writes = Vec::from_iter((state.sweeps != before).then(|| state.sweeps.to_write()));
        writes.extend(state.unwatched_ms.is_none().then(|| unwatched_until(now_ms)));
        let body = TxnBody::new(now_ms, event.encrypt(hosted, now_ms)?);
        Ok(NextStep::Commit(TxnBody { guards, writes, ..body }, ()))
    });
    let revision = match committed.await {
        Err(_) if is_declined => return Ok(None),
        committed => committed?.revision,
    };
    wait_applied(hosted, revision.log_index.0, Instant::now() + COMMIT_TIMEOUT).await?;
    Ok(Some(revision))
}
