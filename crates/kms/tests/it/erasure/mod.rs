//! The erasure of destroyed keys. The tests take the part of the server: they start the rounds, and
//! report for the members.

mod erase_key;
mod formats;
mod outside;
mod rounds;

use conclave_input::time::DAY_MS;
use conclave_kms::erasure::{ErasureState, Survey, Sweeps, read_awaiting, unwatched_until};
use conclave_kms::{KeyId, Request};
use conclave_proto::record::{self, ObstacleKind, ScheduledRepository};
use conclave_proto::v1;
use conclave_store::{Kind, RecordId};

use crate::common::{CallResult, NOW_MS, Service};
use crate::import_helpers::send;

const HOUR_MS: u64 = 3_600_000;
const NODE: &str = "node/node-1";

/// Schedules the deletion of a key, and lets its waiting period of a week pass.
pub(crate) fn destroy(service: &mut Service, key: &str) {
    let request =
        v1::ScheduleKeyDeletionRequest { key_id: key.to_owned(), pending_window_in_days: Some(7) };
    service.call("ada", request).reply.unwrap();
    service.now_ms += 7 * DAY_MS;
    assert_eq!(service.run_due_actions(service.now_ms)[0].entry.action, "DestroyKey");
}

/// A day later, starts a round in which each voter reports `survey`.
pub(crate) fn run_round(service: &mut Service, survey: &Survey) {
    service.now_ms += DAY_MS;
    let mut state = ErasureState::read(&service.store).unwrap();
    let voters = state.voter_ids();
    complete_round(&mut state.sweeps, &voters, survey, service.now_ms);
    service.store.write(vec![state.sweeps.to_write()]);
}

/// Runs two rounds, and then an EraseKey that must succeed.
pub(crate) fn sweep_and_erase(service: &mut Service, key: &str) -> CallResult {
    run_round(service, &Survey::CLEAN);
    run_round(service, &Survey::CLEAN);
    let result = erase(service, key);
    assert_eq!(result.line(), "ok | EraseKey Success schedule");
    result
}

pub(crate) fn read_tombstone(service: &mut Service, key: &str) -> v1::GetKeyTombstoneResponse {
    send(service, "aud", v1::GetKeyTombstoneRequest { key_id: key.to_owned() }).unwrap()
}

/// A domain that has watched for copies since its creation, as the server makes it.
pub(crate) fn watchful(mut service: Service) -> Service {
    service.store.write(vec![unwatched_until(0)]);
    service
}

/// A service, and a key that it has destroyed just now.
fn with_destroyed_key() -> (Service, String) {
    let mut service = watchful(Service::new());
    let key = service.key("");
    destroy(&mut service, &key);
    (service, key)
}

fn record_of(kind: Kind, key: &str) -> RecordId {
    RecordId::new(kind, *KeyId::parse(key).unwrap().bytes())
}

/// `None` unless the key awaits its erasure.
fn erase_request(service: &mut Service, key: &str) -> Option<Request> {
    let record = record_of(Kind::Tombstone, key);
    let caller = service.caller(NODE);
    let store = service.store.clone();
    let mut ctx = service.ctx(&store, &caller);
    let tombstone = read_awaiting(&mut ctx, record).unwrap()?;
    Some(Request::erase_key(&mut ctx, record, &tombstone).unwrap())
}

fn erase(service: &mut Service, key: &str) -> CallResult {
    let request = erase_request(service, key).unwrap();
    let caller = service.caller(NODE);
    service.call_as(&caller, &request)
}

fn complete_round(sweeps: &mut Sweeps, voters: &[u64], survey: &Survey, now_ms: u64) {
    let number = sweeps.start_round(voters, false, now_ms);
    for &voter in voters {
        assert!(sweeps.report(voters, voter, number, survey, now_ms));
    }
}

fn member(raft_id: u64) -> record::Member {
    let name = format!("node-{raft_id}");
    record::Member { raft_id, name, added_ms: NOW_MS, ..Default::default() }
}

fn repository(id: u8, keeps_versions: bool) -> Option<ScheduledRepository> {
    Some(ScheduledRepository {
        id: vec![id],
        location_sha256: vec![0; 32],
        retention_ms: 7 * DAY_MS,
        keeps_versions,
    })
}
