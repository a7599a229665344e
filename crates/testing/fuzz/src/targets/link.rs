//! The targets for the messages of a linked domain. Each target also decides and commits the parsed
//! message, because the merge reads fields that the parser only bounds.

use std::sync::LazyLock;

use conclave_kms::links::{
    LinkPeer, OutgoingTask, check_response, read_tasks, receive_greeting, sync_response,
};
use conclave_kms::{Cache, Decision, Refusal, Request, RequestContext, Response, decide};
use conclave_proto::link::{
    CheckKeyRequest, CheckKeyResponse, Creation, Greeting, LinkRefusal, SharedKey, SyncKeyRequest,
    SyncKeyResponse,
};
use conclave_proto::{record, v1};
use conclave_seal::DomainId;
use conclave_seal::membership::Placement;
use conclave_store::{Kind, MemoryStore, Outcome, RecordId, Write};
use prost::Message;

use crate::Target;
use crate::fixture::{ACCOUNT, FIXTURE, NOW_MS, caller, entropy};
use crate::input::{decode_message, split_selector, with_selector};

pub(super) const LINK_REQUEST: Target =
    Target { name: "link_request", run: request, valid: requests, smoke_cases: 2_400 };

pub(super) const LINK_RESPONSE: Target =
    Target { name: "link_response", run: response, valid: responses, smoke_cases: 1_600 };

pub(super) const LINK_GREETING: Target =
    Target { name: "link_greeting", run: greeting, valid: greetings, smoke_cases: 2_400 };

const PEER_ID: DomainId = DomainId([7; 16]);
/// A text from the other domain is shortened before the text reaches a caller or a log.
const REFUSAL_BYTES_MAX: usize = 8_192;

/// Our domain `eu`, with an active link to `us`.
struct Linked {
    without_key: MemoryStore,
    /// With a primary key, and the task that creates the replica in `us`.
    with_key: MemoryStore,
    task: OutgoingTask,
    ciphertext: Vec<u8>,
}

static LINKED: LazyLock<Linked> = LazyLock::new(|| {
    let without_key = linked_store();
    let mut store = without_key.clone();
    let create = v1::CreateKeyRequest { multi_region: true, ..Default::default() };
    let created: v1::CreateKeyResponse = call(&mut store, "ada", create);
    let key_id = created.key_metadata.expect("a new key has metadata").key_id;
    let encrypt =
        v1::EncryptRequest { key_id: key_id.clone(), plaintext: vec![1], ..Default::default() };
    let encrypted: v1::EncryptResponse = call(&mut store, "uma", encrypt);
    let replicate = v1::ReplicateKeyRequest {
        key_id,
        replica_region: "us".to_owned(),
        description: "a replica".to_owned(),
        ..Default::default()
    };
    let _: v1::ReplicateKeyResponse = call(&mut store, "ada", replicate);
    let tasks = with_context(&store, "ada", |ctx| read_tasks(ctx, "us", None, 1));
    let start = Request::start_task(tasks.expect("the tasks are readable")[0].record, Some(peer()));
    let Ok(Response::SendTask(task)) = commit(&mut store, "node/n1", &start) else {
        panic!("the task has a message")
    };
    Linked { without_key, with_key: store, task: *task, ciphertext: encrypted.ciphertext_blob }
});

/// The first byte selects the call, and whether our domain has the key.
fn request(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    let (has_key, is_dry_run) = (selector & 1 == 1, selector & 2 == 2);
    let parsed = match is_dry_run {
        true => decode_message(bytes).map(|it| Request::check_key(peer(), it)),
        false => decode_message(bytes).map(|it| Request::receive_key(peer(), it)),
    };
    let Some(parsed) = parsed else { return false };
    let mut store = if has_key { &LINKED.with_key } else { &LINKED.without_key }.clone();
    let reply = parsed.and_then(|request| commit(&mut store, "node/n1", &request));
    let is_accepted = reply.is_ok();
    let refusal = match is_dry_run {
        true => check_response(reply).refusal,
        false => sync_response(reply).refusal,
    };
    assert!(refusal.is_none_or(|it| it.message.len() < REFUSAL_BYTES_MAX), "a long refusal");
    check_keys(&mut store, has_key);
    is_accepted
}

