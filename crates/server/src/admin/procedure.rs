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
//! 5. `commit_result` commits the last step.
//!
//! The whole command runs inside `run`, which audits every other ending (see `outcome`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, invalid, outcome_unknown, precondition, unavailable};
use conclave_audit::parameters::Step;
use conclave_kms::{AdminAction, AdminStep, Caller, Refusal, Request, Response};
use conclave_proto::record::Member;
use conclave_proto::seal::SignedApproval;
use conclave_seal::approval::{self, APPROVALS_MAX, Action};
use conclave_seal::{EpochNumber, RaftId, Roster};
use conclave_store::{GuardDigest, Kind, ReadError, Revision, Write};
use parking_lot::Mutex;
use tokio::sync::MutexGuard;

use crate::admin::outcome::{Phase, Progress};
use crate::execute::commit::{COMMIT_TIMEOUT, read_barrier};
use crate::execute::decide::would_succeed;
use crate::execute::request::commit_request;
use crate::execute::system_events::{SystemEvent, defer_event, record_or_defer_event};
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
    progress: Mutex<Progress>,
}

/// Audits a procedure that ends outside [`AdminProcedure::run`], as after a panic or a disconnect.
impl Drop for AdminProcedure<'_> {
    fn drop(&mut self) {
        let mut progress = self.progress();
        if progress.phase < Phase::Begun || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let error = outcome_unknown("the procedure was interrupted");
        if let Some(event) = progress.end(self.caller, Some(&error)) {
            defer_event(self.hosted, event);
        }
    }
}

impl<'a> AdminProcedure<'a> {
    /// Starts a procedure with role-based authorization.
    pub(crate) fn new(
        node: &'a Arc<Node>,
        hosted: &'a Arc<HostedDomain>,
        caller: &'a Caller,
        action: AdminAction,
    ) -> Self {
        let name = conclave_kms::Action::from(action).name();
        let progress = Mutex::new(Progress { action: name, ..Progress::default() });
        Self { node, hosted, caller, action, is_approved: false, progress }
    }

    /// Gives the entries of [`Self::event`] and the closing entry another action than the action
    /// that authorizes the procedure.
    pub(crate) fn audited_as(self, action: &'static str) -> Self {
        self.progress().action = action;
        self
    }

    /// Runs the steps of the procedure, and makes sure that the audit log ends with the result.
    pub(crate) async fn run<T>(
        &self,
        steps: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        let result = steps.await;
        self.end(result.as_ref().err(), Vec::new()).await;
        result
    }

