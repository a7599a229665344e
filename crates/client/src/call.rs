//! The client and the retry loop that all calls share.
//!
//! Endpoints are tried in turn, starting with the last endpoint that responded, or with a faster
//! endpoint from a survey (`routing/survey.rs`). The backoff between
//! rounds starts at 50 ms and doubles up to 250 ms. Every attempt carries the request id, so the
//! cluster can tell a retry from a new request. Retries also carry the age of the first attempt, so
//! the cluster can detect a retry of a request that is too old to be remembered.
//!
//! If a node stops responding, the next attempt begins while the earlier attempt stays open, and
//! the first response wins (hedged requests: Dean and Barroso, "The Tail at Scale", 2013).
//!
//! A *domain* is one Raft group with its keys. An *open* node holds the domain's keys, and proves
//! so with a signature at the start of each connection. A *sealed* node does not hold the keys and
//! cannot send a proof, so only a few calls, such as Unseal and Status, accept a sealed node.

mod earlier_id;
mod preference;
mod previous_pair;
mod readiness;

use std::{
    future::Future,
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use conclave_pki::{
    Identity, TlsMaterial, api_client_config, domain::DomainId, session_client_config,
};
use conclave_proto::{CallerReason, REASON_HEADER};
use conclave_transport::Resolver;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use http::{HeaderMap, HeaderValue};
use parking_lot::Mutex;
use tonic::{Request, Response, Status};

use crate::{
    attempt::{AttemptError, attempt},
    channel::{AttemptChannel, SendGate},
    connect::{ConnectError, Dialer, Tls, node_name},
    endpoint::Endpoint,
    error::{ClientError, EndpointFailure},
    fallback::CertificateCare,
    recovery_time::RecoveryTime,
    reply::Reply,
    request_id::RequestId,
    retry::{CallKind, Repetition, RetryState},
    routing::balance::{FirstChoice, Health},
    routing::node::{Links, Node},
    routing::survey::SurveyTimer,
    session::{SessionConfig, SessionCredentials},
};

/// The default timeout of a call, including retries.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// The endpoints, credentials and timeout of a [`Client`].
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The API addresses of the nodes, at least one.
    pub endpoints: Vec<Endpoint>,
    /// The domain that the nodes must prove to belong to. With `None`, an attacker with the TLS key of
    /// any node can answer, and the client may go back to an old group after a promotion.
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
    /// The index of the only node to call, if any.
    pinned: Option<usize>,
    repetition: Repetition,
    pub(crate) request_id: Option<RequestId>,
    reason: Option<HeaderValue>,
    pub(crate) credentials: Option<SessionCredentials>,
    timeout: Duration,
    /// See [`Client::with_probe_timeout`].
    probe_timeout: Option<Duration>,
    pub(crate) allow_sealed: bool,
    is_balanced: bool,
    /// Calls of a balanced client with the same turn go to the same node. By default, each call has its own.
    pub(crate) turn: Option<usize>,
    /// Takes precedence over the turn, if such a node is near.
    pub(crate) first_choice: Option<FirstChoice>,
    pub(crate) only_open: bool,
    on_failure: Option<FailureObserver>,
    on_unsaved: Option<UnsavedObserver>,
    pub(crate) care: CertificateCare<Client>,
}

type FailureObserver = Arc<dyn Fn(&EndpointFailure) + Send + Sync>;
type UnsavedObserver = Arc<dyn Fn() + Send + Sync>;

struct Nodes {
    list: Vec<Node>,
    tls: Tls,
    /// The certificate with which the links connect.
    certificate: Mutex<Option<Identity>>,
    domain: Option<DomainId>,
    recovery_time: Arc<RecoveryTime>,
    /// The index of the node that responded last. The next call starts there.
    preferred: AtomicUsize,
    /// The number of calls by balanced clients.
    balanced_calls: AtomicUsize,
    survey: Mutex<SurveyTimer>,
}

impl Client {
    /// Creates a client. Connections are opened on first use.
    ///
    /// # Errors
    /// If there are no endpoints, an endpoint is invalid, or the TLS material is unusable.
    pub fn new(config: ClientConfig) -> Result<Self, ClientError> {
        Self::with_resolver(config, &Resolver::system())
    }

