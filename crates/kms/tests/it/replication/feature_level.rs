//! Below feature level 4, an older node must be able to apply every transaction.

use conclave_kms::links::read_links;
use conclave_kms::{KeyId, Request};
use conclave_proto::{Feature, record, v1};
use conclave_seal::membership::Placement;
use conclave_store::{ChildSet, Kind, RecordId, TxnBody, View};
use prost::Message as _;

use super::world::*;
use crate::common::{Service, created};
use crate::every_request::every_request;

fn at_level(level: u32) -> (Service, String) {
    let mut service = Service::at_level(level);
    if level > 2 {
        let placement = record::Placement { regions: strings(&["fra"]), ..Default::default() };
        service.store.write(vec![Placement::parse(&placement).unwrap().to_write()]);
    }
    let request = v1::CreateKeyRequest { multi_region: true, ..Default::default() };
    let key = created(service.call("ada", request)).key_id;
    (service, key)
}

fn names_new_kinds(body: &TxnBody) -> bool {
    let links = ChildSet::new(RecordId::singleton(Kind::Domain), Kind::Link);
    let mut records = body.guards.keys().chain(body.writes.iter().map(|write| &write.record));
    records.any(|record| matches!(record.kind(), Kind::Link | Kind::SyncTask))
        || body.unchanged_sets.contains_key(&links)
        || body.quotas.contains_key(&links)
}

#[test]
fn no_txn_names_a_new_kind_and_no_key_gets_a_new_field() {
    for level in 1..=Feature::Links.level() {
        let (mut service, key) = at_level(level);
        let ciphertext = service.encrypt(&key, b"x");
        let mut requests = every_request(&key, &key, &ciphertext);
        requests.push(set_primary(&key, EU).try_into().unwrap());
        let (start, mut naming) = (service.store.clone(), Vec::new());
        for request in &requests {
            for principal in ["olga", "ada", "uma"] {
                service.store = start.clone();
                let caller = service.caller(principal);
                let plan = service.decide(&caller, request);
                naming.extend(names_new_kinds(&plan.body).then(|| request.action().name()));
                drop(service.commit(&caller, request, plan));
                let id = RecordId::new(Kind::Key, *KeyId::parse(&key).unwrap().bytes());
                let blob = service.store.blob(&id).unwrap().unwrap();
                let stored = service.keyring.decrypt_record(&id, &blob).unwrap();
                let stored = record::Key::decode(stored.expose()).unwrap();
                assert!(stored.replication.is_none() && stored.pending.is_none(), "{request:?}");
            }
        }
        // The last level shows that the check can fail.
        assert_eq!(naming.is_empty(), !Feature::Links.is_in(level), "{level}: {naming:?}");
    }
}

#[test]
fn the_scheduler_and_the_loop_of_the_links_name_no_new_kind() {
    let (mut service, key) = at_level(Feature::Links.level() - 1);
    let rotation = v1::EnableKeyRotationRequest { key_id: key.clone(), ..Default::default() };
    let changes: [Request; 2] =
        [rotation.try_into().unwrap(), schedule_deletion(&key).try_into().unwrap()];
    for change in changes {
        let caller = service.caller("ada");
        service.call_as(&caller, &change).reply.unwrap();
        service.now_ms += 400 * DAY_MS;
        let (store, due, now_ms) = (service.store.clone(), service.due()[0], service.now_ms);
        let caller = service.caller("node/node-1");
        assert!(read_links(&mut service.ctx(&store, &caller)).unwrap().is_empty());
        let action = Request::scheduled(&mut service.ctx(&store, &caller), due, now_ms);
        let action = action.unwrap().unwrap();
        let plan = service.decide(&caller, &action);
        assert!(!names_new_kinds(&plan.body), "{action:?}");
        service.commit(&caller, &action, plan).reply.unwrap();
    }
}

#[test]
fn the_new_operations_name_the_next_step() {
    let (service, key) = at_level(Feature::Links.level() - 1);
    let mut world = World::unlinked();
    world[EU].service = service;
    let add = world[EU].add_link_request("us", world[US].peer.ids[0], &["iad"]);
    for outcome in [
        world.outcome(EU, add),
        world.outcome(EU, world[EU].remove_link_request("us")),
        world.outcome(EU, v1::SuspendLinkRequest { name: "us".to_owned() }),
        world.outcome(EU, replicate(&key, US)),
        world.outcome(EU, set_primary(&key, US)),
    ] {
        assert!(outcome.starts_with("UnsupportedOperationException"), "{outcome}");
        assert!(outcome.contains("conclave upgrade finalize"), "{outcome}");
    }
    assert!(world.get::<v1::ListLinksResponse>(EU, v1::ListLinksRequest {}).links.is_empty());
}
