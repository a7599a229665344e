//! ReplicateKey, and the rotation of generated material.

use conclave_kms::links::FollowUp;
use conclave_kms::{AwsEnum, KeyUsage, Request, Response, decide_blocking};
use conclave_proto::v1;
use serde_json::json;

use super::world::*;
use crate::account_admin::{TEAM, add_empty_account};
use crate::annotations::{event, policy_text};
use crate::common::{caller, encrypt, tags};
use crate::import_helpers::{kinds, round_trip};

fn replica_line(response: &Response) -> String {
    let Response::ReplicateKey(response) = response else { panic!("{response:?}") };
    describe_line(response.replica_key_metadata.as_ref().unwrap())
}

fn policy(denied: &str, condition: serde_json::Value) -> String {
    let allow = json!({ "Effect": "Allow", "Principal": "*", "Action": "kms:*", "Resource": "*" });
    let deny = json!({
        "Effect": "Deny", "Principal": "*", "Action": denied, "Resource": "*", "Condition": condition,
    });
    json!({ "Version": "2012-10-17", "Statement": [allow, deny] }).to_string()
}

#[test]
fn a_replica_of_every_kind_of_key_has_the_same_material() {
    let mut world = World::linked();
    for (spec, usage) in kinds() {
        let (key_spec, key_usage) = (spec.name().to_owned(), usage.name().to_owned());
        let key = world.create(v1::CreateKeyRequest { key_spec, key_usage, ..Default::default() });
        world.replicate(EU, &key, US);
        assert_eq!(world.line(US, &key), "REPLICA Enabled v1 eu>us", "{spec:?}");
        if usage == KeyUsage::KeyAgreement {
            let [own, other] = [EU, US].map(|at| {
                let request = v1::GetPublicKeyRequest { key_id: key.clone(), ..Default::default() };
                world.get::<v1::GetPublicKeyResponse>(at, request).public_key
            });
            assert_eq!(own, other);
            continue;
        }
        for (from, to) in [(EU, US), (US, EU)] {
            let output = round_trip(&mut world[from], spec, usage, &key, None).unwrap();
            round_trip(&mut world[to], spec, usage, &key, Some(output)).unwrap();
        }
    }
}

#[test]
fn a_replica_has_its_own_properties_and_its_own_state() {
    let mut world = World::linked();
    let (alias, description) = ("alias/orders".to_owned(), "primary".to_owned());
    let request = v1::CreateKeyRequest { alias, description, ..Default::default() };
    let key = world.create(v1::CreateKeyRequest { tags: tags(&[("a", "1")]), ..request });
    let (description, own_tags) = ("replica".to_owned(), tags(&[("b", "2")]));
    let request = v1::ReplicateKeyRequest { description, ..replicate(&key, US) };
    world.must(EU, v1::ReplicateKeyRequest { tags: own_tags.clone(), ..request });
    world.drain();
    let replica = world.describe(US, &key);
    assert_eq!(replica.arn, format!("arn:aws:kms:us:000000000001:key/{key}"));
    assert_eq!((replica.description.as_str(), &replica.tags), ("replica", &own_tags));
    assert!(replica.aliases.is_empty());

    world.must(EU, v1::DisableKeyRequest { key_id: key.clone() });
    world.drain();
    assert_eq!(world.line(EU, &key), "PRIMARY Disabled v1 eu>us");
    assert_eq!(world.line(US, &key), "REPLICA Enabled v1 eu>us");
}

#[test]
fn the_log_of_a_replica_has_the_text_of_its_policy() {
    let own = policy("kms:Encrypt", json!({ "Null": { "aws:username": false } }));
    for (policy, name, part) in
        [(own.as_str(), "PolicySha256", own.as_str()), ("", "Result.PolicySha256", "key-default-1")]
    {
        let (mut world, key) = World::with_key(&[]);
        world.must(EU, v1::ReplicateKeyRequest { policy: policy.into(), ..replicate(&key, US) });
        let sent = world.start(EU, US).remove(0).request;
        let request = Request::receive_key(world[EU].peer.clone(), sent).unwrap();
        let entry = world[US].step(&request).entry;
        assert!(policy_text(&entry, name).unwrap().contains(part));
        assert_eq!(event(entry)["eventName"], "CreateKey");
    }
}

#[test]
fn the_policy_of_a_replica_names_the_accounts_of_the_replicas_domain() {
    let (mut world, key) = World::with_key(&[]);
    let statement = |account: &str| json!({ "Effect": "Allow", "Principal": { "AWS": account }, "Action": "kms:*", "Resource": "*" });
    let policy =
        json!({ "Statement": [statement(crate::common::ACCOUNT), statement(TEAM)] }).to_string();
    let shared = |to| v1::ReplicateKeyRequest { policy: policy.clone(), ..replicate(&key, to) };
    add_empty_account(&mut world[US].service, "team", TEAM);
    world.refuse(EU, shared(IE), "MalformedPolicyDocumentException", TEAM);
    world.must(EU, shared(US));
    world.drain();
    let read = v1::GetKeyPolicyRequest { key_id: key.clone(), ..Default::default() };
    assert_eq!(world.get::<v1::GetKeyPolicyResponse>(US, read).policy, policy);
}