fn response(input: &[u8]) -> bool {
    let Some(response) = decode_message::<SyncKeyResponse>(input) else { return false };
    let finish = Request::finish_task(LINKED.task.ticket.clone(), peer(), Ok(response));
    let mut store = LINKED.with_key.clone();
    let reply = commit(&mut store, "node/n1", &finish);
    check_keys(&mut store, true);
    is_accepted(reply)
}

fn greeting(input: &[u8]) -> bool {
    let Some(greeting) = decode_message::<Greeting>(input) else { return false };
    let mut store = LINKED.with_key.clone();
    let heard = with_context(&store, "node/n1", |ctx| receive_greeting(ctx, &peer(), &greeting));
    let reply = heard.expect("the link is readable").and_then(|update| match update {
        Some(update) => commit(&mut store, "node/n1", &update),
        None => Ok(Response::Done),
    });
    let listed: v1::ListLinksResponse = call(&mut store, "ada", v1::ListLinksRequest {});
    assert_eq!(listed.links[0].regions, ["iad"], "a greeting has changed the approved regions");
    is_accepted(reply)
}

fn is_accepted(reply: Result<Response, Refusal>) -> bool {
    let Err(refusal) = reply else { return true };
    assert!(refusal.message().len() < REFUSAL_BYTES_MAX, "a long refusal");
    false
}

/// No message makes a record unreadable, removes material, or disables a key.
fn check_keys(store: &mut MemoryStore, has_key: bool) {
    let listed: v1::ListKeysResponse = call(store, "uma", v1::ListKeysRequest::default());
    for key in listed.keys {
        let describe = v1::DescribeKeyRequest { key_id: key.key_id, ..Default::default() };
        let request = describe.try_into().expect("a listed id is valid");
        // The policy of a new replica may deny the call.
        drop(commit(store, "uma", &request));
    }
    if has_key {
        let ciphertext_blob = LINKED.ciphertext.clone();
        let decrypt = v1::DecryptRequest { ciphertext_blob, ..Default::default() };
        let _: v1::DecryptResponse = call(store, "uma", decrypt);
    }
}

fn requests() -> Vec<Vec<u8>> {
    let ours = &LINKED.task.request;
    let (key_id, from_copy, to_copy) = (ours.key_id.clone(), ours.to_copy, ours.from_copy);
    let back = SyncKeyRequest { key_id, from_copy, to_copy, ..Default::default() };
    let newer = SyncKeyRequest { key: Some(newer_state()), ..back.clone() };

    // The mirror image of our task: the original is in `us`.
    let mut mirrored = ours.key.clone().expect("the task has a state");
    let copies = &mut mirrored.replication.as_mut().expect("a state has copies").copies;
    (copies[0].id, copies[1].id) = (copies[1].id, copies[0].id);
    let replica = record::NewReplica {
        tags: vec![record::ReplicaTag { key: "team".to_owned(), value: "blue".to_owned() }],
        policy: r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"*","Resource":"*"}}"#
            .to_owned(),
        ..Default::default()
    };
    let create = Some(Creation { replica: Some(replica), rules: Vec::new() });
    let creation = SyncKeyRequest { key: Some(mirrored), create, ..ours.clone() };

    let dry_run = |request: &SyncKeyRequest| {
        let SyncKeyRequest { key_id, from_copy, to_copy, key, create, .. } = request.clone();
        let counting = vec!["us".to_owned()];
        CheckKeyRequest { sender: None, key_id, from_copy, to_copy, key, create, counting }
    };
    vec![
        with_selector(0, &creation.encode_to_vec()),
        with_selector(1, &newer.encode_to_vec()),
        with_selector(1, &back.encode_to_vec()),
        with_selector(2, &dry_run(&creation).encode_to_vec()),
        with_selector(3, &dry_run(&newer).encode_to_vec()),
    ]
}

fn responses() -> Vec<Vec<u8>> {
    let refusal = LinkRefusal { exception: 1, message: "no room".to_owned(), ends_copy: true };
    let responses = [
        SyncKeyResponse { key: LINKED.task.request.key.clone(), ..Default::default() },
        SyncKeyResponse { key: Some(newer_state()), ..Default::default() },
        SyncKeyResponse { lacks_copy: true, ..Default::default() },
        SyncKeyResponse { refusal: Some(refusal), ..Default::default() },
    ];
    responses.iter().map(Message::encode_to_vec).collect()
}

