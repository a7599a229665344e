//! Three domains, and the calls that their servers would make.

use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut, Index, IndexMut};

use conclave_kms::links::{
    FollowUp, LinkPeer, LinkQuestion, OutgoingTask, TaskInfo, check_response, own_greeting,
    read_tasks, receive_greeting, survey_keys, sync_response,
};
use conclave_kms::{Caller, Decision, Refusal, Request, RequestContext, Response, decide};
use conclave_pki::domain::DomainId;
use conclave_proto::link::{Greeting, SharedKey, SyncKeyRequest, SyncKeyResponse};
use conclave_proto::{Feature, audit, record, seal, v1};
use conclave_seal::approval;
use conclave_seal::membership::Placement;
use conclave_seal::operator_share::OperatorShare;

use crate::common::{CallResult, PRINCIPALS, Service, created, decrypt, tags};
use crate::import_helpers::{describe, send};

pub(crate) const EU: usize = 0;
pub(crate) const IE: usize = 1;
pub(crate) const US: usize = 2;
pub(crate) const NAMES: [&str; 3] = ["eu", "ie", "us"];
pub(crate) const DAY_MS: u64 = 86_400_000;
const PAIRS: [(usize, usize); 6] = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];

pub(crate) struct Domain {
    pub(crate) service: Service,
    /// The identity that the server would prove.
    pub(crate) peer: LinkPeer,
    region: &'static str,
    /// The number of key materials in all messages to this domain.
    pub(crate) material_received: usize,
}

pub(crate) struct World(pub(crate) [Domain; 3]);

impl Domain {
    pub(crate) fn new(name: &str, region: &'static str, seed: u64) -> Self {
        Self::of(Service::of_domain(name, seed).without_deletion_protection(), region)
    }

    pub(crate) fn of(service: Service, region: &'static str) -> Self {
        let ids = vec![service.keyring.domain()];
        let peer = LinkPeer { name: service.domain.name.clone(), ids, recovery_ms: 0 };
        let mut domain = Self { service, peer, region, material_received: 0 };
        domain.allow_regions(&[region]);
        domain
    }

    /// Writes the allowed regions without a check.
    pub(crate) fn allow_regions(&mut self, regions: &[&str]) {
        let placement = record::Placement { regions: strings(regions), ..Default::default() };
        self.store.write(vec![Placement::parse(&placement).unwrap().to_write()]);
    }

    pub(crate) fn with_context<T>(&mut self, work: impl FnOnce(&mut RequestContext<'_>) -> T) -> T {
        let store = self.store.clone();
        work(&mut self.ctx(&store, &Caller::node("node-1")))
    }

    /// Commits a step of the server.
    pub(crate) fn step(&mut self, request: &Request) -> CallResult {
        self.call_as(&Caller::node("node-1"), request)
    }

    /// The approvals of two of the three operators.
    pub(crate) fn approve(&self, action: &approval::Action) -> Vec<seal::SignedApproval> {
        let shares = self.operator_shares[..2].iter();
        let shares = shares.map(|text| OperatorShare::from_text(text.expose()).unwrap());
        let sign = |share| approval::sign(action, &share, self.now_ms, approval::VALID_MS_DEFAULT);
        shares.map(sign).collect()
    }

    pub(crate) fn add_link_request(
        &self,
        name: &str,
        id: DomainId,
        regions: &[&str],
    ) -> v1::AddLinkRequest {
        let (name, regions) = (name.to_owned(), strings(regions));
        let domain_id = id.0.to_vec();
        let action = seal::AddLink { name: name.clone(), domain_id, regions: regions.clone() };
        v1::AddLinkRequest {
            endpoints: vec![format!("https://{name}:7400")],
            approvals: self.approve(&approval::Action::AddLink(action)),
            domain_id: id.to_string(),
            name,
            regions,
        }
    }

    pub(crate) fn remove_link_request(&self, name: &str) -> v1::RemoveLinkRequest {
        let action = approval::Action::RemoveLink(seal::RemoveLink { name: name.to_owned() });
        v1::RemoveLinkRequest { name: name.to_owned(), approvals: self.approve(&action) }
    }

    /// Returns `ok`, or the refusal.
    pub(crate) fn hear(&mut self, peer: &LinkPeer, greeting: &Greeting) -> String {
        match self.with_context(|ctx| receive_greeting(ctx, peer, greeting)).unwrap() {
            Ok(Some(request)) => reason(&self.step(&request)),
            Ok(None) => "ok".to_owned(),
            Err(refusal) => refusal.reason(),
        }
    }
}

impl World {
    /// `eu` in `fra`, `ie` in `dub` and `us` in `iad`.
    pub(crate) fn unlinked() -> Self {
        Self::unlinked_at_level(Feature::LEVEL_MAX)
    }

