//! An operator's command as a sequence of authorized and audited steps.
//!
//! Commands such as `conclave node remove` need several Raft commits, with calls to other nodes in
//! between. A typical command calls these methods of `AdminProcedure`:
//!
//! 1. `lock_and_refresh` waits for the previous command at this node, and for current records.
//! 2. `begin` writes the first audit entry.
//! 3. `check_approvals` verifies the signatures of k operators, if the command needs more than the
//!    caller's role. Each operator signs with a key derived from that operator's Shamir share.
//! 4. `commit_step` commits each change with an audit entry. The step's *guards* name the versions
//!    of the records that the command has read, and the step fails if a record has changed since.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_kms::{AdminAction, AdminStep, Caller, Refusal, Request, Response};
use conclave_proto::record::{Member, Members};
use conclave_proto::seal::SignedApproval;
use conclave_seal::approval::{self, APPROVALS_MAX, Action};
use conclave_seal::{EpochNumber, RaftId};
use conclave_store::{GuardDigest, Kind, RecordId, Revision, Write};
use prost::Message;
use tokio::sync::MutexGuard;

use crate::error::{RequestError, invalid, precondition, unavailable};
use crate::execute::commit::{COMMIT_TIMEOUT, read_barrier};
use crate::execute::decide::would_succeed;
use crate::execute::request::commit_request;
use crate::execute::system_events::{SystemEvent, record_or_defer_event};
use crate::hosted::HostedDomain;
use crate::hosted::dealing_inputs::dealing_inputs;
use crate::hosted::records::{Guards, read_with_guard};
use crate::node::Node;
use crate::peer::client::PeerClient;
use crate::peer::dialer::RequiredProof;

/// The time limit for each step of a procedure.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a procedure waits for the previous procedure. An attacker on the network can stall a
/// procedure for minutes, and a queued command must not start long after its caller has given up.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// Takes the lock that serializes the procedures of `node`.
pub(crate) async fn lock_admin(node: &Node) -> Result<MutexGuard<'_, ()>, RequestError> {
    tokio::time::timeout(LOCK_TIMEOUT, node.admin_lock.lock()).await.map_err(|_| {
        let name = &node.name;
        unavailable(format!("{name} is busy with an earlier command; retry, or use another node"))
    })
}

/// A running command of an operator. Each step is authorized and audited.
pub(crate) struct AdminProcedure<'a> {
    pub(crate) node: &'a Arc<Node>,
    pub(crate) hosted: &'a Arc<HostedDomain>,
    pub(crate) caller: &'a Caller,
    pub(crate) action: AdminAction,
    /// Whether k operators signed the command. If so, the caller needs no role.
    pub(crate) is_approved: bool,
}

impl<'a> AdminProcedure<'a> {
    /// Starts a procedure with role-based authorization.
    pub(crate) fn new(
        node: &'a Arc<Node>,
        hosted: &'a Arc<HostedDomain>,
        caller: &'a Caller,
        action: AdminAction,
    ) -> Self {
        Self { node, hosted, caller, action, is_approved: false }
    }

