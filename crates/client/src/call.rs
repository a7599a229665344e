//! The client and the retry loop that all calls share.
//!
//! Endpoints are tried in turn, starting with the last endpoint that responded. The backoff between
//! rounds starts at 50 ms and doubles up to 250 ms. Every attempt carries the request id, so the
//! cluster can tell a retry from a new request. Retries also carry the age of the first attempt, so
//! the cluster can detect a retry of a request that is too old to be remembered.
//!
//! If a node stops responding, the next attempt begins while the earlier attempt stays open, and
//! the first response wins (hedged requests: Dean and Barroso, "The Tail at Scale", 2013).

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use conclave_pki::{TlsMaterial, api_client_config, domain::DomainId};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::Instant;
use tonic::{Request, Response, Status, metadata::AsciiMetadataValue};

use crate::{
    attempt::{ATTEMPT_AGE_MS, AttemptError, FailedAttempt, REQUEST_ID, attempt, revision},
    channel::{AttemptChannel, SendGate},
    connect::{ConnectError, Link, NodeRequirements, Tls, link, node_name},
    endpoint::Endpoint,
    error::{ClientError, EndpointFailure, ServiceError},
    request_id::RequestId,
    revision::Revision,
};

/// The default timeout of a call, including retries.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// An attempt gets a fraction of the call's timeout, so that a hanging node leaves time for other
/// nodes. The minimum gives a slow node time to respond.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const ATTEMPTS_PER_CALL: u32 = 3;

/// The time that must remain to start an attempt; for short calls, a fraction of the timeout. A
/// later attempt would probably time out and turn a clean failure into an unknown outcome.
const LAST_ATTEMPT_MIN: Duration = Duration::from_millis(250);
const LAST_ATTEMPT_DIVISOR: u32 = 20;

/// The endpoints, credentials and timeout of a [`Client`].
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The API addresses of the nodes, at least one.
    pub endpoints: Vec<Endpoint>,
    /// The domain that the nodes must prove to belong to. Without it, a thief with the TLS key of any node can answer.
    pub domain: Option<DomainId>,
    /// The cluster's CA and the client certificate.
    pub tls: TlsMaterial,
    /// The timeout of a call, including retries.
    pub timeout: Duration,
}

/// A client of one cluster. Cloning is cheap, and clones share their connections.
#[derive(Clone)]
pub struct Client {
    nodes: Arc<Nodes>,
    pinned: Option<usize>,
    request_id: Option<RequestId>,
    timeout: Duration,
    allow_sealed: bool,
    pub(crate) only_open: bool,
}

struct Node {
    endpoint: Endpoint,
    link: Link,
    /// The link for calls that sealed nodes also serve.
    link_allowing_sealed: Link,
}

struct Nodes {
    list: Vec<Node>,
    tls: Tls,
    /// The index of the node that responded last. The next call starts there.
    preferred: AtomicUsize,
}

/// Determines how a call is retried, and whether a lost response leaves the outcome unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// The request only reads, so a lost response has no consequences.
    Read,
    /// The request changes state or uses a key.
    Write,
    /// The request starts a procedure of many steps. Two nodes would both run the procedure, so the request is never hedged.
    Procedure,
}

/// A successful response with its metadata.
#[derive(Clone, Debug)]
pub struct Reply<T> {
    /// The response message.
    pub value: T,
    /// The position in the domain's log at which the request took effect, if any.
    pub revision: Option<Revision>,
    /// The id that all attempts carried.
    pub request_id: RequestId,
    /// The endpoint that responded.
    pub endpoint: Endpoint,
}

impl<T> Reply<T> {
    /// Transforms the value and keeps the metadata.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Reply<U> {
        Reply {
            value: change(self.value),
            revision: self.revision,
            request_id: self.request_id,
            endpoint: self.endpoint,
        }
    }
}

impl Client {
    /// Creates a client. Connections are opened on first use.
    ///
    /// # Errors
    /// If there are no endpoints, an endpoint is invalid, or the TLS material is unusable.
    pub fn new(config: ClientConfig) -> Result<Self, ClientError> {
        if config.endpoints.is_empty() {
            return Err(ClientError::NoEndpoints);
        }
        let tls = Tls::new(api_client_config(&config.tls)?);
        let list = config
            .endpoints
            .into_iter()
            .map(|endpoint| {
                let open = NodeRequirements { domain: config.domain, allow_sealed: false };
                let any = NodeRequirements { allow_sealed: true, ..open };
                Ok(Node {
                    link: link(&endpoint, &tls, open)?,
                    link_allowing_sealed: link(&endpoint, &tls, any)?,
                    endpoint,
                })
            })
            .collect::<Result<_, ClientError>>()?;
        Ok(Self {
            nodes: Arc::new(Nodes { list, tls, preferred: AtomicUsize::new(0) }),
            pinned: None,
            request_id: None,
            timeout: config.timeout,
            allow_sealed: false,
            only_open: false,
        })
    }