    fn unlinked_at_level(level: u32) -> Self {
        Self([(EU, "fra"), (IE, "dub"), (US, "iad")].map(|(at, region)| {
            let service = Service::of_domain_at_level(NAMES[at], 100 + at as u64, level);
            Domain::of(service.without_deletion_protection(), region)
        }))
    }

    pub(crate) fn linked() -> Self {
        Self::linked_at_level(Feature::LEVEL_MAX)
    }

    pub(crate) fn linked_at_level(level: u32) -> Self {
        let mut world = Self::unlinked_at_level(level);
        [(EU, IE), (EU, US), (IE, US)].into_iter().for_each(|(a, b)| world.link(a, b));
        world
    }

    /// Linked domains, and a symmetric key in `eu` with the `replicas`.
    pub(crate) fn with_key(replicas: &[usize]) -> (Self, String) {
        let mut world = Self::linked();
        let key = world.create(v1::CreateKeyRequest::default());
        replicas.iter().for_each(|to| world.replicate(EU, &key, *to));
        (world, key)
    }

    /// Creates a multi-region key in `eu`.
    pub(crate) fn create(&mut self, request: v1::CreateKeyRequest) -> String {
        created(self.call(EU, v1::CreateKeyRequest { multi_region: true, ..request })).key_id
    }

    pub(crate) fn link(&mut self, one: usize, other: usize) {
        self.add_link(one, other);
        self.add_link(other, one);
        assert_eq!([self.greet(one, other), self.greet(other, one)], ["ok", "ok"]);
        self.drain();
    }

    pub(crate) fn add_link(&mut self, at: usize, to: usize) {
        let id = *self[to].peer.ids.last().unwrap();
        self.must(at, self[at].add_link_request(NAMES[to], id, &[self[to].region]));
    }

    pub(crate) fn remove_link(&mut self, at: usize, to: usize) {
        self.must(at, self[at].remove_link_request(NAMES[to]));
    }

    pub(crate) fn link_status(&mut self, at: usize, to: usize) -> v1::LinkStatus {
        let listed: v1::ListLinksResponse = self.get(at, v1::ListLinksRequest {});
        listed.links.into_iter().find(|link| link.name == NAMES[to]).unwrap()
    }

    pub(crate) fn greeting(&mut self, from: usize, to: usize) -> Greeting {
        let greeting = self[from].with_context(|ctx| own_greeting(ctx, NAMES[to])).unwrap();
        Greeting { endpoints: vec![format!("https://{}:7400", NAMES[from])], ..greeting }
    }

    pub(crate) fn greet(&mut self, from: usize, to: usize) -> String {
        let (greeting, peer) = (self.greeting(from, to), self[from].peer.clone());
        self[to].hear(&peer, &greeting)
    }

    /// Adds a rule that pins the keys with the tag `data=eu`, and tells the other domains.
    pub(crate) fn add_rule(&mut self, at: usize, regions: &[&str]) {
        let stored: v1::GetResidencyRulesResponse =
            self.get(at, v1::GetResidencyRulesRequest::default());
        let mut residency = stored.residency.unwrap();
        residency.rules.push(record::ResidencyRule {
            name: "eu-only".to_owned(),
            regions: strings(regions),
            tag_key: "data".to_owned(),
            tag_value: "eu".to_owned(),
            ..Default::default()
        });
        let residency = Some(residency);
        self.must(at, v1::PutResidencyRulesRequest { residency, approvals: Vec::new() });
        for to in (0..3).filter(|to| *to != at) {
            self.greet(at, to);
        }
    }

    /// Commits a request like the server, with its dry run in another domain.
    pub(crate) fn call_as(&mut self, at: usize, caller: &Caller, request: &Request) -> CallResult {
        let result = loop {
            let store = self[at].store.clone();
            match decide(&mut self[at].ctx(&store, caller), request).unwrap() {
                Decision::Plan(plan) => break self[at].commit(caller, request, plan),
                Decision::Compute(computation) => computation.run(),
                Decision::AskLink(question) => self.answer(at, *question),
                Decision::Continue => {}
                Decision::AskStore(question) => question.fail("no device"),
            }
        };
        self.pass_time(10);
        result
    }

    pub(crate) fn answer(&mut self, from: usize, question: LinkQuestion) {
        assert_eq!(count_material(question.request.key.as_ref()), 0, "a dry run has no material");
        let to = NAMES.iter().position(|name| *name == question.domain).unwrap();
        let check = Request::check_key(self[from].peer.clone(), question.request.clone());
        question.answer(Ok(check_response(check.and_then(|check| self[to].step(&check).reply))));
    }