    /// Writes the closing entry with more `parameters`, unless the log has the result already.
    pub(crate) async fn end(
        &self,
        error: Option<&RequestError>,
        parameters: Vec<(&'static str, String)>,
    ) {
        let has_new_entries = self.progress().phase >= Phase::Audited;
        let Some(mut event) = self.progress().end(self.caller, error) else { return };
        event.parameters.retain(|(name, _)| parameters.iter().all(|(other, _)| other != name));
        event.parameters.extend(parameters);
        // Each attempt of a joining node has a new request id.
        let request_id = if self.is_approved { "" } else { self.caller.request_id.as_str() };
        let command = format!("{} {} {request_id}", self.caller.principal, event.action);
        let repeats = self.node.last_failure.repeats(command, &event.refused);
        if has_new_entries || !repeats || self.caller.retry_of.is_none() {
            record_or_defer_event(self.hosted, event).await;
        }
    }

    /// Notes progress that happens outside [`Self::commit`].
    pub(crate) fn reach(&self, phase: Phase) {
        let mut progress = self.progress();
        progress.phase = progress.phase.max(phase);
    }

    /// Sets the resources of the closing entry.
    pub(crate) fn set_resources(&self, resources: &[&str]) {
        self.progress().resources = resources.iter().map(|&name| name.to_owned()).collect();
    }

    /// Continues the command that the leaving member `name` has begun, and names that member in all
    /// further entries.
    pub(crate) fn take_over_from(&self, name: &str) {
        self.set_resources(&[name]);
        self.progress().forwarded_by = Some(name.to_owned());
        self.reach(Phase::Begun);
    }

    /// Names operator shares in all further entries.
    pub(crate) fn add_shares(&self, numbers: impl IntoIterator<Item = u8>) {
        self.progress().shares.extend(numbers);
    }

    /// The numbers of the operator shares that the caller has used.
    pub(crate) fn shares(&self) -> BTreeSet<u8> {
        self.progress().shares.clone()
    }

    /// An entry for a step that needs no role.
    pub(crate) fn event(&self, parameters: Vec<(&'static str, String)>) -> SystemEvent {
        self.progress().event(self.caller, parameters)
    }

    fn progress(&self) -> parking_lot::MutexGuard<'_, Progress> {
        self.progress.lock()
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
        let phase = if writes.is_empty() { Phase::Audited } else { Phase::Changed };
        let request = self.request(self.step(guards, writes, parameters, resources));
        let (_, revision) = self.commit(&request, None).await?;
        self.reach(phase);
        Ok(revision)
    }

    /// Like [`Self::commit_step`], for the step that completes the procedure.
    pub(crate) async fn commit_result(
        &self,
        guards: Guards,
        writes: Vec<Write>,
        parameters: &[(&'static str, String)],
        resources: &[&str],
    ) -> Result<Revision, StepError> {
        let revision = self.commit_step(guards, writes, parameters, resources).await?;
        self.reach(Phase::Ended);
        Ok(revision)
    }

    /// Like [`Self::commit_result`], with the action of [`Self::audited_as`] in the audit entry.
    pub(crate) async fn commit_as_audited(
        &self,
        guards: Guards,
        writes: Vec<Write>,
        parameters: &[(&'static str, String)],
    ) -> Result<Revision, StepError> {
        let SystemEvent { action, resources, .. } = self.event(Vec::new());
        let step = AdminStep { resources, ..self.step(guards, writes, parameters, &[]) };
        let (_, revision) = self.commit(&Request::audited_as(step, action), None).await?;
        self.reach(Phase::Ended);
        Ok(revision)
    }

    /// Like [`Self::commit_step`], and makes `roster` the members record and Raft's voters.
    pub(crate) async fn commit_members(
        &self,
        roster: &Roster,
        guards: Guards,
        mut writes: Vec<Write>,
        parameters: &[(&'static str, String)],
    ) -> Result<Revision, StepError> {
        writes.push(roster.to_write());
        let (voters, names): (Vec<_>, Vec<_>) =
            roster.voters().iter().map(|member| (member.raft_id, member.name.as_str())).unzip();
        let request = self.request(self.step(guards, writes, parameters, &names));
        let (_, revision) = self.commit(&request, Some(&voters)).await?;
        self.reach(Phase::Changed);
        Ok(revision)
    }

    fn step(
        &self,
        guards: Guards,
        writes: Vec<Write>,
        parameters: &[(&'static str, String)],
        resources: &[&str],
    ) -> AdminStep {
        let common = self.progress().common_parameters();
        let parameters = parameters.iter().chain(&common);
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
            self.reach(Phase::Audited);
            return Err(StepError::Conflict);
        }
        let is_denied = outcome.reply.is_err() && request.action() == self.action.into();
        self.reach(if is_denied { Phase::Ended } else { Phase::Begun });
        Ok(outcome.into_response(&self.hosted.domain_name())?)
    }

    /// Authorizes the procedure and writes a single audit entry across all retries. Returns when
    /// the first attempt began, so a late retry can leave newer changes alone.
    pub(crate) async fn begin(&self, resources: &[&str]) -> Result<FirstAttempt, RequestError> {
        self.set_resources(resources);
        let step = self.step(Guards::new(), Vec::new(), &[Step::Begin.to_parameter()], resources);
        let newest = self.newest_epoch()?.0;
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
        self.reach(Phase::Authorized);
        Ok(())
    }

    /// Checks the approvals for `action` signed at `since_ms` or later, and names their shares in
    /// all further entries. Returns the numbers of the valid approvals for the audit log.
    ///
    /// # Errors
    /// If fewer than k operators approved.
    pub(crate) fn check_approvals(
        &self,
        action: &Action,
        approvals: &[SignedApproval],
        since_ms: u64,
    ) -> Result<String, RequestError> {
        self.add_shares(find_signers(self.hosted, action, approvals));
        check_approvals(self.hosted, action, approvals, since_ms)
    }

    /// Like [`Self::check_approvals`], for approvals that must be newer than this process.
    pub(crate) fn check_approvals_since_start(
        &self,
        action: &Action,
        approvals: &[SignedApproval],
    ) -> Result<String, RequestError> {
        let uptime_ms = u64::try_from(self.node.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let started_ms = self.hosted.replica.own_clock_ms().saturating_sub(uptime_ms);
        self.check_approvals(action, approvals, started_ms)
    }

    /// The number of the newest root key in the records here.
    pub(crate) fn newest_epoch(&self) -> Result<EpochNumber, ReadError> {
        Ok(self.hosted.share_epochs()?.map_or(EpochNumber(0), |epochs| epochs.newest().number))
    }

    pub(crate) fn roster(&self) -> Result<Roster, RequestError> {
        self.hosted.known_roster()?.ok_or_else(|| unavailable("no members known here yet"))
    }

    /// The members, and the guard for this version of the record.
    pub(crate) fn roster_with_guard(&self) -> Result<(Roster, Option<GuardDigest>), RequestError> {
        let (blob, guard) = read_with_guard(&self.hosted.replica.view(), Kind::Members)?;
        let roster = Roster::parse(&blob)
            .ok_or_else(|| unavailable("the members record cannot be read here"))?;
        Ok((roster, guard))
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

impl From<ReadError> for StepError {
    fn from(error: ReadError) -> Self {
        Self::Failed(error.into())
    }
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

/// The numbers of the operator shares that have signed `action`, in time or not.
pub(super) fn find_signers(
    hosted: &HostedDomain,
    action: &Action,
    approvals: &[SignedApproval],
) -> BTreeSet<u8> {
    // Without the record, `check_approvals` refuses the action.
    let Ok(Some(record)) = hosted.operator_key() else { return BTreeSet::new() };
    let approvals = &approvals[..approvals.len().min(APPROVALS_MAX)];
    approval::find_signers(action, approvals, hosted.domain_id(), &record)
}

/// Checks the approvals for `action` signed at `since_ms` or later. Returns the operators'
/// numbers for the audit log.
///
/// # Errors
/// If fewer than k operators approved.
pub(super) fn check_approvals(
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
    let since_ms = since_ms.max(
        hosted.known_roster()?.ok_or_else(|| unavailable("no members known here yet"))?.theft_ms(),
    );
    let domain = hosted.domain_id();
    let approved = approval::check(action, approvals, domain, &record, (since_ms, now_ms));
    let operators = approved.map_err(|error| precondition(error.to_string()))?;
    let operators: Vec<String> = operators.iter().map(ToString::to_string).collect();
    Ok(operators.join(","))
}