    /// Like [`Client::new`], with another source of addresses. Not part of the stable interface.
    #[doc(hidden)]
    pub fn with_resolver(config: ClientConfig, resolver: &Resolver) -> Result<Self, ClientError> {
        let ClientConfig { endpoints, domain, tls, timeout } = config;
        let certificate = Some(tls.identity().clone());
        let tls = Tls::new(api_client_config(&tls)?);
        Self::create(endpoints, resolver, domain, tls, certificate, timeout)
    }

    /// Creates a client of the SigV4 listeners. The client can exchange a token, and needs
    /// [`Client::with_credentials`] for all other calls.
    ///
    /// # Errors
    /// If there are no endpoints, or an endpoint is invalid.
    pub fn without_certificate(config: SessionConfig) -> Result<Self, ClientError> {
        let SessionConfig { endpoints, domain, cas, timeout } = config;
        let tls = Tls::new(session_client_config(&cas)?);
        Ok(Self::create(endpoints, &Resolver::system(), Some(domain), tls, None, timeout)?
            .only_open())
    }

    pub(crate) fn create(
        endpoints: Vec<Endpoint>,
        resolver: &Resolver,
        domain: Option<DomainId>,
        tls: Tls,
        certificate: Option<Identity>,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        if endpoints.is_empty() {
            return Err(ClientError::NoEndpoints);
        }
        let recovery_time = Arc::default();
        let list = endpoints
            .into_iter()
            .map(|endpoint| {
                let dialer = Arc::new(Dialer::new(endpoint, resolver.clone()));
                Ok(Node {
                    links: Links::new(&dialer, &tls, domain, &recovery_time)?.into(),
                    health: Mutex::new(Health::new()),
                    dialer,
                })
            })
            .collect::<Result<_, ClientError>>()?;
        Ok(Self {
            nodes: Arc::new(Nodes {
                list,
                tls,
                certificate: Mutex::new(certificate),
                domain,
                recovery_time,
                preferred: 0.into(),
                balanced_calls: 0.into(),
                survey: Mutex::default(),
            }),
            pinned: None,
            repetition: Repetition::Failover,
            request_id: None,
            reason: None,
            credentials: None,
            timeout,
            probe_timeout: None,
            allow_sealed: false,
            is_balanced: false,
            turn: None,
            first_choice: None,
            only_open: false,
            on_failure: None,
            on_unsaved: None,
            care: CertificateCare::NONE,
        })
    }

    /// Replaces the certificate and the CAs in this client and all clones. With another
    /// certificate, later calls use new connections, and running calls end on the old connections.
    /// Like [`Client::new`], this method needs a Tokio runtime.
    ///
    /// # Errors
    /// If the new material is unusable. The old material then stays in use.
    pub fn replace_tls(&self, tls: &TlsMaterial) -> Result<(), ClientError> {
        let Nodes { list, tls: shared, certificate, domain, recovery_time, .. } = &*self.nodes;
        let mut certificate = certificate.lock();
        shared.replace(api_client_config(tls)?);
        if certificate.as_ref() != Some(tls.identity()) {
            for node in list {
                let links = Links::new(&node.dialer, shared, *domain, recovery_time)?;
                *node.links.write() = links;
            }
            *certificate = Some(tls.identity().clone());
        }
        Ok(())
    }

    /// Identifies the certificate of new connections.
    pub(crate) fn certificate_hash(&self) -> Option<[u8; 32]> {
        let certificate = self.nodes.certificate.lock();
        certificate.as_ref().map(|it| *it.tbs_sha256())
    }

    /// Lets the *recovery time* outlive this client. No node of a group from before `seen_ms` will
    /// serve the client, and `on_rise` gets each later time before the call returns. Needs
    /// [`ClientConfig::domain`]. Only the first `on_rise` is kept.
    pub fn remember_recovery_time(
        &self,
        seen_ms: u64,
        on_rise: impl Fn(u64) + Send + Sync + 'static,
    ) {
        self.nodes.recovery_time.restore(seen_ms, Box::new(on_rise));
    }