    /// A caller whose role allows the request.
    pub(crate) fn caller_for(&mut self, at: usize, request: &Request) -> Caller {
        let roles = request.action().roles();
        let allowed = PRINCIPALS.iter().find(|(_, of)| roles.iter().any(|role| role.name() == *of));
        self[at].caller(allowed.map_or("nobody", |(name, _)| name))
    }

    pub(crate) fn call(&mut self, at: usize, request: impl Message) -> CallResult {
        let request = request.try_into().unwrap();
        let caller = self.caller_for(at, &request);
        self.call_as(at, &caller, &request)
    }

    /// `ok`, or the exception and its message.
    pub(crate) fn outcome(&mut self, at: usize, request: impl Message) -> String {
        reason(&self.call(at, request))
    }

    #[track_caller]
    pub(crate) fn must(&mut self, at: usize, request: impl Message) {
        assert_eq!(self.outcome(at, request), "ok");
    }

    #[track_caller]
    pub(crate) fn refuse(&mut self, at: usize, request: impl Message, exception: &str, part: &str) {
        let outcome = self.outcome(at, request);
        assert!(outcome.starts_with(exception) && outcome.contains(part), "{outcome}");
    }

    #[track_caller]
    pub(crate) fn get<R: TryFrom<Response>>(&mut self, at: usize, request: impl Message) -> R {
        R::try_from(self.call(at, request).reply.unwrap()).ok().unwrap()
    }

    pub(crate) fn follow_up(
        &mut self,
        at: usize,
        request: &Request,
        to: &mut Response,
    ) -> FollowUp {
        assert!(request.needs_follow_up());
        self[at].with_context(|ctx| request.follow_up(ctx, to)).unwrap()
    }

    #[track_caller]
    pub(crate) fn replicate(&mut self, at: usize, key: &str, to: usize) {
        self.must(at, replicate(key, to));
        self.drain();
    }

    pub(crate) fn tasks(&mut self, from: usize, to: usize) -> Vec<TaskInfo> {
        self[from].with_context(|ctx| read_tasks(ctx, NAMES[to], None, 1000)).unwrap()
    }

    /// Starts each task of a link, and returns the messages.
    pub(crate) fn start(&mut self, from: usize, to: usize) -> Vec<OutgoingTask> {
        let mut outgoing = Vec::new();
        for task in self.tasks(from, to) {
            let request = Request::start_task(task.record, Some(self[to].peer.clone()));
            if let Ok(Response::SendTask(task)) = self[from].step(&request).reply {
                outgoing.push(*task);
            }
        }
        outgoing
    }

    pub(crate) fn receive(
        &mut self,
        from: usize,
        to: usize,
        sent: &SyncKeyRequest,
    ) -> SyncKeyResponse {
        self[to].material_received += count_material(sent.key.as_ref());
        let request = Request::receive_key(self[from].peer.clone(), sent.clone()).unwrap();
        let response = sync_response(self[to].step(&request).reply);
        self[from].material_received += count_material(response.key.as_ref());
        response
    }

    /// Runs each task of a link once.
    pub(crate) fn sync(&mut self, from: usize, to: usize) {
        for OutgoingTask { request, ticket } in self.start(from, to) {
            let response = self.receive(from, to, &request);
            let finish = Request::finish_task(ticket, self[to].peer.clone(), Ok(response));
            drop(self[from].step(&finish));
        }
    }

    /// Runs all tasks until only failing tasks remain.
    pub(crate) fn drain(&mut self) {
        for _ in 0..20 {
            let before = PAIRS.map(|(from, to)| self.tasks(from, to));
            PAIRS.into_iter().for_each(|(from, to)| self.sync(from, to));
            if before == PAIRS.map(|(from, to)| self.tasks(from, to)) {
                return;
            }
        }
        panic!("the tasks do not come to an end");
    }

    pub(crate) fn pass_time(&mut self, ms: u64) {
        self.0.iter_mut().for_each(|domain| domain.now_ms += ms);
    }

    /// Lets `days` pass, and returns the action and the outcome of each scheduled action of `at`.
    pub(crate) fn run_scheduler(&mut self, at: usize, days: u64) -> Vec<String> {
        self.pass_time(days * DAY_MS);
        let now_ms = self[at].now_ms;
        let results = self[at].run_due_actions(now_ms);
        results.iter().map(|it| format!("{} {}", it.entry.action, reason(it))).collect()
    }

    pub(crate) fn describe(&mut self, at: usize, key: &str) -> v1::KeyMetadata {
        describe(&mut self[at], key)
    }

