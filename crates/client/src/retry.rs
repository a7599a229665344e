//! The retry policy: the order of the endpoints, timeouts, backoff, and the final error of a call.
//!
//! A *round* tries every node once. For each attempt, `Client::call` uses `node`,
//! `begin_attempt` and `attempt_timeout`, passes the result to `decide`, and asks `next_delay`
//! whether to go on. Attempts can overlap: if a node hangs, the client *hedges* by starting the
//! next attempt while the earlier attempt still runs.
//!
//! The policy must not report a failure for a request that may have taken effect. For example, node
//! A commits CreateKey but the response is lost, and node B then throttles the retry. The client
//! goes on retrying, and reports `OutcomeUnknown` if no node gives the outcome in time.

use std::time::Duration;

use conclave_proto::{Exception, RefusalCause};
use tokio::time::Instant;
use tonic::{Code, Request, Response, metadata::AsciiMetadataValue};

use crate::{
    attempt::{ATTEMPT_AGE_MS, AttemptError, FailedAttempt, REQUEST_ID, revision},
    endpoint::Endpoint,
    error::{ClientError, EndpointFailure, ServiceError, THROTTLED},
    reply::Reply,
    request_id::RequestId,
};

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(250);
/// A client hold lasts for minutes or hours, and each refused attempt leaves an audit entry.
const HELD_BACKOFF_MAX: Duration = Duration::from_secs(4);

/// A call ends with the round in which so many attempts have met a failing key store. Each of them
/// leaves an audit entry, but behind a load balancer each may reach another node.
const STORE_FAILURES_MAX: usize = 3;

/// An attempt gets a fraction of the call's timeout, so that a hanging node leaves time for other
/// nodes. The minimum gives a slow node time to respond.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const ATTEMPTS_PER_CALL: u32 = 3;

/// The time that must remain to start an attempt; for short calls, a fraction of the timeout. A
/// later attempt would probably time out and turn a clean failure into an unknown outcome.
const LAST_ATTEMPT_MIN: Duration = Duration::from_millis(250);
const LAST_ATTEMPT_DIVISOR: u32 = 20;

/// The oldest retry that a node serves.
const ATTEMPT_AGE_MAX: Duration = Duration::from_secs(30);

/// The pause after the only node has declined a request. The node audits a declined attempt to
/// unseal, and allows one such attempt a second.
const DECLINED_PAUSE: Duration = Duration::from_secs(1);
/// The wait for a lookup ends this long before its attempt, so that the failure names DNS.
const LOOKUP_MARGIN: Duration = Duration::from_millis(10);

/// What follows a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repetition {
    /// An attempt at the next node.
    Failover,
    /// Another attempt at the only node, unless the node may have executed a change.
    SameNode,
    /// The end of the call.
    Never,
}

/// Determines how a call is retried, and whether a lost response leaves the outcome unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// The request only reads, so a lost response has no consequences.
    Read,
    /// The request changes state or uses a key.
    Write,
    /// The request starts an administrative procedure of many steps. The request is never hedged,
    /// because two nodes would both run the procedure.
    Procedure,
}

/// The state of a call across all attempts.
pub(crate) struct RetryState {
    pub(crate) request_id: RequestId,
    kind: CallKind,
    started: Instant,
    timeout: Duration,
    /// The node indexes in the order of one round.
    pub(crate) order: Vec<usize>,
    pub(crate) attempts: usize,
    /// The endpoints whose attempts have not ended yet.
    pub(crate) open: Vec<usize>,
    backoff: Duration,
    /// The start of the first attempt that may have reached a node. Later attempts report the time
    /// since then, so a node can tell whether the cluster may have forgotten the request id.
    first_sent: Option<Instant>,
    /// The start of the first attempt that may have been executed.
    first_unanswered: Option<Instant>,
    /// The start of the newest attempt.
    attempt_began: Instant,
    /// Whether a node may have executed one of the failed attempts.
    possibly_applied: bool,
    /// The attempts of this round that failed on a certificate. If all attempts of a round did, the
    /// call gives up.
    permanent_in_round: usize,
    /// The attempts at a node whose key store has failed.
    store_failures: usize,
    repetition: Repetition,
    /// Whether the caller has another certificate to try, if a node has no record of this one.
    pub(crate) ends_if_unrecorded: bool,
    /// The last failure at each endpoint.
    failures: Vec<EndpointFailure>,
}

