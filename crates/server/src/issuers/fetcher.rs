//! The loop of one followed issuer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use conclave_api::error::{RequestError, unavailable};
use conclave_input::decode_text;
use conclave_kms::Caller;
use conclave_kms::identity::{FetchVerdict, FetchedKeys, KEY_SET_BYTES_MAX, KeyFetch};
use conclave_proto::peer::FetchIssuerKeysRequest;
use conclave_seal::RaftId;
use conclave_transport::{Outbound, OutboundLimits, Resolver, call};
use tracing::{debug, info, warn};

use super::schedule::{Demand, Schedule};
use crate::execute::commit::{COMMIT_TIMEOUT, wait_applied};
use crate::execute::decide::look_up_now;
use crate::execute::request::commit_request;
use crate::hosted::HostedDomain;
use crate::issuer_table::{FETCH_WAIT_MAX, IssuerSlot};
use crate::links::leader::is_open_leader;
use crate::node::Node;
use crate::node::domain_host::DomainHost;
use crate::peer::dialer::RequiredProof;

/// A slow lookup of the name goes on after its fetch has failed, and serves the next fetch.
const LIMITS: OutboundLimits = OutboundLimits {
    connect_timeout: Duration::from_secs(5),
    request_timeout: Duration::from_secs(10),
    response_bytes_max: KEY_SET_BYTES_MAX,
};
/// How soon an idle loop notices a new leader or new terms.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failed call to the leader, as during an election.
const CALL_PAUSE: Duration = Duration::from_millis(250);

pub(super) async fn follow_issuer((DomainHost { node, hosted }, name): (DomainHost, String)) {
    let slot = hosted.issuers.slot(&name);
    *slot.failure.lock() = None;
    let mut fetcher =
        Fetcher { node, hosted, name, slot, schedule: Schedule::default(), skipped: Vec::new() };
    loop {
        let round = match is_open_leader(&fetcher.hosted) {
            true => fetcher.lead().await,
            false => fetcher.ask_leader().await,
        };
        match round {
            Ok(pause) => fetcher.slot.sleep_until_login(pause.min(POLL_INTERVAL)).await,
            Err(error) => {
                debug!(issuer = fetcher.name, reason = error.message, "no fetch of keys for now");
                tokio::time::sleep(CALL_PAUSE).await;
            }
        }
    }
}

struct Fetcher {
    node: Arc<Node>,
    hosted: Arc<HostedDomain>,
    name: String,
    slot: Arc<IssuerSlot>,
    schedule: Schedule,
    /// The remarks on the last set, so that the log has each only once.
    skipped: Vec<String>,
}

impl Fetcher {
    /// Fetches the keys if that is due. Returns the pause before the next round.
    async fn lead(&mut self) -> Result<Duration, RequestError> {
        let planned = look_up_now(&self.hosted, |ctx| KeyFetch::plan(ctx, &self.name))?;
        let Some(fetch) = planned else { return Ok(POLL_INTERVAL) };
        let demand = Demand {
            following_id: fetch.following_id,
            confirm_after: fetch.confirm_after,
            has_waiting_login: self.slot.is_wanted(),
        };
        let began = Instant::now();
        let pause = self.schedule.pause(demand, began);
        if !pause.is_zero() {
            return Ok(pause);
        }
        self.schedule.record_start(began);
        let failure = match download(&fetch).await {
            Ok(document) => self.commit(&fetch, &document).await?,
            Err(reason) => Some(reason),
        };
        self.schedule.record_result(fetch.following_id, failure.is_some());
        self.report(failure.map(|reason| format!("{reason} ({})", fetch.url)));
        self.slot.finish_fetch(began);
        Ok(Duration::ZERO)
    }

    /// Returns the problem of an unusable document. After an error, the logins wait for another
    /// fetch, possibly by another leader.
    async fn commit(
        &mut self,
        fetch: &KeyFetch,
        document: &FetchedKeys,
    ) -> Result<Option<String>, RequestError> {
        let hosted = &*self.hosted;
        let verdict = look_up_now(hosted, |ctx| fetch.judge(ctx, document))?;
        let Some(FetchVerdict { request, problem, skipped }) =
            verdict.filter(|_| is_open_leader(hosted))
        else {
            return Err(unavailable("the issuer or the leader has changed during the fetch"));
        };
        for remark in skipped.iter().filter(|remark| !self.skipped.contains(remark)) {
            info!(issuer = self.name, remark, "a key of the fetched set is left out");
        }
        self.skipped = skipped;
        if let Some(request) = request {
            let caller = Caller::node(&hosted.name);
            let counters = &self.node.request_counters;
            let done = commit_request(hosted, counters, &caller, Duration::ZERO, &request, None);
            let (_, revision) = done.await?.into_response(&hosted.domain_name())?;
            wait_applied(hosted, revision.log_index.0, Instant::now() + COMMIT_TIMEOUT).await?;
            info!(issuer = self.name, action = request.action().name(), "committed fetched keys");
        }
        Ok(problem)
    }

    fn report(&self, failure: Option<String>) {
        let previous = std::mem::replace(&mut *self.slot.failure.lock(), failure.clone());
        match failure {
            _ if failure == previous => {}
            Some(reason) => warn!(issuer = self.name, reason, "cannot fetch the issuer's keys"),
            None => info!(issuer = self.name, "the issuer's keys can be fetched again"),
        }
    }

    /// Has the leader fetch the keys if a login is waiting. Returns the pause before the next round.
    async fn ask_leader(&mut self) -> Result<Duration, RequestError> {
        self.schedule.forget_result();
        *self.slot.failure.lock() = None;
        if !self.slot.is_wanted() {
            return Ok(POLL_INTERVAL);
        }
        let roster = self.hosted.roster()?;
        let leader = self.hosted.replica.status().leader.and_then(|id| roster.voter(id));
        let leader = leader.filter(|leader| leader.raft_id != self.hosted.raft_id().0);
        let leader = leader.ok_or_else(|| unavailable("there is no leader"))?;
        let to = Some((self.hosted.domain_id(), RaftId(leader.raft_id)));
        let mut client =
            self.node.dialer.client(&leader.name, &leader.peer, to, RequiredProof::Open)?;
        let sent = Instant::now();
        let request = FetchIssuerKeysRequest { issuer: self.name.clone() };
        let response = call(FETCH_WAIT_MAX, client.fetch_issuer_keys(request)).await?;
        // The fetch also serves the logins that arrived here while the leader was waiting for it.
        let waited = Duration::from_millis(response.waited_ms.into());
        self.slot.finish_fetch((sent + waited).min(Instant::now()));
        Ok(Duration::ZERO)
    }
}

async fn download(fetch: &KeyFetch) -> Result<FetchedKeys, String> {
    let ca_pem = Some(fetch.ca_pem.as_bytes());
    let client = Outbound::new(&fetch.url, ca_pem, LIMITS, &Resolver::system())
        .map_err(|error| error.to_string())?;
    let body = client.get(fetch.url.as_str()).await.map_err(|error| error.to_string())?;
    // A file that a web server passes on may begin with a byte order mark.
    let text = decode_text(&body).map_err(|_| "the response is not text".to_owned())?;
    Ok(FetchedKeys::parse(text.as_bytes()))
}