    /// The type, the state and the versions of a copy, then its primary and its replicas.
    pub(crate) fn line(&mut self, at: usize, key: &str) -> String {
        let request = v1::DescribeKeyRequest { key_id: key.to_owned(), ..Default::default() };
        match send::<v1::DescribeKeyResponse>(&mut self[at], "aud", request) {
            Ok(found) => describe_line(&found.key_metadata.unwrap()),
            Err(refusal) if refusal.starts_with("NotFoundException") => "absent".to_owned(),
            Err(refusal) => panic!("{refusal}"),
        }
    }

    /// The id of the material that a copy encrypts with.
    pub(crate) fn material_in_use(&mut self, at: usize, key: &str) -> String {
        self.describe(at, key).current_key_material_id.unwrap()
    }

    /// The findings about the keys in `at`, each as its code and its subject.
    pub(crate) fn findings(&mut self, at: usize) -> Vec<String> {
        let mut lines = Vec::new();
        let mut after = None;
        loop {
            let page =
                self[at].with_context(|ctx| survey_keys(ctx, &BTreeSet::new(), after.as_ref()));
            let page = page.unwrap();
            lines.extend(
                page.findings.iter().map(|it| format!("{} {}", it.kind.code(), it.subject)),
            );
            after = page.next;
            if after.is_none() {
                return lines;
            }
        }
    }

    pub(crate) fn decrypts(&mut self, at: usize, ciphertext: &[u8]) -> bool {
        self.call(at, decrypt(ciphertext)).reply.is_ok()
    }
}

/// A request of the API.
pub(crate) trait Message: TryInto<Request, Error = Refusal> {}

impl<M: TryInto<Request, Error = Refusal>> Message for M {}

impl Deref for Domain {
    type Target = Service;

    fn deref(&self) -> &Service {
        &self.service
    }
}

impl DerefMut for Domain {
    fn deref_mut(&mut self) -> &mut Service {
        &mut self.service
    }
}

impl Index<usize> for World {
    type Output = Domain;

    fn index(&self, at: usize) -> &Domain {
        &self.0[at]
    }
}

impl IndexMut<usize> for World {
    fn index_mut(&mut self, at: usize) -> &mut Domain {
        &mut self.0[at]
    }
}

pub(crate) fn describe_line(key: &v1::KeyMetadata) -> String {
    let copies = key.multi_region_configuration.as_ref().unwrap();
    let replicas: Vec<_> = copies.replica_keys.iter().map(|it| it.region.as_str()).collect();
    let (kind, primary) = (&copies.multi_region_key_type, copies.primary_key.as_ref().unwrap());
    format!("{kind} {} v{} {}>{}", key.key_state, key.versions, primary.region, replicas.join(","))
}

pub(crate) fn reason(result: &CallResult) -> String {
    result.reply.as_ref().map_or_else(Refusal::reason, |_| "ok".to_owned())
}

pub(crate) fn parameter<'a>(entry: &'a audit::Entry, name: &str) -> Option<&'a str> {
    entry.parameters.iter().find(|pair| pair.name == name).map(|pair| pair.value.as_str())
}

pub(crate) fn count_material(key: Option<&SharedKey>) -> usize {
    let versions = key.iter().flat_map(|it| it.versions.iter().chain(&it.pending).chain(&it.extra));
    versions.filter(|version| !version.material.is_empty()).count()
}

pub(crate) fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

pub(crate) fn replicate(key: &str, to: usize) -> v1::ReplicateKeyRequest {
    let (key_id, replica_region) = (key.to_owned(), NAMES[to].to_owned());
    v1::ReplicateKeyRequest { key_id, replica_region, ..Default::default() }
}

pub(crate) fn set_primary(key: &str, to: usize) -> v1::UpdatePrimaryRegionRequest {
    v1::UpdatePrimaryRegionRequest { key_id: key.to_owned(), primary_region: NAMES[to].to_owned() }
}

pub(crate) fn rotate(key: &str) -> v1::RotateKeyOnDemandRequest {
    v1::RotateKeyOnDemandRequest { key_id: key.to_owned() }
}

pub(crate) fn schedule_deletion(key: &str) -> v1::ScheduleKeyDeletionRequest {
    v1::ScheduleKeyDeletionRequest { key_id: key.to_owned(), pending_window_in_days: Some(7) }
}

/// Adds the tag of the rule `eu-only`.
pub(crate) fn pin(key: &str) -> v1::TagResourceRequest {
    v1::TagResourceRequest { key_id: key.to_owned(), tags: tags(&[("data", "eu")]) }
}
