//! Writes the batches of several nodes as one log entry, and returns each node its own outcomes.

use std::sync::Arc;
use std::time::Instant;

use conclave_proto::store::{Batch, command};
use tokio::sync::oneshot;

use super::write::check_caller;
use crate::core::Core;
use crate::merger::{AppliedCommand, MERGE_WAIT_MAX, Proposal, WriteError, append_batch};
use crate::network::PeerCaller;
use crate::tasks::spawn_job;
use crate::types::ApplyReply;

impl Core {
    /// Like [`Self::write_command`], but the log entry may have further batches.
    pub(super) async fn write_batch(
        self: &Arc<Self>,
        batch: Batch,
        caller: Option<PeerCaller>,
    ) -> Result<AppliedCommand, WriteError> {
        let (reply, result) = oneshot::channel();
        match self.offer_for_merge(Proposal { batch, caller, reply }) {
            Some(alone) => self.write_command(command::Op::Batch(alone.batch), alone.caller).await,
            None => result.await.map_err(|_| WriteError::NotLeader(0))?,
        }
    }

    /// Gives the proposal back if it should not wait.
    fn offer_for_merge(self: &Arc<Self>, proposal: Proposal) -> Option<Proposal> {
        let mut merger = self.merger.lock();
        if !merger.wants(&proposal.batch, Instant::now()) {
            return Some(proposal);
        }
        if let Some(completion) = merger.push(proposal) {
            let core = self.clone();
            spawn_job(self, "the merging of batches", async move {
                let _ = tokio::time::timeout(MERGE_WAIT_MAX, completion).await;
                core.write_merged().await;
            });
        }
        None
    }

    /// A reply fails only if its caller has gone away.
    async fn write_merged(&self) {
        let _gate = self.gate.read().await;
        let proposals = self.merger.lock().take();
        let mut merged = Batch::default();
        let mut replies = Vec::new();
        for Proposal { batch, caller, reply } in proposals {
            match check_caller(caller.as_ref()) {
                Ok(()) => {
                    replies.push((batch.txns.len(), reply));
                    append_batch(&mut merged, batch);
                }
                Err(error) => drop(reply.send(Err(error))),
            }
        }
        let abandoned = async {
            for (_, reply) in &mut replies {
                reply.closed().await;
            }
        };
        let mut written = tokio::select! {
            biased;
            // A leader without a majority would hold the gate for ever.
            () = abandoned => return,
            written = self.write_within_gate(command::Op::Batch(merged)) => written,
        };
        for (txns, reply) in replies {
            let own = written.as_mut().map_err(|error| error.clone()).map(|all| AppliedCommand {
                log_index: all.log_index,
                reply: ApplyReply {
                    time_ms: all.reply.time_ms,
                    outcomes: all.reply.outcomes.drain(..txns).collect(),
                },
            });
            drop(reply.send(own));
        }
    }
}