    /// Replaces the certificate and the CAs in this client and all clones. Open connections
    /// continue with the old material.
    ///
    /// # Errors
    /// If the new material is unusable. The old material then stays in use.
    pub fn replace_tls(&self, tls: &TlsMaterial) -> Result<(), ClientError> {
        self.nodes.tls.replace(api_client_config(tls)?);
        Ok(())
    }

    /// Returns the name in the certificate of the pinned node, or else of the first node. The node
    /// may claim another name in its responses.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn node_name(&self) -> Result<String, ConnectError> {
        node_name(&self.nodes.list[self.pinned.unwrap_or(0)].endpoint, &self.nodes.tls).await
    }

    /// The endpoints, in the order given.
    pub fn endpoints(&self) -> impl ExactSizeIterator<Item = &Endpoint> {
        self.nodes.list.iter().map(|node| &node.endpoint)
    }

    /// Returns a client pinned to `endpoint`. A pinned client makes a single attempt per call.
    ///
    /// # Errors
    /// If `endpoint` is not among the configured endpoints.
    pub fn at(&self, endpoint: &Endpoint) -> Result<Self, ClientError> {
        let found = self.endpoints().position(|known| known == endpoint);
        let pinned = Some(found.ok_or_else(|| ClientError::Endpoint(endpoint.clone()))?);
        Ok(Self { pinned, ..self.clone() })
    }

    /// Returns a client pinned to the first endpoint; see [`Client::at`].
    pub fn at_first(&self) -> Self {
        Self { pinned: Some(0), ..self.clone() }
    }

    /// Returns a client that sends `request_id` with every call, instead of a random id.
    pub fn with_request_id(&self, request_id: RequestId) -> Self {
        Self { request_id: Some(request_id), ..self.clone() }
    }

    /// Returns a client that requires every node to prove to be open, if the domain id is
    /// configured. By default, some calls also accept a sealed node, which proves nothing.
    pub fn only_open(&self) -> Self {
        Self { only_open: true, ..self.clone() }
    }

    /// Returns a client that also accepts sealed nodes.
    pub(crate) fn allow_sealed(&self) -> Self {
        Self { allow_sealed: true, ..self.clone() }
    }

    /// Returns a client with a different timeout.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// The timeout of a call, including retries.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Repeats a request with `send` until a node decides or the timeout expires.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if the service refused the request, [`ClientError::OutcomeUnknown`]
    /// if the request may have been applied, and [`ClientError::Unreachable`] otherwise.
    pub(crate) async fn call<Req, Res, Send, Sent>(
        &self,
        kind: CallKind,
        request: Req,
        send: Send,
    ) -> Result<Reply<Res>, ClientError>
    where
        Req: Clone,
        Send: Fn(AttemptChannel, Request<Req>) -> Sent,
        Sent: Future<Output = Result<Response<Res>, Status>>,
    {
        let request_id = self.request_id.clone().unwrap_or_else(RequestId::random);
        let mut retries = RetryState::new(self, kind, request_id);
        let mut open = FuturesUnordered::new();
        loop {
            let node = retries.node();
            if !retries.open.contains(&node) {
                let Node { endpoint, link, link_allowing_sealed } = &self.nodes.list[node];
                let link = if self.allow_sealed { link_allowing_sealed } else { link };
                let gate = SendGate::default();
                let request = retries.begin_attempt(link.request(request.clone()));
                let response = send(AttemptChannel(link.channel.clone(), gate.clone()), request);
                let (timeout, id) = (retries.attempt_timeout(), retries.request_id.clone());
                open.push(
                    async move { (node, attempt(response, &gate, timeout, endpoint, &id).await) },
                );
                let may_hedge = kind != CallKind::Procedure && retries.order.len() > 1;
                tokio::select! {
                    biased;
                    decided = self.await_decision(&mut retries, &mut open, Some(node)) => {
                        if let Some(decided) = decided {
                            return decided;
                        }
                    }
                    () = link.until_unresponsive(), if may_hedge => {}
                }
            }
            retries.attempts += 1;
            let Some(pause) = retries.next_delay() else { break };
            tokio::select! {
                Some(decided) = self.await_decision(&mut retries, &mut open, None) => return decided,
                () = tokio::time::sleep(pause) => {}
            }
        }
        let decided = self.await_decision(&mut retries, &mut open, None).await;
        decided.unwrap_or_else(|| Err(retries.give_up()))
    }

    /// Waits until an open attempt decides the call. `None`: the attempt at node `until` has failed, or all attempts have.
    async fn await_decision<Res>(
        &self,
        retries: &mut RetryState,
        open: &mut FuturesUnordered<
            impl Future<Output = (usize, Result<Response<Res>, AttemptError>)>,
        >,
        until: Option<usize>,
    ) -> Option<Result<Reply<Res>, ClientError>> {
        loop {
            let (node, result) = open.next().await?;
            retries.open.retain(|other| *other != node);
            if let Some(decided) = retries.decide(&self.nodes.list[node].endpoint, result) {
                self.nodes.preferred.store(node, Ordering::Relaxed);
                return Some(decided);
            }
            if until == Some(node) {
                return None;
            }
        }
    }
}

