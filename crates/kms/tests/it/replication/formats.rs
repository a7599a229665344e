//! Golden bytes of the records and approvals of links. A failure means that a node misreads the
//! records of another version, or of a backup.

use conclave_proto::{record, seal};
use prost::Message;

use super::world::strings;

#[track_caller]
fn check<M: Message + Default + PartialEq + std::fmt::Debug>(message: &M, golden: &str) {
    assert_eq!(hex::encode(message.encode_to_vec()), golden);
    assert_eq!(&M::decode(&*hex::decode(golden).unwrap()).unwrap(), message);
}

fn copy() -> record::KeyCopy {
    record::KeyCopy { id: 5, domain: "us".into(), permanent_id: vec![0x11; 16] }
}

#[test]
fn golden_link() {
    let peer = record::LinkPeer {
        permanent_id: vec![0x11; 16],
        rules: vec![record::RuleBorder { name: "r".into(), regions: strings(&["iad"]) }],
        endpoints: strings(&["https://v"]),
        active: true,
        changed_ms: 3,
        recovery_ms: 4,
    };
    let link = record::Link {
        name: "us".into(),
        approved_id: vec![0x11; 16],
        regions: strings(&["iad"]),
        endpoints: strings(&["https://u"]),
        state: record::LinkState::Suspended.into(),
        reason: "why".into(),
        changed_ms: 1,
        theft_ms: 2,
        id_replaced: true,
        peer: Some(peer),
    };
    check(
        &link,
        "0a0275731210111111111111111111111111111111111a03696164220968747470733a2f2f7528023203\
         776879380140024801522d0a101111111111111111111111111111111112080a017212036961641a0968\
         747470733a2f2f76200128033004",
    );
}

#[test]
fn golden_task() {
    let replica = record::NewReplica {
        description: "d".into(),
        tags: vec![record::ReplicaTag { key: "k".into(), value: "v".into() }],
        policy: "{}".into(),
        principal: "ada".into(),
    };
    let task = record::SyncTask {
        key_id: vec![0x22; 16],
        target: Some(copy()),
        nonce: 6,
        since_ms: 7,
        create: Some(replica),
        // The copy that CreateKey has made has the id 0, which must differ from an absent id.
        destroyed_copy: Some(0),
        error: "e".into(),
        pass_after: vec![0x22; 16],
    };
    check(
        &task,
        "0a1022222222222222222222222222222222121f090500000000000000120275731a1011111111111111\
         11111111111111111119060000000000000020072a140a016412060a016b1201761a027b7d2203616461\
         3100000000000000003a0165421022222222222222222222222222222222",
    );
}

#[test]
fn golden_fields_of_a_replicated_key() {
    let replication = record::Replication {
        epoch: 1,
        serial: 2,
        primary: 5,
        copies: vec![copy()],
        pins: strings(&["r"]),
        copy_id: 6,
        confirmed: vec![7],
        handing_over: true,
        primary_lost: true,
        former_copy_ids: vec![8],
        ..Default::default()
    };
    let key = record::Key {
        state: record::KeyState::PendingReplicaDeletion.into(),
        extra: vec![record::BackingKey { version: 2, awaited: true, ..Default::default() }],
        replication: Some(replication),
        ..Default::default()
    };
    check(
        &key,
        "20058a01040802480192015208011002190500000000000000221f090500000000000000120275731a10\
         111111111111111111111111111111112a01723106000000000000003a08070000000000000040014801\
         52080800000000000000",
    );
    let after_losses = record::Replication {
        kept_version: vec![0x33; 2],
        lost_domains: strings(&["us"]),
        ..Default::default()
    };
    check(&after_losses, "5a02333362027573");
    check(&record::Tombstone { copy_ids: vec![5], ..Default::default() }, "22080500000000000000");
}

#[test]
fn golden_approvals() {
    let approval = |action| seal::Approval { action: Some(action), ..Default::default() };
    let add =
        seal::AddLink { name: "us".into(), domain_id: vec![0x11; 16], regions: strings(&["iad"]) };
    check(
        &approval(seal::approval::Action::AddLink(add)),
        "c2071b0a0275731210111111111111111111111111111111111a03696164",
    );
    let remove = seal::RemoveLink { name: "us".into() };
    check(&approval(seal::approval::Action::RemoveLink(remove)), "ca07040a027573");
}
