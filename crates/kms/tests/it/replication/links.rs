//! The approvals of links, and every reason why a link passes no material.

use conclave_kms::links::{LinkPeer, sync_response};
use conclave_kms::{Request, Response};
use conclave_pki::domain::DomainId;
use conclave_proto::link::{Greeting, SyncKeyRequest};
use conclave_proto::{record, v1};
use conclave_store::{Kind, RecordId, View, Write};
use prost::Message as _;

use super::world::*;

const NEW_ID: DomainId = DomainId([7; 16]);

/// `eu` has a new version that `us` lacks, and would hand the version out in a task or an answer.
struct Pending {
    world: World,
    key: String,
    from_us: SyncKeyRequest,
}

impl Pending {
    fn new() -> Self {
        let (mut world, key) = World::with_key(&[]);
        world.must(EU, replicate(&key, US));
        world.sync(EU, US);
        let from_us = world.start(US, EU).remove(0).request;
        world.must(EU, rotate(&key));
        let mut test = Self { world, key, from_us };
        assert_eq!(test.offer_to(&test.us()), ["material"; 2]);
        test
    }

    fn us(&self) -> LinkPeer {
        self.world[US].peer.clone()
    }

    /// The results of a task for `peer` and of a message from `peer`.
    fn offer_to(&mut self, peer: &LinkPeer) -> [String; 2] {
        let task = self.world.tasks(EU, US).into_iter().find(|task| task.key.is_some()).unwrap();
        let eu = &mut self.world[EU];
        let sent = match eu.step(&Request::start_task(task.record, Some(peer.clone()))).reply {
            Ok(Response::SendTask(task)) => Ok(task.request.key),
            Ok(_) => Ok(None),
            Err(refusal) => Err(refusal.message()),
        };
        let received = Request::receive_key(peer.clone(), self.from_us.clone()).unwrap();
        let answer = sync_response(eu.step(&received).reply);
        assert!(answer.refusal.is_none() || answer.key.is_none());
        let answered = answer.refusal.map_or(Ok(answer.key), |refusal| Err(refusal.message));
        [sent, answered].map(|result| match result {
            Ok(key) if count_material(key.as_ref()) > 0 => "material".to_owned(),
            Ok(_) => "nothing".to_owned(),
            Err(message) => message,
        })
    }

    #[track_caller]
    fn assert_refused(&mut self, peer: &LinkPeer, part: &str) {
        let results = self.offer_to(peer);
        assert!(results.iter().all(|result| result.contains(part)), "{results:?}");
    }

    /// The key keeps working, and only a new approval ends the suspension.
    #[track_caller]
    fn assert_suspended(&mut self, cause: &str) {
        self.world.greet(US, EU);
        let status = self.world.link_status(EU, US);
        assert!(status.state == "suspended" && status.reason.contains(cause), "{status:?}");
        let key_id = self.key.clone();
        let change = v1::EnableKeyRotationRequest { key_id, ..Default::default() };
        self.world.refuse(EU, change, "KMSInvalidStateException", cause);
        let ciphertext = self.world[EU].encrypt(&self.key, b"x");
        assert!(self.world.decrypts(US, &ciphertext));
        self.world.drain();
        assert_eq!(self.world.line(EU, &self.key), "PRIMARY Enabled v1 eu>us");

        self.world.link(EU, US);
        assert_eq!(self.world.line(US, &self.key), "REPLICA Enabled v2 eu>us");
    }

    fn hear(&mut self, peer: &LinkPeer) -> String {
        let greeting = self.world.greeting(US, EU);
        self.world[EU].hear(peer, &greeting)
    }
}

#[test]
fn another_domain_under_the_links_name_gets_nothing() {
    let mut test = Pending::new();
    let real = test.us().ids[0];
    // A chain that merely contains the approved id has another permanent id.
    for ids in [vec![NEW_ID], vec![NEW_ID, real], test.world[IE].peer.ids.clone()] {
        let peer = LinkPeer { ids, ..test.us() };
        assert!(test.hear(&peer).contains("not the approved domain id"));
        test.assert_refused(&peer, "not the approved domain id");
    }
    assert_eq!(test.world.link_status(EU, US).state, "active", "a stranger suspends nothing");
}