    /// Returns the name in the certificate of the pinned node, or else of the first node. The node
    /// may claim another name in its responses.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn node_name(&self) -> Result<String, ConnectError> {
        node_name(&self.nodes.list[self.pinned.unwrap_or(0)].dialer, &self.nodes.tls).await
    }

    /// Like [`Client::node_name`], with the retries and the timeout of a call.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`].
    pub async fn fetch_node_name(&self) -> Result<String, ClientError> {
        let node = Self { pinned: Some(self.pinned.unwrap_or(0)), ..self.clone() };
        let named = node.call(CallKind::Read, (), |_, _, _| async {
            self.node_name().await.map(Response::new).map_err(ConnectError::into_status)
        });
        Ok(named.await?.value)
    }

    /// The endpoints, in the order given.
    pub fn endpoints(&self) -> impl ExactSizeIterator<Item = &Endpoint> {
        self.nodes.list.iter().map(|node| &node.dialer.endpoint)
    }

    /// Returns a client pinned to `endpoint`. A pinned client makes a single attempt per call.
    ///
    /// # Errors
    /// If `endpoint` is not among the configured endpoints.
    pub fn at(&self, endpoint: &Endpoint) -> Result<Self, ClientError> {
        let found = self.endpoints().position(|known| known == endpoint);
        let pinned = Some(found.ok_or_else(|| ClientError::Endpoint(endpoint.clone()))?);
        Ok(Self { pinned, repetition: Repetition::Never, ..self.clone() })
    }

    /// Returns a client pinned to the first endpoint; see [`Client::at`].
    pub fn at_first(&self) -> Self {
        Self { pinned: Some(0), repetition: Repetition::Never, ..self.clone() }
    }

    /// Returns a client that retries until the timeout, or makes a single attempt. A pinned client
    /// does not repeat a change that its node may have executed.
    pub fn with_retries(&self, has_retries: bool) -> Self {
        let repetition = match self.pinned {
            _ if !has_retries => Repetition::Never,
            Some(_) => Repetition::SameNode,
            None => Repetition::Failover,
        };
        Self { repetition, ..self.clone() }
    }

    /// Returns a client that sends `request_id` with every call, instead of a random id.
    pub fn with_request_id(&self, request_id: RequestId) -> Self {
        Self { request_id: Some(request_id), ..self.clone() }
    }

    /// Returns a client whose calls tell the audit log why they are made. Nodes before 0.6 ignore it.
    pub fn with_reason(&self, reason: &CallerReason) -> Self {
        let header = HeaderValue::from_bytes(reason.as_str().as_bytes());
        Self { reason: Some(header.expect("a reason has no control character")), ..self.clone() }
    }

    /// Returns a client that requires every node to prove to be open, if the domain id is
    /// configured. By default, some calls also accept a sealed node, which proves nothing.
    pub fn only_open(&self) -> Self {
        Self { only_open: true, ..self.clone() }
    }

    /// Returns a client that spreads its calls over the fastest ready nodes in turn. Run
    /// [`Client::check_health`] beside the calls, so the client knows these nodes.
    pub fn balanced(&self) -> Self {
        Self { is_balanced: true, ..self.clone() }
    }

    /// Returns a client that also accepts sealed nodes. Credentials go only to proven nodes.
    pub(crate) fn allow_sealed(&self) -> Self {
        Self { allow_sealed: self.credentials.is_none(), ..self.clone() }
    }

    /// Returns a client that reports each retryable failure to `observer` at once. Otherwise, the
    /// caller learns about failures only when the call gives up.
    pub fn on_retryable_failure(
        &self,
        observer: impl Fn(&EndpointFailure) + Send + Sync + 'static,
    ) -> Self {
        Self { on_failure: Some(Arc::new(observer)), ..self.clone() }
    }

    /// Returns a client that calls `observer` before it returns the reply to an *unsaved* change. Such
    /// a change is in effect, but a restore would still undo it. Nodes report this only under the
    /// mode `require` of the key journal.
    pub fn on_unsaved_change(&self, observer: impl Fn() + Send + Sync + 'static) -> Self {
        Self { on_unsaved: Some(Arc::new(observer)), ..self.clone() }
    }

    /// Returns a client with a different timeout.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns a client for calls that should not wait long for a silent node. A call gives up
    /// `limit` after the nodes' names are looked up, and at the latest after the timeout. A timeout
    /// above [`TIMEOUT_DEFAULT`] stretches `limit` in proportion.
    pub fn with_probe_timeout(&self, limit: Duration) -> Self {
        Self { probe_timeout: Some(limit), ..self.clone() }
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
    pub(crate) async fn call_nodes<Req, Res, Send, Sent>(
        &self,
        kind: CallKind,
        request: Req,
        send: Send,
    ) -> Result<Reply<Res>, ClientError>
    where
        Req: Clone,
        Send: Fn(&Endpoint, AttemptChannel, Request<Req>) -> Sent,
        Sent: Future<Output = Result<Response<Res>, Status>>,
    {
        let mut retries = RetryState::new(
            kind,
            self.next_request_id(),
            self.node_order(),
            self.repetition,
            self.timeout,
        );
        retries.ends_if_unrecorded = self.care.ends_if_unrecorded;
        if let Some(limit) = self.probe_timeout {
            let dialers = retries.order.iter().map(|node| &self.nodes.list[*node].dialer);
            let lookups: Vec<_> = dialers.map(|it| it.await_first_lookup(self.timeout)).collect();
            // The attempts report a failed lookup.
            join_all(lookups).await;
            retries.end_within(limit, TIMEOUT_DEFAULT);
        }
        let mut open = FuturesUnordered::new();
        loop {
            let node = retries.node();
            // Skip a node whose attempt from an earlier round is still running.
            if !retries.open.contains(&node) {
                let dialer = &self.nodes.list[node].dialer;
                let endpoint = &dialer.endpoint;
                let link = self.nodes.list[node].link(self.allow_sealed);
                let gate = SendGate::default();
                let mut request = retries.begin_attempt(link.request(request.clone()));
                if let Some(reason) = &self.reason {
                    let headers: &mut HeaderMap = request.metadata_mut().as_mut();
                    headers.insert(REASON_HEADER, reason.clone());
                }
                if let Some(credentials) = &self.credentials {
                    credentials.add_to(&mut request);
                }
                let channel = AttemptChannel(link.channel.clone(), gate.clone());
                let response = send(endpoint, channel, request);
                let lookup_wait = retries.lookup_wait(dialer.lookup_head_start());
                let response = async move {
                    let looked_up = dialer.await_first_lookup(lookup_wait).await;
                    looked_up.map_err(|error| ConnectError::of_lookup(error).into_status())?;
                    response.await
                };
                let timeout = retries.attempt_timeout();
                let id = retries.request_id.clone();
                open.push(
                    async move { (node, attempt(response, &gate, timeout, endpoint, &id).await) },
                );
                // Wait for this attempt to end. If the node stops answering health checks, go on to
                // the next node and leave the attempt running.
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
        // No further attempt may begin, but a running attempt can still decide the call.
        let decided = self.await_decision(&mut retries, &mut open, None).await;
        decided.unwrap_or_else(|| Err(retries.give_up()))
    }

    /// The id of [`Client::with_request_id`], or else a new id.
    pub(crate) fn next_request_id(&self) -> RequestId {
        self.request_id.clone().unwrap_or_else(RequestId::random)
    }

    /// Waits until a running attempt decides the call. Returns `None` when the attempt at node
    /// `until` has failed, or when no attempt is left.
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
            if let (Some(observer), Err(AttemptError::Retry(failed))) = (&self.on_failure, &result)
                && self.repetition != Repetition::Never
                && !failed.permanent
                && !retries.is_reason_to_end(&failed.failure)
            {
                let mut failure = failed.failure.clone();
                if self.allow_sealed {
                    // A sealed node proves nothing, so the text may be from an impostor.
                    failure.keep_verified(|_, _| None, "the node answers with an error");
                }
                observer(&failure);
            }
            if let (Some(observer), Ok(response)) = (&self.on_unsaved, &result)
                && response.metadata().contains_key(crate::attempt::UNSAVED)
            {
                observer();
            }
            if let Some(decided) = retries.decide(&self.nodes.list[node].dialer.endpoint, result) {
                self.record_response(node, retries);
                return Some(decided);
            }
            if until == Some(node) {
                return None;
            }
        }
    }
}