#[test]
fn a_policy_tells_a_replica_from_the_primary() {
    let (mut world, key) = World::with_key(&[]);
    let is_replica = json!({ "StringEquals": { "kms:MultiRegionKeyType": "REPLICA" } });
    let policy = policy("kms:Encrypt", is_replica);
    world.must(EU, v1::ReplicateKeyRequest { policy: policy.clone(), ..replicate(&key, US) });
    world.must(EU, v1::PutKeyPolicyRequest { key_id: key.clone(), policy, ..Default::default() });
    world.drain();
    for (primary, replica) in [(EU, US), (US, EU)] {
        world.must(primary, encrypt(&key, b"x"));
        world.refuse(replica, encrypt(&key, b"x"), "AccessDeniedException", "kms:Encrypt");
        world.must(primary, set_primary(&key, replica));
        world.drain();
    }
}

#[test]
fn a_refusal_up_to_the_dry_run_changes_nothing() {
    let (mut world, key) = World::with_key(&[IE]);
    let to_us = || replicate(&key, US);
    world.refuse(EU, replicate(&key, IE), "AlreadyExistsException", "kms:ie:");
    world.refuse(EU, replicate(&key, EU), "AlreadyExistsException", "kms:eu:");
    world.refuse(IE, to_us(), "UnsupportedOperationException", "not a multi-region primary");
    let unknown = v1::ReplicateKeyRequest { replica_region: "ap".to_owned(), ..to_us() };
    world.refuse(EU, unknown, "UnsupportedOperationException", "no link to a domain named ap");
    let policy = policy("kms:PutKeyPolicy", json!({ "Null": { "aws:username": false } }));
    let lockout = v1::ReplicateKeyRequest { policy, ..to_us() };
    world.refuse(EU, lockout, "MalformedPolicyDocumentException", "");

    world[US].key("");
    world[US].keys_max = 1;
    world.refuse(EU, to_us(), "LimitExceededException", "us refuses");
    world[US].keys_max = 2;
    world.must(US, v1::SuspendLinkRequest { name: "ie".to_owned() });
    world.refuse(EU, to_us(), "KMSInvalidStateException", "us refuses: the link to ie is not");

    let (store, ada) = (world[EU].store.clone(), world[EU].caller("ada"));
    let cut = decide_blocking(&mut world[EU].ctx(&store, &ada), &to_us().try_into().unwrap());
    let cut = cut.unwrap();
    assert!(cut.reply.unwrap_err().message().contains("us does not answer"));
    assert!(cut.body.writes.is_empty());

    world.drain();
    assert_eq!(world.line(EU, &key), "PRIMARY Enabled v1 eu>ie");
    assert_eq!((world.line(US, &key).as_str(), world[US].material_received), ("absent", 0));
}

#[test]
fn the_response_says_creating_until_the_replica_exists() {
    let (mut world, key) = World::with_key(&[]);
    let (request, ada) = (replicate(&key, US).try_into().unwrap(), caller("ada", "same"));
    let mut response = world.call_as(EU, &ada, &request).reply.unwrap();
    assert_eq!(world.follow_up(EU, &request, &mut response), FollowUp::Waiting);
    assert_eq!(replica_line(&response), "REPLICA Creating v1 eu>us");

    // Waiting is useless while the link is suspended.
    world.must(EU, v1::SuspendLinkRequest { name: "us".to_owned() });
    assert_eq!(world.follow_up(EU, &request, &mut response), FollowUp::Done);
    assert_eq!(replica_line(&response), "REPLICA Creating v1 eu>us");

    world.link(EU, US);
    assert_eq!(world.follow_up(EU, &request, &mut response), FollowUp::Done);
    assert_eq!(replica_line(&response), "REPLICA Enabled v1 eu>us");
    assert_eq!(world.line(US, &key), "REPLICA Enabled v1 eu>us");
}

#[test]
fn a_late_refusal_drops_the_copy() {
    let (mut world, key) = World::with_key(&[]);
    let (request, ada) = (replicate(&key, US).try_into().unwrap(), caller("ada", "same"));
    world[US].keys_max = 1;
    let mut response = world.call_as(EU, &ada, &request).reply.unwrap();
    world[US].key("");
    world.drain();
    let FollowUp::Refused(refusal) = world.follow_up(EU, &request, &mut response) else {
        panic!("the caller is not told")
    };
    assert!(refusal.message().contains("us has refused the replica"), "{refusal}");
    assert_eq!([world.line(EU, &key), world.line(US, &key)], ["PRIMARY Enabled v1 eu>", "absent"]);

    world[US].keys_max = 2;
    world.replicate(EU, &key, US);
    assert_eq!(world.line(US, &key), "REPLICA Enabled v1 eu>us");
}