#[test]
fn a_greeting_with_another_name_or_account_is_refused() {
    let mut test = Pending::new();
    let (peer, greeting) = (test.us(), test.world.greeting(US, EU));
    let renamed = Greeting { name: "ap".to_owned(), ..greeting.clone() };
    assert!(test.world[EU].hear(&peer, &renamed).contains("is named \"ap\""));
    let foreign = Greeting { account: "000000000002".to_owned(), ..greeting };
    assert!(test.world[EU].hear(&peer, &foreign).contains("need the same number"));
}

#[test]
fn an_old_identity_key_gets_nothing_once_its_successor_was_seen() {
    let mut test = Pending::new();
    let thief = test.us();
    test.world[US].peer.ids.push(NEW_ID);
    test.assert_refused(&test.us(), "not the approved domain id");
    assert_eq!(test.hear(&test.us()), "ok");
    test.assert_refused(&thief, "not the approved domain id");
    let old_id = test.world[EU].add_link_request("us", thief.ids[0], &["iad"]);
    test.world.refuse(EU, old_id, "ValidationException", "has replaced this domain id");
    test.assert_suspended("newer domain id");

    test.world.must(EU, rotate(&test.key));
    assert!(test.hear(&thief).contains("not the approved domain id"));
    test.assert_refused(&thief, "not the approved domain id");
}

#[test]
fn the_group_before_a_recovery_gets_nothing() {
    let mut test = Pending::new();
    let old_group = test.us();
    assert_eq!(test.hear(&LinkPeer { recovery_ms: 5, ..test.us() }), "ok");
    assert!(test.hear(&old_group).contains("before a recovery"));
    test.assert_refused(&old_group, "before a recovery");
}

#[test]
fn an_unapproved_region_suspends_the_link() {
    let mut test = Pending::new();
    test.world[US].allow_regions(&["iad", "sfo"]);
    assert_eq!(test.hear(&test.us()), "ok");
    test.world[US].allow_regions(&["iad"]);
    test.assert_refused(&test.us(), "the region sfo, which was not approved");
    test.assert_suspended("the region sfo");
}

#[test]
fn one_operator_suspends_the_link() {
    let mut test = Pending::new();
    test.world.must(EU, v1::SuspendLinkRequest { name: "us".to_owned() });
    test.assert_refused(&test.us(), "olga has suspended the link");
    test.assert_suspended("olga has suspended the link");
}

#[test]
fn our_own_recovery_or_theft_suspends_all_links() {
    let mut test = Pending::new();
    let (eu, record) = (&mut test.world[EU], RecordId::singleton(Kind::Members));
    let members = record::Members::decode(&*eu.store.blob(&record).unwrap().unwrap()).unwrap();
    let members = record::Members { theft_ms: eu.now_ms, ..members };
    eu.store.write(vec![Write::put(record, members.encode_to_vec())]);
    assert_eq!(test.world.link_status(EU, IE).state, "suspended");
    test.assert_refused(&test.us(), "a recovery or a theft");
    test.assert_suspended("a recovery or a theft");
}

#[test]
fn a_one_sided_link_passes_nothing() {
    let mut world = World::unlinked();
    let key = world.create(v1::CreateKeyRequest::default());
    world.add_link(EU, US);
    assert!(world.greet(EU, US).contains("us has no link to a domain named eu"));
    assert_eq!(world.greet(US, EU), "ok");
    assert_eq!(world.link_status(EU, US).state, "waiting");
    world.refuse(
        EU,
        replicate(&key, US),
        "KMSInvalidStateException",
        "`conclave link add eu` in us",
    );

    let mut test = Pending::new();
    test.world.must(US, v1::SuspendLinkRequest { name: "eu".to_owned() });
    // Until the next greeting, us refuses by itself.
    test.world.sync(EU, US);
    let failed = test.world.link_status(EU, US).failed_changes;
    assert!(failed[0].error.contains("us refuses: the link to eu is not active"), "{failed:?}");
    assert_eq!(test.hear(&test.us()), "ok");
    test.assert_refused(&test.us(), "waiting for `conclave link add eu` in us");
}