    /// Authorizes a step, and commits its writes with an audit entry.
    ///
    /// # Errors
    /// [`StepError::Conflict`] if a guard fails. The conflict is audited.
    pub(crate) async fn commit_step(
        &self,
        guards: Guards,
        writes: Vec<Write>,
        parameters: &[(&'static str, String)],
        resources: &[&str],
    ) -> Result<Revision, StepError> {
        let request = self.request(self.step(guards, writes, parameters, resources));
        Ok(self.commit(&request, None).await?.1)
    }

    /// Like [`Self::commit_step`], and makes `members` the members record and Raft's voters.
    pub(crate) async fn commit_members(
        &self,
        members: &Members,
        guards: Guards,
        mut writes: Vec<Write>,
        parameters: &[(&'static str, String)],
    ) -> Result<Revision, StepError> {
        let mut members = members.clone();
        members.members.sort_by_key(|member| member.raft_id);
        writes.push(Write::put(RecordId::singleton(Kind::Members), members.encode_to_vec()));
        let (voters, names): (Vec<_>, Vec<_>) =
            members.members.iter().map(|member| (member.raft_id, member.name.as_str())).unzip();
        let request = self.request(self.step(guards, writes, parameters, &names));
        Ok(self.commit(&request, Some(&voters)).await?.1)
    }

    fn step(
        &self,
        guards: Guards,
        writes: Vec<Write>,
        parameters: &[(&'static str, String)],
        resources: &[&str],
    ) -> AdminStep {
        let parameters = parameters.iter();
        AdminStep {
            action: self.action,
            resources: resources.iter().map(|&name| name.to_owned()).collect(),
            parameters: parameters
                .map(|(name, value)| ((*name).to_owned(), value.clone()))
                .collect(),
            guards,
            writes,
        }
    }

    fn request(&self, step: AdminStep) -> Request {
        match self.is_approved {
            true => Request::approved(step),
            false => Request::from(step),
        }
    }

    /// Commits a request in the name of the procedure's caller.
    pub(crate) async fn commit(
        &self,
        request: &Request,
        voters: Option<&[u64]>,
    ) -> Result<(Response, Revision), StepError> {
        let counters = &self.node.request_counters;
        let outcome =
            commit_request(self.hosted, counters, self.caller, Duration::ZERO, request, voters)
                .await?;
        if matches!(outcome.reply, Err(Refusal::Conflict)) {
            return Err(StepError::Conflict);
        }
        Ok(outcome.into_response(&self.hosted.domain_name())?)
    }

    /// Authorizes the procedure and writes a single audit entry across all retries. Returns when
    /// the first attempt began, so a late retry can leave newer changes alone.
    pub(crate) async fn begin(&self, resources: &[&str]) -> Result<FirstAttempt, RequestError> {
        let step = self.step(Guards::new(), Vec::new(), &[("step", "begin".to_owned())], resources);
        let newest = self.newest_epoch().0;
        let request = if self.is_approved {
            Request::approved(step)
        } else {
            Request::idempotent(step, newest)
        };
        let (response, revision) = self.commit(&request, None).await?;
        let share_epoch = match response {
            Response::Began { share_epoch } => share_epoch,
            _ => newest,
        };
        Ok(FirstAttempt { log_index: revision.log_index.0, share_epoch: EpochNumber(share_epoch) })
    }

    /// Takes the node's admin lock, and brings the local records up to date. An unauthorized caller
    /// is refused before waiting for the lock.
    pub(crate) async fn lock_and_refresh(&self) -> Result<MutexGuard<'_, ()>, RequestError> {
        self.authorize().await?;
        let lock = lock_admin(self.node).await?;
        self.refresh().await?;
        Ok(lock)
    }

    /// Brings the records here up to date, and checks the caller's role against these records.
    pub(crate) async fn refresh(&self) -> Result<(), RequestError> {
        read_barrier(self.hosted, Instant::now() + COMMIT_TIMEOUT).await?;
        self.authorize().await
    }

    /// Checks the caller's role against the records here. Only a denial is audited.
    async fn authorize(&self) -> Result<(), RequestError> {
        let request = self.request(self.step(Guards::new(), Vec::new(), &[], &[]));
        if !would_succeed(self.hosted, self.caller, &request)? {
            self.commit(&request, None).await?;
        }
        Ok(())
    }

    /// Audits a refusal that concerns the node `name`, and returns `reason`.
    pub(crate) async fn audit_refusal(&self, name: &str, reason: RequestError) -> RequestError {
        let action = conclave_kms::Action::from(self.action).name();
        let event = SystemEvent::by(self.caller, action, vec![name.to_owned()]);
        let refused = reason.message.clone();
        record_or_defer_event(self.hosted, SystemEvent { refused, ..event }).await;
        reason
    }

    /// The number of the newest root key in the records here.
    pub(crate) fn newest_epoch(&self) -> EpochNumber {
        self.hosted.share_epochs().map_or(EpochNumber(0), |epochs| epochs.newest().number)
    }

    pub(crate) fn members(&self) -> Result<Members, RequestError> {
        self.hosted.members().ok_or_else(|| unavailable("no members known here yet"))
    }

    /// The members, and the guard for this version of the record.
    pub(crate) fn members_with_guard(
        &self,
    ) -> Result<(Members, Option<GuardDigest>), RequestError> {
        let (blob, guard) = read_with_guard(&self.hosted.replica.view(), Kind::Members)?;
        let members = Members::decode(blob.as_ref())
            .map_err(|_| unavailable("the members record cannot be read here"))?;
        Ok((members, guard))
    }

    pub(crate) fn client(
        &self,
        member: &Member,
        wanted: RequiredProof,
    ) -> Result<PeerClient, RequestError> {
        let to = Some((self.hosted.domain_id(), RaftId(member.raft_id)));
        self.node.dialer.client(&member.name, &member.peer, to, wanted)
    }
}

/// The state of the domain when a command first began. All retries get the same values.
pub(crate) struct FirstAttempt {
    pub(crate) log_index: u64,
    /// The number of the newest root key.
    pub(crate) share_epoch: EpochNumber,
}

/// Why a step failed.
pub(crate) enum StepError {
    /// A concurrent change of the same records came first. No record was written, and the procedure
    /// must start over.
    Conflict,
    /// The error for the caller.
    Failed(RequestError),
}

impl From<RequestError> for StepError {
    fn from(error: RequestError) -> Self {
        Self::Failed(error)
    }
}

impl From<StepError> for RequestError {
    fn from(error: StepError) -> Self {
        match error {
            StepError::Conflict => {
                unavailable("a concurrent change conflicts with this command; retry")
            }
            StepError::Failed(error) => error,
        }
    }
}

/// Checks the approvals for `action` signed at `since_ms` or later. Returns the operators'
/// numbers for the audit log.
///
/// # Errors
/// If fewer than k operators approved.
pub(crate) fn check_approvals(
    hosted: &HostedDomain,
    action: &Action,
    approvals: &[SignedApproval],
    since_ms: u64,
) -> Result<String, RequestError> {
    if approvals.len() > APPROVALS_MAX {
        return Err(invalid(format!("at most {APPROVALS_MAX} approvals in one request")));
    }
    let record = dealing_inputs(hosted)?.0.operator;
    // Use the local clock, because a stolen member may have advanced the cluster time.
    let now_ms = hosted.replica.own_clock_ms();
    // The removal of a stolen node and a recovery invalidate all earlier approvals.
    let since_ms = since_ms
        .max(hosted.members().ok_or_else(|| unavailable("no members known here yet"))?.theft_ms);
    let domain = hosted.domain_id();
    let approved = approval::check(action, approvals, domain, &record, (since_ms, now_ms));
    let operators = approved.map_err(|error| precondition(error.to_string()))?;
    let operators: Vec<String> = operators.iter().map(ToString::to_string).collect();
    Ok(operators.join(","))
}
