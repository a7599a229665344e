//! Targets for gRPC messages from clients and peers.

pub(super) mod agent;
pub(super) mod batch;
pub(super) mod console;
pub(super) mod identity;
pub(super) mod kmip;
pub(super) mod kms;
pub(super) mod pkcs11;
pub(super) mod proxy_header;
pub(super) mod xks;

use std::sync::LazyLock;

use conclave_audit::{Head, check_chain_entry};
use conclave_crypto::{HpkePrivateKey, Key, SeededEntropy};
use conclave_kms::params::RequestId;
use conclave_proto::{peer, raft, store, v1};
use conclave_seal::delivery::decrypt_store_request;
use conclave_seal::exchange::{Participants, ShareReleaser, request_share};
use conclave_seal::start_code::{Method, SHARE_SEPARATOR, decrypt_request, encrypt_request};
use conclave_seal::{NodeSeal, OperatorKeyRecord, OperatorShareText, OperatorSplit, RaftId};
use conclave_store::{CheckedCommand, ChildSet, FailedGuard, Kind, Outcome, RecordId, View};
use prost::Message;

use super::records::{stored, stored_share};
use crate::Target;
use crate::fixture::{DOMAIN, FIXTURE, ME, NOW_MS, enrolment, entropy};
use crate::input::{decode_message, split_selector, with_selector};

/// The start key of the node that receives operator shares.
static START_KEY: LazyLock<HpkePrivateKey> =
    LazyLock::new(|| HpkePrivateKey::generate(&mut SeededEntropy::from_number(7)));

pub(super) const CLUSTER_REQUEST: Target = Target {
    name: "cluster_request",
    run: cluster_request,
    valid: cluster_requests,
    smoke_cases: 36_000,
};

pub(super) const PEER_REQUEST: Target =
    Target { name: "peer_request", run: peer_request, valid: peer_requests, smoke_cases: 18_000 };

pub(super) const PEER_RESPONSE: Target = Target {
    name: "peer_response",
    run: peer_response,
    valid: peer_responses,
    smoke_cases: 18_000,
};

/// Parses ceremony requests, audit filters and the headers common to all calls.
fn cluster_request(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    match selector % 5 {
        0 => {
            let Some(sent) = decode_message::<v1::InitPlan>(bytes) else { return false };
            let split = OperatorSplit::new(sent.threshold, sent.shares);
            assert!(split.is_err() || (1..=16).contains(&sent.shares));
            split.is_ok() && conclave_server::fuzzing::nodes(&sent.members, 9)
        }
        1 => {
            let Some(sent) = decode_message::<v1::AddNodesRequest>(bytes) else { return false };
            let accepted = conclave_server::fuzzing::nodes(&sent.nodes, 8);
            assert!(!accepted || (1..=8).contains(&sent.nodes.len()));
            accepted
        }
        2 => {
            let Some(sent) = decode_message::<v1::UnsealRequest>(bytes) else { return false };
            let mut seal = NodeSeal::new(DOMAIN, ME, "n1".to_owned(), []);
            let record = FIXTURE.store.blob(&RecordId::singleton(Kind::OperatorKey));
            let record =
                record.ok().flatten().and_then(|blob| OperatorKeyRecord::parse(&blob).ok());
            seal.on_operator_key_changed(record.expect("the fixture has an operator key"));
            let Ok((shares, _)) = decrypt_request(Method::Unseal, &sent.encrypted, &START_KEY)
            else {
                return false;
            };
            let shares =
                std::str::from_utf8(shares.expose()).unwrap_or_default().split(SHARE_SEPARATOR);
            shares.fold(false, |any, share| any | seal.unseal_with_share(share, NOW_MS).is_ok())
        }
        3 => {
            let Some(sent) = decode_message::<v1::ListAuditRequest>(bytes) else { return false };
            conclave_server::fuzzing::audit_filter(&sent)
        }
        _ => {
            let at = bytes.iter().position(|byte| *byte == b'\n').unwrap_or(bytes.len());
            let (id, age) = bytes.split_at(at);
            let age = age.get(1..).unwrap_or_default();
            let accepted = conclave_server::fuzzing::call_headers(id, age);
            accepted && RequestId::parse(&String::from_utf8_lossy(id)).is_ok()
        }
    }
}

