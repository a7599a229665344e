//! The leader's write path: timestamps commands, appends them, and serves read indexes.
//!
//! Requests come from this node (`caller` is `None`) or from a follower. A command is a batch of
//! transactions, the registration of a client session, or a checkpoint for comparing states. The
//! timestamp is the *cluster time*, the lower median of the voters' clocks, so that apply reads no
//! local clock.

use std::sync::Arc;
use std::time::Instant;

use conclave_proto::peer::{
    self, NotLeader, ProposeRequest, ProposeResponse, ReadIndexRequest, ReadIndexResponse,
    propose_request, propose_response, read_index_response,
};
use conclave_proto::store::{self as proto, command};
use conclave_store::BatchBuilder;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};

use crate::core::Core;
use crate::merger::{AppliedCommand, WriteError};
use crate::network::{PeerCaller, check};
use crate::types::{ApplyReply, Command, Types};

impl Core {
    /// Timestamps and replicates a command, and returns the result of apply.
    ///
    /// A change of voters holds `gate` to keep other commands out of the log, and may remove the
    /// remote `caller`. So the caller is checked again after the wait.
    pub(crate) async fn write_command(
        &self,
        op: command::Op,
        caller: Option<PeerCaller>,
    ) -> Result<AppliedCommand, WriteError> {
        let _gate = self.gate.read().await;
        check_caller(caller.as_ref())?;
        self.write_within_gate(op).await
    }

    pub(super) async fn write_within_gate(
        &self,
        op: command::Op,
    ) -> Result<AppliedCommand, WriteError> {
        let command = self.timestamp_command(op)?;
        self.counters.appends.increment();
        match self.raft.client_write(command).await {
            Ok(written) => {
                Ok(AppliedCommand { log_index: written.log_id.index, reply: written.data })
            }
            Err(error) => Err(to_write_error(error)),
        }
    }

    /// Adds the cluster time to `op`, and checks that replicas can apply the command.
    pub(crate) fn timestamp_command(&self, op: command::Op) -> Result<Command, WriteError> {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        if !self.readiness.is_participating() {
            return Err(WriteError::NotLeader(0));
        }
        if !metrics.state.is_leader() {
            return Err(WriteError::NotLeader(metrics.current_leader.unwrap_or(0)));
        }
        let configs = metrics.membership_config.get_joint_config();
        let Some(time_ms) = self.clock.timestamp(self.own_id(), configs, Instant::now()) else {
            self.counters.clock_refusals.increment();
            return Err(WriteError::Unavailable(
                "the leader has no recent clock readings from a majority of the voters".into(),
            ));
        };
        let feature_level = self.applied.read(|content| content.state.feature_level());
        let command = proto::Command { feature_level, time_ms, op: Some(op) };
        let command =
            Command::encode(command).map_err(|fatal| WriteError::Unavailable(fatal.to_string()))?;
        if !command.has_only_uses() {
            self.peers.pace.hurry();
        }
        Ok(command)
    }

    pub(crate) async fn handle_propose(
        self: &Arc<Self>,
        request: ProposeRequest,
        caller: Option<PeerCaller>,
    ) -> ProposeResponse {
        use propose_response::Result;
        let op = match request.op {
            Some(propose_request::Op::Batch(batch)) => Some(command::Op::Batch(batch)),
            Some(propose_request::Op::RegisterSession(it)) => {
                Some(command::Op::RegisterSession(it))
            }
            Some(propose_request::Op::Checkpoint(it)) => Some(command::Op::Checkpoint(it)),
            None => None,
        };
        let result = match op {
            None => Err(WriteError::Unavailable(
                "this node does not know the proposed operation".into(),
            )),
            // An agent keeps its messages apart on purpose, so that they overlap in the nodes.
            Some(command::Op::Batch(batch)) if !request.has_joined_calls => {
                self.write_batch(batch, caller).await
            }
            Some(op) => self.write_command(op, caller).await,
        };
        let result = match result {
            Ok(AppliedCommand { log_index, reply: ApplyReply { time_ms, outcomes } }) => {
                Result::Applied(peer::Applied { log_index, time_ms, outcomes })
            }
            Err(WriteError::NotLeader(leader)) => Result::NotLeader(NotLeader { leader }),
            Err(WriteError::Unavailable(reason)) => Result::Unavailable(reason),
        };
        ProposeResponse { result: Some(result) }
    }

    /// Commits an empty batch, and responds with its index. The commit proves that this node still
    /// leads.
    ///
    /// openraft's own ReadIndex is not safe over a stream: openraft accepts one response for all
    /// requests that end at the same log entry, so a response from before the read can confirm a
    /// deposed leader.
    pub(crate) async fn handle_read_index(
        &self,
        _: ReadIndexRequest,
        caller: Option<PeerCaller>,
    ) -> ReadIndexResponse {
        use read_index_response::Result;
        let (index, head) = self.applied.read(|it| (it.state.applied().0, it.state.head().hash));
        let empty = command::Op::Batch(BatchBuilder::new().finish(index, head));
        let result = match self.write_command(empty, caller).await {
            Ok(applied) => Result::LogIndex(applied.log_index),
            Err(WriteError::NotLeader(leader)) => Result::NotLeader(NotLeader { leader }),
            Err(WriteError::Unavailable(reason)) => Result::Unavailable(reason),
        };
        ReadIndexResponse { result: Some(result) }
    }
}

pub(super) fn check_caller(caller: Option<&PeerCaller>) -> Result<(), WriteError> {
    check(caller).map_err(|status| WriteError::Unavailable(status.message().to_owned()))
}

fn to_write_error(error: RaftError<Types, ClientWriteError<Types>>) -> WriteError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            WriteError::NotLeader(forward.leader_id.unwrap_or(0))
        }
        error => WriteError::Unavailable(error.to_string()),
    }
}