impl RetryState {
    pub(crate) fn new(
        kind: CallKind,
        request_id: RequestId,
        order: Vec<usize>,
        repetition: Repetition,
        timeout: Duration,
    ) -> Self {
        let now = Instant::now();
        Self {
            request_id,
            kind,
            started: now,
            timeout,
            order,
            attempts: 0,
            open: Vec::new(),
            backoff: BACKOFF_MIN,
            first_sent: None,
            first_unanswered: None,
            attempt_began: now,
            possibly_applied: false,
            permanent_in_round: 0,
            store_failures: 0,
            repetition,
            ends_if_unrecorded: false,
            failures: Vec::new(),
        }
    }

    /// The time since the call began.
    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Ends the call at most `limit` from now. A timeout above `usual` stretches `limit`.
    pub(crate) fn end_within(&mut self, limit: Duration, usual: Duration) {
        let factor = self.timeout.div_duration_f64(usual).max(1.0);
        let limit = Duration::try_from_secs_f64(limit.as_secs_f64() * factor);
        let end = limit.map_or(Duration::MAX, |limit| limit.saturating_add(self.elapsed()));
        self.timeout = self.timeout.min(end);
    }

    /// How long the next attempt waits for the first lookup of its node's name.
    pub(crate) fn lookup_wait(&self, head_start: Duration) -> Duration {
        let longest = self.attempt_timeout().saturating_sub(LOOKUP_MARGIN);
        if self.repetition == Repetition::Never { longest } else { longest.min(head_start) }
    }

    pub(crate) fn node(&self) -> usize {
        self.order[self.attempts % self.order.len()]
    }