fn cluster_requests() -> Vec<Vec<u8>> {
    let node = |name: &str| v1::InitMember {
        name: name.to_owned(),
        peer: format!("{name}.example.test:7401"),
        start_code: "K7QF2-MZD4A-K7QF2-MZD4A-K7QF2".to_owned(),
    };
    let init = v1::InitPlan {
        members: vec![node("n1"), node("n2"), node("n3")],
        domain: "eu".to_owned(),
        account: "000000000001".to_owned(),
        shares: 5,
        threshold: 3,
        principal: "operator".to_owned(),
        placement: None,
    };
    let shares: Vec<_> =
        FIXTURE.init.operator_shares.iter().map(OperatorShareText::expose).collect();
    let (shares, entropy) = (shares.join(SHARE_SEPARATOR), &mut SeededEntropy::from_number(8));
    let (encrypted, _) =
        encrypt_request(Method::Unseal, shares.as_bytes(), &START_KEY.public(), entropy)
            .expect("a start key is a proper key");
    let list = v1::ListAuditRequest {
        limit: 10,
        principal: "uma".to_owned(),
        outcome: "denied".to_owned(),
        ..Default::default()
    };
    vec![
        with_selector(0, &init.encode_to_vec()),
        with_selector(
            1,
            &v1::AddNodesRequest { nodes: init.members, ..Default::default() }.encode_to_vec(),
        ),
        with_selector(2, &v1::UnsealRequest { encrypted }.encode_to_vec()),
        with_selector(3, &list.encode_to_vec()),
        with_selector(4, b"0c0ffee0-1234-4234-9234-123456789012\n1500"),
    ]
}

/// Parses a request from a peer.
fn peer_request(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    match selector % 6 {
        0 => {
            let Some(sent) = decode_message::<raft::AppendEntriesRequest>(bytes) else {
                return false;
            };
            conclave_replica::fuzzing::append_entries(sent)
        }
        1 => {
            let Some(sent) = decode_message::<peer::ProposeRequest>(bytes) else { return false };
            use peer::propose_request::Op;
            let op = sent.op.map(|op| match op {
                Op::Batch(batch) => store::command::Op::Batch(batch),
                Op::RegisterSession(register) => store::command::Op::RegisterSession(register),
                Op::Checkpoint(checkpoint) => store::command::Op::Checkpoint(checkpoint),
            });
            let feature_level = sent.feature_level;
            CheckedCommand::parse(store::Command { feature_level, time_ms: 0, op }).is_ok()
        }
        2 => {
            let Some(sent) = decode_message::<peer::ChangeMembersRequest>(bytes) else {
                return false;
            };
            conclave_replica::fuzzing::change_members(sent)
        }
        3 => {
            let Some(sent) = decode_message::<peer::StoreShareRequest>(bytes) else { return false };
            let opened = decrypt_store_request(&sent, &enrolment(ME.0), DOMAIN, ME);
            let Ok((share, plan)) = opened else { return false };
            let Some(stored) = stored(&share, plan) else { return false };
            let mut seal = NodeSeal::new(DOMAIN, ME, "n1".to_owned(), []);
            seal.store_share(stored, share).is_ok()
        }
        4 => {
            let Some(sent) = decode_message::<peer::ReleaseShareRequest>(bytes) else {
                return false;
            };
            let seal = NodeSeal::new(DOMAIN, ME, "n1".to_owned(), stored_share());
            let releaser = releaser();
            let nonce = releaser.challenge(RaftId(2), &seal, NOW_MS);
            nonce.expect("a holder gets a nonce");
            releaser.check(&sent, &seal, NOW_MS).is_ok()
        }
        _ => {
            let Some(sent) = decode_message::<raft::SnapshotChunk>(bytes) else { return false };
            let Some(raft::snapshot_chunk::Part::Start(start)) = sent.part else { return false };
            let Some(meta) = start.meta else { return false };
            super::raft::snapshot_meta(&meta)
        }
    }
}

fn releaser() -> ShareReleaser {
    ShareReleaser::new(DOMAIN, ME, Key::generate(&mut entropy()))
}

fn peer_requests() -> Vec<Vec<u8>> {
    let init = &FIXTURE.init;
    let vote = Some(raft::Vote { term: 3, leader: 1, committed: true });
    let log_id = Some(raft::LogId { term: 3, leader: 1, index: 8 });
    let append = raft::AppendEntriesRequest {
        vote,
        prev: log_id,
        entries: super::raft::entries().into_iter().map(Into::into).collect(),
        committed: log_id,
        position: Some(raft::DiskPosition {
            term: 3,
            leader: 1,
            committed: true,
            index: 8,
            boot_id: 5,
        }),
    };
    let Some(store::command::Op::Batch(batch)) = super::raft::batch().op else { return Vec::new() };
    let propose = peer::ProposeRequest {
        feature_level: conclave_store::FEATURE_LEVEL,
        op: Some(peer::propose_request::Op::Batch(batch)),
        has_joined_calls: true,
    };
    let change = peer::ChangeMembersRequest {
        sent_ms: 1,
        voters: vec![1, 2, 3],
        change: Some(store::MemberChange::default()),
        guards: vec![store::Guard {
            record: vec![1; 17],
            digest: vec![1; 16],
            ..Default::default()
        }],
    };
    let delivery = init.deliveries.iter().find(|delivery| delivery.to == ME);
    let delivered = delivery.map(|delivery| delivery.to_request(&init.plan()));
    let share = init.epoch.derive_share(DOMAIN, &root(), RaftId(2));
    let seal = NodeSeal::new(DOMAIN, ME, "n1".to_owned(), stored_share());
    let nonce = releaser().challenge(RaftId(2), &seal, NOW_MS).expect("a holder gets a nonce");
    let participants = Participants { requester: RaftId(2), releaser: ME };
    let request = share.ok().map(|share| {
        request_share(&share, DOMAIN, init.epoch.number, participants, &nonce, &mut entropy()).1
    });
    let start = raft::SnapshotStart {
        vote,
        meta: Some(super::raft::valid_snapshot_meta()),
        bytes: 1_000,
        sha256: vec![9; 32].into(),
    };
    let chunk = raft::SnapshotChunk { part: Some(raft::snapshot_chunk::Part::Start(start)) };
    vec![
        with_selector(0, &append.encode_to_vec()),
        with_selector(1, &propose.encode_to_vec()),
        with_selector(2, &change.encode_to_vec()),
        with_selector(3, &delivered.unwrap_or_default().encode_to_vec()),
        with_selector(4, &request.unwrap_or_default().encode_to_vec()),
        with_selector(5, &chunk.encode_to_vec()),
    ]
}