#[test]
fn a_retry_gets_the_first_reply_and_has_no_effect() {
    let (mut world, key) = World::with_key(&[]);
    let suspend = v1::SuspendLinkRequest { name: "ie".to_owned() };
    let add = world[EU].add_link_request("ie", world[IE].peer.ids[0], &["dub"]);
    let builders: [(&str, &dyn Fn() -> Request); 5] = [
        ("olga", &|| add.clone().try_into().unwrap()),
        ("olga", &|| suspend.clone().try_into().unwrap()),
        ("ada", &|| replicate(&key, US).try_into().unwrap()),
        ("ada", &|| rotate(&key).try_into().unwrap()),
        ("ada", &|| set_primary(&key, US).try_into().unwrap()),
    ];
    for (number, (principal, build)) in builders.iter().enumerate() {
        let caller = caller(principal, &format!("retried-{number}"));
        let first = format!("{:?}", world.call_as(EU, &caller, &build()).reply.unwrap());
        // Once before the change has crossed the link, and once after.
        for _ in 0..2 {
            let entries = world[EU].store.chain_entries().len();
            assert_eq!(format!("{:?}", world.call_as(EU, &caller, &build()).reply.unwrap()), first);
            assert_eq!(world[EU].store.chain_entries().len(), entries);
            world.drain();
        }
    }
    assert_eq!(world.line(US, &key), "PRIMARY Enabled v2 us>eu");
}

#[test]
fn a_version_becomes_current_with_the_last_confirmation() {
    let (mut world, key) = World::with_key(&[IE, US]);
    let is_rotating = |world: &mut World| {
        let request = v1::GetKeyRotationStatusRequest { key_id: key.clone() };
        let status: v1::GetKeyRotationStatusResponse = world.get(EU, request);
        status.on_demand_rotation_start_date_ms.is_some()
    };
    world.must(EU, rotate(&key));
    world.sync(EU, IE);
    assert!(is_rotating(&mut world));
    assert_eq!(world.line(EU, &key), "PRIMARY Enabled v1 eu>ie,us");
    world.refuse(EU, rotate(&key), "ConflictException", "rotation in progress");
    world.refuse(EU, set_primary(&key, IE), "ConflictException", "rotation in progress");

    world.sync(EU, US);
    assert!(!is_rotating(&mut world));
    assert_eq!(world.line(EU, &key), "PRIMARY Enabled v2 eu>ie,us");
    // The replicas decrypt with a version that they still know as pending.
    let ciphertext = world[EU].encrypt(&key, b"x");
    assert_eq!(world.line(IE, &key), "REPLICA Enabled v1 eu>ie,us");
    assert!(world.decrypts(IE, &ciphertext) && world.decrypts(US, &ciphertext));
}

#[test]
fn only_the_primary_rotates_on_schedule() {
    let (mut world, key) = World::with_key(&[US]);
    let rotation_period_in_days = Some(90);
    world.must(EU, v1::EnableKeyRotationRequest { key_id: key.clone(), rotation_period_in_days });
    world.drain();
    let request = v1::GetKeyRotationStatusRequest { key_id: key.clone() };
    assert!(world.get::<v1::GetKeyRotationStatusResponse>(US, request).key_rotation_enabled);
    assert!(world.run_scheduler(US, 91).is_empty());
    assert_eq!(world.run_scheduler(EU, 0), ["RotateKey ok"]);
    world.drain();
    world.must(EU, set_primary(&key, US));
    world.drain();
    assert!(world.run_scheduler(EU, 91).is_empty());
    assert_eq!(world.run_scheduler(US, 0), ["RotateKey ok"]);
    world.drain();
    assert_eq!(world.line(EU, &key), "REPLICA Enabled v3 us>eu");
}

/// The residency report reads these parameters.
#[test]
fn the_audit_entries_name_the_other_domain_and_the_remote_principal() {
    let (mut world, key) = World::with_key(&[]);
    let ids = [EU, US].map(|at| world[at].peer.ids[0].to_string());
    let listed = world.call(EU, replicate(&key, US)).entry;
    let task = world.tasks(EU, US).remove(0);
    let start = Request::start_task(task.record, Some(world[US].peer.clone()));
    let sent = world[EU].step(&start);
    let Ok(Response::SendTask(task)) = sent.reply else { panic!("nothing is sent") };
    let receive = Request::receive_key(world[EU].peer.clone(), task.request).unwrap();
    let received = world[US].step(&receive).entry;
    for (entry, expected) in [
        (&listed, format!("ReplicaRegion=us Regions=iad PermanentId={}", ids[1])),
        (&sent.entry, format!("Step=send Link=us MaterialSent=1 PermanentId={}", ids[1])),
        (&received, format!("Step=receive Link=eu Regions=fra PermanentId={}", ids[0])),
        (&received, "Created=true RemotePrincipal=ada MaterialStored=1".to_owned()),
    ] {
        for pair in expected.split(' ').chain(["Copies=eu,us", "Primary=eu"]) {
            let (name, value) = pair.split_once('=').unwrap();
            assert_eq!(parameter(entry, name), Some(value), "{name} in {entry:?}");
        }
        assert!(entry.resources[0].ends_with(&key));
    }
}