/// The state of one call across its attempts.
struct RetryState {
    request_id: RequestId,
    kind: CallKind,
    started: Instant,
    timeout: Duration,
    /// The node indexes in the order of one round.
    order: Vec<usize>,
    attempts: usize,
    /// The endpoints whose attempts have not ended yet.
    open: Vec<usize>,
    backoff: Duration,
    /// The start of the first attempt that may have reached a node.
    first_sent: Option<Instant>,
    attempt_began: Instant,
    possibly_applied: bool,
    permanent_in_round: usize,
    is_pinned: bool,
    /// The last failure at each endpoint.
    failures: Vec<EndpointFailure>,
}

impl RetryState {
    fn new(client: &Client, kind: CallKind, request_id: RequestId) -> Self {
        let count = client.nodes.list.len();
        let preferred = client.nodes.preferred.load(Ordering::Relaxed);
        let order = match client.pinned {
            Some(node) => vec![node],
            None => (0..count).map(|offset| (preferred + offset) % count).collect(),
        };
        let now = Instant::now();
        Self {
            request_id,
            kind,
            started: now,
            timeout: client.timeout,
            order,
            attempts: 0,
            open: Vec::new(),
            backoff: BACKOFF_MIN,
            first_sent: None,
            attempt_began: now,
            possibly_applied: false,
            permanent_in_round: 0,
            is_pinned: client.pinned.is_some(),
            failures: Vec::new(),
        }
    }

    fn node(&self) -> usize {
        self.order[self.attempts % self.order.len()]
    }

    /// Records the start of an attempt, and adds the headers of the call.
    fn begin_attempt<T>(&mut self, mut request: Request<T>) -> Request<T> {
        if !self.open.is_empty() {
            self.first_sent.get_or_insert(self.attempt_began);
        }
        self.open.push(self.node());
        self.attempt_began = Instant::now();
        let metadata = request.metadata_mut();
        let mut id: AsciiMetadataValue =
            self.request_id.as_str().parse().expect("a request id is printable ASCII");
        // Ids rarely repeat, so keep them out of the HPACK table.
        id.set_sensitive(true);
        metadata.insert(REQUEST_ID, id);
        if let Some(first) = self.first_sent {
            // An age of 0 would mean the first attempt.
            let age_ms = u64::try_from(first.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
            metadata.insert(ATTEMPT_AGE_MS, age_ms.into());
        }
        request
    }

    fn attempt_timeout(&self) -> Duration {
        let left = self.timeout.saturating_sub(self.started.elapsed());
        // A slow procedure must not start again at the next node. Pings end an attempt at a dead node.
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
    fn decide<T>(
        &mut self,
        endpoint: &Endpoint,
        result: Result<Response<T>, AttemptError>,
    ) -> Option<Result<Reply<T>, ClientError>> {
        let is_in_doubt = self.possibly_applied || !self.open.is_empty();
        match result {
            Ok(response) => return Some(Ok(self.reply(endpoint, response))),
            // Throttling says nothing about an earlier attempt, which may have taken effect.
            Err(AttemptError::Final(ServiceError { name, message, endpoint, .. }))
                if is_in_doubt && name == "ThrottlingException" =>
            {
                let failure = EndpointFailure { endpoint, name: Some(name), message };
                self.record_failure(FailedAttempt {
                    failure,
                    possibly_applied: false,
                    permanent: false,
                });
            }
            Err(AttemptError::Final(refusal)) => {
                return Some(Err(ClientError::Refused(refusal.into())));
            }
            Err(AttemptError::Retry(failed)) => self.record_failure(failed),
        }
        None
    }

    fn record_failure(&mut self, failed: FailedAttempt) {
        self.possibly_applied |= failed.possibly_applied;
        self.permanent_in_round += usize::from(failed.permanent);
        if failed.possibly_applied || failed.failure.name.is_some() {
            self.first_sent.get_or_insert(self.attempt_began);
        }
        self.failures.retain(|known| known.endpoint != failed.failure.endpoint);
        self.failures.push(failed.failure);
    }

    /// Returns the delay before the next attempt, or `None` to give up.
    fn next_delay(&mut self) -> Option<Duration> {
        let latest = self.timeout - LAST_ATTEMPT_MIN.min(self.timeout / LAST_ATTEMPT_DIVISOR);
        if self.is_pinned || self.started.elapsed() >= latest {
            return None;
        }
        if !self.attempts.is_multiple_of(self.order.len()) {
            return Some(Duration::ZERO);
        }
        if std::mem::take(&mut self.permanent_in_round) == self.order.len() {
            return None;
        }
        let pause = self.backoff;
        self.backoff = (pause * 2).min(BACKOFF_MAX);
        (self.started.elapsed() + pause < latest).then_some(pause)
    }

    fn give_up(self) -> ClientError {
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
                attempt_began: now,
                possibly_applied: false,
                permanent_in_round: 0,
                is_pinned: false,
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