    /// Records the start of an attempt, and adds the headers of the call.
    pub(crate) fn begin_attempt<T>(&mut self, mut request: Request<T>) -> Request<T> {
        // An earlier attempt is still running, and may have reached its node.
        if !self.open.is_empty() {
            self.first_sent.get_or_insert(self.attempt_began);
            self.first_unanswered.get_or_insert(self.attempt_began);
        }
        self.open.push(self.node());
        self.attempt_began = Instant::now();
        let metadata = request.metadata_mut();
        let mut id: AsciiMetadataValue =
            self.request_id.as_str().parse().expect("a request id is printable ASCII");
        // Ids rarely repeat, so keep them out of the HPACK table.
        id.set_sensitive(true);
        metadata.insert(REQUEST_ID, id);
        if let Some(age) = self.age() {
            // An age of 0 would mean the first attempt.
            let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX).max(1);
            metadata.insert(ATTEMPT_AGE_MS, age_ms.into());
        }
        request
    }

    /// The age that the next attempt reports, if it is a retry. Nodes refuse an old retry, so a long
    /// call leaves out the attempts that cannot have changed anything.
    fn age(&self) -> Option<Duration> {
        let age = self.first_sent?.elapsed();
        if age <= ATTEMPT_AGE_MAX {
            return Some(age);
        }
        let first_change = self.first_unanswered.filter(|_| self.kind != CallKind::Read);
        Some(first_change.map_or(Duration::ZERO, |began| began.elapsed()))
    }

    pub(crate) fn attempt_timeout(&self) -> Duration {
        let left = self.timeout.saturating_sub(self.started.elapsed());
        // A slow procedure must not start again at the next node, so a procedure gets all the
        // remaining time. HTTP/2 pings still end an attempt at a dead node.
        if self.order.len() == 1 || self.kind == CallKind::Procedure {
            return left;
        }
        left.min((self.timeout / ATTEMPTS_PER_CALL).max(ATTEMPT_TIMEOUT_MIN))
    }

    fn reply<T>(&self, endpoint: &Endpoint, response: Response<T>) -> Reply<T> {
        Reply {
            revision: revision(response.metadata()),
            value: response.into_inner(),
            request_id: self.request_id.clone(),
            endpoint: endpoint.clone(),
        }
    }

    /// The result of the call, if the result of this attempt is final.
    pub(crate) fn decide<T>(
        &mut self,
        endpoint: &Endpoint,
        result: Result<Response<T>, AttemptError>,
    ) -> Option<Result<Reply<T>, ClientError>> {
        let is_outcome_unknown = self.possibly_applied || !self.open.is_empty();
        match result {
            Ok(response) => return Some(Ok(self.reply(endpoint, response))),
            // Throttling says nothing about an earlier attempt, which may have taken effect.
            Err(AttemptError::Final(refusal))
                if is_outcome_unknown && refusal.name == THROTTLED =>
            {
                self.record_failure(FailedAttempt {
                    failure: refusal.into(),
                    possibly_applied: false,
                    permanent: false,
                    timed_out_after: None,
                });
            }
            Err(AttemptError::Final(refusal))
                if is_outcome_unknown && !self.settles_earlier_attempts(&refusal) =>
            {
                let mut failures = std::mem::take(&mut self.failures);
                failures.push(refusal.into());
                let (request_id, after) = (self.request_id.clone(), self.started.elapsed());
                return Some(Err(ClientError::OutcomeUnknown { request_id, after, failures }));
            }
            Err(AttemptError::Final(refusal)) => {
                return Some(Err(ClientError::Refused(refusal.into())));
            }
            Err(AttemptError::Retry(failed)) => self.record_failure(failed),
        }
        None
    }

    /// Whether `refusal` is the outcome of the whole call, although an earlier attempt is
    /// unanswered. The refusal settles the call only if the earlier attempt cannot take effect.
    fn settles_earlier_attempts(&self, refusal: &ServiceError) -> bool {
        match self.kind {
            CallKind::Read => true,
            // The cluster stores the outcome of a change under the request id, even a refusal, so
            // all attempts get the same outcome. The exceptions are an unknown principal and a
            // refused credential, such as an expired one. These have no revision (log position).
            CallKind::Write => {
                let is_about_caller = refusal.name == Exception::AccessDenied.name()
                    || refusal.code == Code::Unauthenticated;
                refusal.revision.is_some() || !is_about_caller
            }
            // An earlier attempt may still be running at another node.
            CallKind::Procedure => false,
        }
    }

    fn record_failure(&mut self, failed: FailedAttempt) {
        self.possibly_applied |= failed.possibly_applied;
        self.permanent_in_round += usize::from(failed.permanent);
        self.store_failures +=
            usize::from(failed.failure.cause() == Some(RefusalCause::KeyStoreFailing));
        if failed.possibly_applied || failed.failure.name.is_some() {
            self.first_sent.get_or_insert(self.attempt_began);
        }
        if failed.possibly_applied {
            self.first_unanswered.get_or_insert(self.attempt_began);
        }
        // The end of the call has cut the attempt short, so an earlier failure tells more.
        let is_cut_short = failed.timed_out_after.is_some_and(|time| time < ATTEMPT_TIMEOUT_MIN);
        let is_same = |known: &EndpointFailure| known.endpoint == failed.failure.endpoint;
        if is_cut_short && self.failures.iter().any(is_same) {
            return;
        }
        self.failures.retain(|known| !is_same(known));
        self.failures.push(failed.failure);
    }

    /// Whether `failure` ends the call after the present round.
    pub(crate) fn is_reason_to_end(&self, failure: &EndpointFailure) -> bool {
        self.ends_if_unrecorded && failure.cause() == Some(RefusalCause::UnrecordedCertificate)
    }

    /// Returns the delay before the next attempt, or `None` to give up.
    pub(crate) fn next_delay(&mut self) -> Option<Duration> {
        let latest = self.timeout - LAST_ATTEMPT_MIN.min(self.timeout / LAST_ATTEMPT_DIVISOR);
        if self.repetition == Repetition::Never || self.started.elapsed() >= latest {
            return None;
        }
        let is_round_over = self.attempts.is_multiple_of(self.order.len());
        if is_round_over && self.failures.iter().any(|failure| self.is_reason_to_end(failure)) {
            return None;
        }
        if is_round_over && self.store_failures >= STORE_FAILURES_MAX {
            return None;
        }
        if self.repetition == Repetition::SameNode {
            if self.possibly_applied && self.kind != CallKind::Read {
                return None;
            }
            if self.failures.iter().any(|failure| failure.name.is_some()) {
                // The next attempt needs time for its answer too.
                let end = self.started.elapsed() + DECLINED_PAUSE * 2;
                return (end < self.timeout).then_some(DECLINED_PAUSE);
            }
        }
        // All nodes agree on a hold, so the next one would refuse too.
        if self.failures.last().and_then(EndpointFailure::cause) == Some(RefusalCause::ClientsHeld)
        {
            self.permanent_in_round = 0;
            self.backoff = (self.backoff * 2).clamp(BACKOFF_MAX, HELD_BACKOFF_MAX);
            let left = latest.saturating_sub(self.started.elapsed() + BACKOFF_MAX);
            return (left >= BACKOFF_MAX).then_some(self.backoff.min(left));
        }
        // Pause only between rounds.
        if !is_round_over {
            return Some(Duration::ZERO);
        }
        if std::mem::take(&mut self.permanent_in_round) == self.order.len() {
            return None;
        }
        let pause = self.backoff.min(BACKOFF_MAX);
        self.backoff = (pause * 2).min(BACKOFF_MAX);
        (self.started.elapsed() + pause < latest).then_some(pause)
    }

    pub(crate) fn give_up(self) -> ClientError {
        let after = self.started.elapsed();
        let Self { request_id, failures, .. } = self;
        if self.possibly_applied && self.kind != CallKind::Read {
            return ClientError::OutcomeUnknown { request_id, after, failures };
        }
        ClientError::Unreachable { request_id, after, failures }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_a_probe_follows_a_short_or_a_long_timeout() {
        let seconds = Duration::from_secs;
        let limit_with = |timeout| {
            let id = RequestId::random();
            let mut retries =
                RetryState::new(CallKind::Read, id, vec![0], Repetition::Never, timeout);
            retries.end_within(seconds(5), seconds(30));
            retries.timeout
        };
        assert_eq!(limit_with(seconds(3)), seconds(3));
        assert!((seconds(5)..seconds(30)).contains(&limit_with(seconds(30))));
        assert!((seconds(150)..seconds(900)).contains(&limit_with(seconds(900))));
    }

    #[test]
    fn a_held_client_asks_rarely_but_until_the_end_of_its_call() {
        let (id, timeout) = (RequestId::random(), Duration::from_secs(30));
        let mut retries =
            RetryState::new(CallKind::Write, id, vec![0, 1, 2], Repetition::Failover, timeout);
        let endpoint =
            "127.0.0.1:1".parse::<Endpoint>().unwrap().with_cause(Some(RefusalCause::ClientsHeld));
        let name = Some(Exception::KeyUnavailable.name().to_owned());
        retries.failures.push(EndpointFailure { endpoint, name, message: String::new() });
        retries.attempts = 1;
        while let Some(pause) = retries.next_delay() {
            retries.started -= pause;
            retries.attempts += 1;
        }
        assert!(retries.attempts <= 13, "{}", retries.attempts);
        assert!(retries.elapsed() > timeout - Duration::from_secs(1));
    }

    #[test]
    fn only_a_change_that_may_have_run_gets_too_old_for_a_retry() {
        let is_too_old = |kind, possibly_applied| {
            let (id, timeout) = (RequestId::random(), Duration::from_secs(120));
            let mut retries = RetryState::new(kind, id, vec![0], Repetition::Failover, timeout);
            retries.attempt_began -= ATTEMPT_AGE_MAX + Duration::from_secs(1);
            let failure = EndpointFailure {
                endpoint: "127.0.0.1:1".parse().unwrap(),
                name: Some(Exception::KeyUnavailable.name().to_owned()),
                message: String::new(),
            };
            retries.record_failure(FailedAttempt {
                failure,
                possibly_applied,
                permanent: false,
                timed_out_after: None,
            });
            retries.age().unwrap() > ATTEMPT_AGE_MAX
        };
        assert!(is_too_old(CallKind::Write, true));
        assert!(!is_too_old(CallKind::Write, false));
        assert!(!is_too_old(CallKind::Read, true));
    }

    #[test]
    fn no_attempt_begins_that_has_no_time_to_be_answered() {
        let pause = |limit_ms, ago_ms, attempts| {
            let now = Instant::now();
            let mut retries = RetryState {
                request_id: RequestId::random(),
                kind: CallKind::Write,
                started: now - Duration::from_millis(ago_ms),
                timeout: Duration::from_millis(limit_ms),
                order: vec![0, 1],
                attempts,
                open: Vec::new(),
                backoff: BACKOFF_MIN,
                first_sent: None,
                first_unanswered: None,
                attempt_began: now,
                possibly_applied: false,
                permanent_in_round: 0,
                store_failures: 0,
                repetition: Repetition::Failover,
                ends_if_unrecorded: false,
                failures: Vec::new(),
            };
            retries.next_delay()
        };
        assert_eq!(pause(30_000, 20_000, 1), Some(Duration::ZERO));
        assert_eq!(pause(30_000, 29_800, 1), None);
        assert_eq!(pause(30_000, 20_000, 2), Some(BACKOFF_MIN));
        assert_eq!(pause(30_000, 29_720, 2), None, "the pause counts too");
        assert_eq!(pause(1_000, 960, 1), None, "a twentieth of a short call's time");
    }
}