fn greetings() -> Vec<Vec<u8>> {
    let regions = vec!["iad".to_owned()];
    let greeting = Greeting {
        name: "us".to_owned(),
        account: ACCOUNT.to_owned(),
        rules: vec![record::RuleBorder { name: "us-only".to_owned(), regions: regions.clone() }],
        endpoints: vec!["https://u2.example.test:7400".to_owned()],
        active: true,
        changed_ms: NOW_MS,
        regions,
        ..Default::default()
    };
    let grown = Greeting { regions: vec!["iad".to_owned(), "sfo".to_owned()], ..greeting.clone() };
    vec![greeting.encode_to_vec(), grown.encode_to_vec()]
}

/// The state after a promotion in `us`, with every optional part.
fn newer_state() -> SharedKey {
    let task = &LINKED.task.request;
    let mut key = task.key.clone().expect("the task has a state");
    let copies = key.replication.as_mut().expect("a state has copies");
    (copies.epoch, copies.primary, copies.pins) = (1, task.to_copy, vec!["us-only".to_owned()]);
    key.rotation = Some(record::AutomaticRotation { period_days: 90, next_ms: NOW_MS });
    key.pending = Some(key.versions[0].clone());
    key.pending.iter_mut().for_each(|pending| pending.number = 2);
    key.extra = key.versions.clone();
    key.extra[0].number = 3;
    key
}

fn peer() -> LinkPeer {
    LinkPeer { name: "us".to_owned(), ids: vec![PEER_ID], recovery_ms: 0 }
}

fn linked_store() -> MemoryStore {
    let link = record::Link {
        name: "us".to_owned(),
        approved_id: PEER_ID.0.to_vec(),
        regions: vec!["iad".to_owned()],
        state: record::LinkState::Active.into(),
        peer: Some(record::LinkPeer {
            permanent_id: PEER_ID.0.to_vec(),
            active: true,
            ..Default::default()
        }),
        ..Default::default()
    };
    let keyring = &FIXTURE.init.keyring;
    let id = keyring.name_id(Kind::Link, ACCOUNT, "us");
    let blob = keyring.encrypt_record(&id, &link.encode_to_vec(), &mut entropy());
    let placement = record::Placement { regions: vec!["eu".to_owned()], ..Default::default() };
    let mut store = FIXTURE.store.clone();
    store.write(vec![
        Placement::parse(&placement).expect("a region").to_write(),
        Write::put(id, blob).under(RecordId::singleton(Kind::Domain)),
    ]);
    store
}

fn with_context<T>(
    store: &MemoryStore,
    principal: &str,
    work: impl FnOnce(&mut RequestContext<'_>) -> T,
) -> T {
    let number = store.chain_entries().len();
    let mut caller = caller(principal);
    caller.request_id =
        conclave_kms::params::RequestId::parse(&format!("request-{number}")).expect("a request id");
    work(&mut RequestContext {
        view: store,
        keyring: &FIXTURE.init.keyring,
        cache: &Cache::new(),
        entropy: &mut conclave_crypto::SeededEntropy::from_number(1000 + number as u64),
        now_ms: NOW_MS,
        node: "n1",
        region: "eu",
        member_region: None,
        domain: &FIXTURE.domain,
        keys_max: 10,
        caller: &caller,
    })
}

/// A message may cause a refusal, but never an internal error.
fn commit(
    store: &mut MemoryStore,
    principal: &str,
    request: &Request,
) -> Result<Response, Refusal> {
    loop {
        match with_context(store, principal, |ctx| decide(ctx, request)).expect("a decision") {
            Decision::Plan(plan) => {
                let outcome = store.commit(plan.body, NOW_MS);
                assert!(matches!(outcome, Outcome::Committed(_)), "{outcome:?}");
                return plan.reply;
            }
            Decision::Compute(computation) => computation.run(),
            Decision::AskLink(question) => question.answer(Ok(CheckKeyResponse::default())),
            Decision::AskStore(question) => question.fail("no device"),
            Decision::Continue => {}
        }
    }
}

fn call<R: TryFrom<Response>>(
    store: &mut MemoryStore,
    principal: &str,
    request: impl TryInto<Request, Error = Refusal>,
) -> R {
    let reply = commit(store, principal, &request.try_into().expect("a valid request"));
    R::try_from(reply.expect("the request succeeds")).ok().expect("the response of the request")
}