#[test]
fn a_removal_completes_the_rotation_and_recalls_nothing() {
    let mut test = Pending::new();
    let ciphertext = test.world[EU].encrypt(&test.key, b"x");
    test.world.remove_link(EU, US);
    assert!(test.hear(&test.us()).contains("removed"));
    let [sent, answered] = test.offer_to(&test.us());
    assert!(sent == "nothing" && answered.contains("removed"), "{sent}, {answered}");
    test.world.drain();
    assert_eq!(test.world.line(EU, &test.key), "PRIMARY Enabled v2 eu>us");
    assert_eq!(test.world.line(US, &test.key), "REPLICA Enabled v1 eu>us");
    assert!(test.world.decrypts(US, &ciphertext));
}

#[test]
fn a_new_domain_does_not_inherit_the_copies_of_a_lost_domain_of_its_name() {
    let Pending { mut world, key, .. } = Pending::new();
    world.remove_link(EU, US);
    let now_ms = world[EU].now_ms;
    world[US] = Domain::new("us", "iad", 7);
    world[US].now_ms = now_ms;
    world.link(EU, US);
    assert_eq!((world.line(US, &key).as_str(), world[US].material_received), ("absent", 0));
    assert_eq!(world.line(EU, &key), "PRIMARY Enabled v2 eu>us");
    assert!(world.tasks(EU, US).is_empty());

    world.replicate(EU, &key, US);
    assert_eq!(world.line(US, &key), "REPLICA Enabled v2 eu>us");
}

#[test]
fn an_approval_works_once_and_only_for_its_own_change() {
    let mut world = World::unlinked();
    let id = world[US].peer.ids[0];
    let add = world[EU].add_link_request("us", id, &["iad"]);
    let refuse = |world: &mut World, request: v1::AddLinkRequest| {
        world.refuse(EU, request, "AccessDeniedException", "needs the approvals of k operators");
    };
    for changed in [
        v1::AddLinkRequest { name: "ie".to_owned(), ..add.clone() },
        v1::AddLinkRequest { domain_id: NEW_ID.to_string(), ..add.clone() },
        v1::AddLinkRequest { regions: strings(&["iad", "sfo"]), ..add.clone() },
        v1::AddLinkRequest { approvals: vec![add.approvals[0].clone(); 2], ..add.clone() },
        world[IE].add_link_request("us", id, &["iad"]),
    ] {
        refuse(&mut world, changed);
    }
    world.must(EU, add.clone());
    refuse(&mut world, add);

    // An unused approval does not undo a later suspension.
    let unused = world[EU].add_link_request("us", id, &["iad"]);
    world.pass_time(1);
    world.must(EU, v1::SuspendLinkRequest { name: "us".to_owned() });
    refuse(&mut world, unused);

    let remove = world[EU].remove_link_request("us");
    world.must(EU, remove.clone());
    world.add_link(EU, US);
    world.refuse(EU, remove, "AccessDeniedException", "needs the approvals of k operators");
    assert_eq!(world.link_status(EU, US).state, "waiting");
}

#[test]
fn a_full_pass_takes_several_steps_and_skips_no_key() {
    let mut world = World::linked();
    let keys: Vec<_> = (0..60).map(|_| world.create(v1::CreateKeyRequest::default())).collect();
    keys.iter().for_each(|key| world.must(EU, replicate(key, US)));
    world.drain();
    world.remove_link(EU, US);
    world.drain();
    keys.iter().for_each(|key| world.must(EU, rotate(key)));
    assert!(world.tasks(EU, US).is_empty());
    world.link(EU, US);
    for key in &keys {
        assert_eq!(world.line(US, key), "REPLICA Enabled v2 eu>us");
    }
}