/// Parses a response from a peer.
fn peer_response(input: &[u8]) -> bool {
    let (selector, bytes) = split_selector(input);
    match selector % 3 {
        0 => {
            let Some(sent) = decode_message::<peer::ProposeResponse>(bytes) else { return false };
            let Some(peer::propose_response::Result::Applied(applied)) = sent.result else {
                return false;
            };
            for outcome in &applied.outcomes {
                let Ok((txn, read)) = Outcome::from_proto(outcome) else { return false };
                assert_eq!(Outcome::from_proto(&read.to_proto(txn)), Ok((txn, read)));
            }
            true
        }
        1 => {
            let Some(sent) = decode_message::<peer::FetchChainEntriesResponse>(bytes) else {
                return false;
            };
            let mut head = Head::genesis(&DOMAIN.0);
            for chain_entry in &sent.entries {
                let checked = check_chain_entry(&head.hash, head.size, chain_entry);
                assert_eq!(checked, head.verify_and_append(chain_entry));
            }
            head.size == sent.entries.len() as u64
        }
        _ => {
            let Some(sent) = decode_message::<peer::ReleaseShareResponse>(bytes) else {
                return false;
            };
            let participants = Participants { requester: ME, releaser: RaftId(2) };
            let epoch = &FIXTURE.init.epoch;
            let own = epoch.derive_share(DOMAIN, &root(), ME);
            let Ok(own) = own else { return false };
            let (request, _) =
                request_share(&own, DOMAIN, epoch.number, participants, &[0; 32], &mut entropy());
            assert!(request.receive(&sent, epoch).is_err(), "a forged response was accepted");
            true
        }
    }
}

fn peer_responses() -> Vec<Vec<u8>> {
    let key = RecordId::new(Kind::Key, [3; 16]);
    let set = ChildSet::new(key, Kind::Grant);
    let conflict = |on| Outcome::Conflict { log_index: Default::default(), on };
    let outcomes = [
        Outcome::Committed(Default::default()),
        conflict(None),
        conflict(Some(FailedGuard::Record(key))),
        conflict(Some(FailedGuard::SetUnchanged(set))),
        conflict(Some(FailedGuard::CountBelow(set))),
        conflict(Some(FailedGuard::UseUnchanged(key))),
        conflict(Some(FailedGuard::UsesBelow(conclave_store::CounterId {
            group: [1; 16],
            limit: 2,
        }))),
        Outcome::AlreadyApplied {
            revision: Default::default(),
            response: [1; 40].as_slice().into(),
        },
    ];
    let txn = conclave_store::TxnId { session: 1, sequence: 2 };
    let applied = peer::Applied {
        log_index: 4,
        time_ms: NOW_MS,
        outcomes: outcomes.iter().map(|outcome| outcome.to_proto(txn)).collect(),
    };
    let proposed =
        peer::ProposeResponse { result: Some(peer::propose_response::Result::Applied(applied)) };
    let chain_entries =
        peer::FetchChainEntriesResponse { entries: FIXTURE.store.chain_entries().to_vec() };
    let key = HpkePrivateKey::generate(&mut entropy());
    let encrypted = conclave_crypto::hpke_seal(&key.public(), b"", b"", &[1; 32], &mut entropy());
    let response =
        peer::ReleaseShareResponse { epoch: 1, encrypted: encrypted.unwrap_or_default() };
    vec![
        with_selector(0, &proposed.encode_to_vec()),
        with_selector(1, &chain_entries.encode_to_vec()),
        with_selector(2, &response.encode_to_vec()),
    ]
}

/// The root key of the fixture: the first key generated from [`entropy`].
fn root() -> conclave_crypto::Key {
    conclave_crypto::Key::generate(&mut entropy())
}
