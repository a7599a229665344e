//! EraseKey, its guards, and what GetKeyTombstone says on the way.

use conclave_audit::erasure::{DESTROYED_MS, MEMBERS, OUTSIDE, Outside};
use conclave_audit::parameters::parameter;
use conclave_kms::Refusal;
use conclave_kms::erasure::{AWAITING, manual_backup_at};
use conclave_proto::{Feature, seal};
use conclave_seal::membership::Roster;
use conclave_store::{FailedGuard, Outcome, View, Write, public};
use prost::Message;

use super::*;

fn is_not_due(result: CallResult) -> bool {
    matches!(result.reply, Err(Refusal::NotDue { .. }))
}

fn awaiting(service: &Service) -> Vec<RecordId> {
    service.store.children(&AWAITING, None, 10)
}

fn roster(service: &Service) -> Roster {
    Roster::read(&service.store).unwrap().unwrap()
}

#[test]
fn after_two_rounds_one_entry_erases_the_key_and_the_tombstone_cites_it() {
    let (mut service, key) = with_destroyed_key();
    let destroyed_ms = service.now_ms;
    assert_eq!(awaiting(&service), [record_of(Kind::Tombstone, &key)]);
    assert_eq!(read_tombstone(&mut service, &key).unswept_members, ["node-1"]);
    for _ in 0..2 {
        assert!(is_not_due(erase(&mut service, &key)));
        run_round(&mut service, &Survey::CLEAN);
    }
    let waiting = read_tombstone(&mut service, &key);
    assert!(waiting.unswept_members.is_empty() && waiting.obstacles.is_empty());
    assert_eq!(waiting.erased_by_date_ms, Some(destroyed_ms + 3 * DAY_MS));
    assert_eq!(waiting.erased_date_ms, None);

    let repeated = erase_request(&mut service, &key).unwrap();
    let result = erase(&mut service, &key);
    assert_eq!(result.line(), "ok | EraseKey Success schedule");
    assert_eq!(result.entry.resources, [waiting.key_id.as_str()]);
    let parameters = [DESTROYED_MS, MEMBERS, OUTSIDE].map(|it| parameter(&result.entry, it));
    assert_eq!(parameters, [destroyed_ms.to_string().as_str(), "node-1", "none"].map(Some));
    let erased = v1::GetKeyTombstoneResponse {
        erased_by_date_ms: None,
        erased_date_ms: Some(service.now_ms),
        erasure_request_id: result.entry.request_id.clone(),
        ..waiting
    };
    assert_eq!(read_tombstone(&mut service, &key), erased);

    assert!(awaiting(&service).is_empty() && erase_request(&mut service, &key).is_none());
    let caller = service.caller(NODE);
    assert!(is_not_due(service.call_as(&caller, &repeated)));
}

#[test]
fn a_decided_erasure_conflicts_with_each_change_that_would_make_it_untrue() {
    let (mut service, key) = with_destroyed_key();
    run_round(&mut service, &Survey::CLEAN);
    run_round(&mut service, &Survey::CLEAN);
    let request = erase_request(&mut service, &key).unwrap();
    let caller = service.caller(NODE);
    let plan = service.decide(&caller, &request);
    assert!(plan.reply.is_ok());

    let now_ms = service.now_ms;
    let mut sweeps = ErasureState::read(&service.store).unwrap().sweeps;
    sweeps.report(&[1], 1, 2, &Survey::doubt(ObstacleKind::UnprovenFile, "a"), now_ms);
    let mut grown = roster(&service);
    grown.add_voters(vec![member(2)]);
    let admission = record::Admission { member: Some(member(2)), ..Default::default() };
    let admissions = record::Admissions { admissions: vec![admission] };
    let unchanged = service.store.clone();
    for (write, blocks) in [
        (Write::delete(record_of(Kind::Tombstone, &key)), true),
        (sweeps.to_write(), true),
        (grown.to_write(), true),
        (Write::put(public::ADMISSIONS.id, admissions.encode_to_vec()), true),
        (manual_backup_at(now_ms), false),
        (unwatched_until(now_ms), false),
    ] {
        let record = write.record;
        service.store = unchanged.clone();
        service.store.write(vec![write]);
        let outcome = service.store.commit(plan.body.clone(), now_ms);
        assert!(
            matches!(outcome, Outcome::Conflict { on, .. } if on == Some(FailedGuard::Record(record))),
            "{record}: {outcome:?}"
        );
        assert_eq!(is_not_due(service.call_as(&caller, &request)), blocks, "{record}");
    }
}

#[test]
fn the_date_follows_the_longest_retention() {
    let (mut service, key) = with_destroyed_key();
    let short = repository(2, false).map(|it| ScheduledRepository { retention_ms: 1, ..it });
    let mut sweeps = Sweeps::default();
    sweeps.note_repository(1, repository(1, false), service.now_ms);
    sweeps.note_repository(2, short, service.now_ms);
    service.store.write(vec![sweeps.to_write()]);
    assert_eq!(read_tombstone(&mut service, &key).erased_by_date_ms, Some(NOW_MS + 16 * DAY_MS));
}

#[test]
fn a_recovery_voids_the_reports_moves_the_date_and_leaves_the_copies_unknown() {
    let (mut service, key) = with_destroyed_key();
    run_round(&mut service, &Survey::CLEAN);
    run_round(&mut service, &Survey::CLEAN);
    let signed_ms = service.now_ms;
    let action = seal::approval::Action::RecoverDomain(seal::RecoverDomain { raft_id: 1 << 40 });
    let approval = seal::Approval { action: Some(action), signed_ms, ..Default::default() };
    let signed = seal::SignedApproval { approval: approval.encode_to_vec(), ..Default::default() };
    // The survivor keeps its Raft id here, so only the history tells its reports apart.
    let recovered = roster(&service).recovered(member(1), vec![signed]);
    service.store.write(vec![recovered.to_write()]);

    assert!(is_not_due(erase(&mut service, &key)));
    assert_eq!(read_tombstone(&mut service, &key).erased_by_date_ms, Some(signed_ms + 3 * DAY_MS));
    let entry = sweep_and_erase(&mut service, &key).entry;
    let unknown = "manual-backup,former-node,former-repository,bucket-versions";
    assert_eq!(parameter(&entry, OUTSIDE), Some(unknown));
}

/// An older node would stop at a guard or a parent of the kind that it does not know.
#[test]
fn below_its_level_a_tombstone_has_no_date_and_no_txn_names_a_record_of_erasure() {
    let mut service = Service::before(Feature::Erasure);
    let key = service.key("");
    destroy(&mut service, &key);
    assert_eq!(service.store.parent(&record_of(Kind::Tombstone, &key)), None);
    let response = read_tombstone(&mut service, &key);
    assert_eq!(response.erased_by_date_ms, None);
    assert_eq!(Vec::from_iter(response.obstacles.iter().map(|it| &it.kind)), ["feature-level"]);

    let read: Request = v1::GetKeyTombstoneRequest { key_id: key.clone() }.try_into().unwrap();
    let erase = erase_request(&mut service, &key).unwrap();
    for (principal, request, succeeds) in [("aud", read, true), (NODE, erase, false)] {
        let caller = service.caller(principal);
        let plan = service.decide(&caller, &request);
        assert_eq!(plan.reply.is_ok(), succeeds);
        assert!(plan.body.guards.keys().all(|record| record.kind() != Kind::Erasure));
        assert!(plan.body.writes.is_empty());
    }
}

#[test]
fn an_old_tombstone_is_erased_after_the_upgrade_and_rules_out_no_copy() {
    let mut service = Service::before(Feature::Erasure);
    let key = service.key("");
    destroy(&mut service, &key);
    service.now_ms += 100 * DAY_MS;
    service.raise_to(Feature::Erasure.level());
    let date_ms = Some(service.now_ms + 3 * DAY_MS);
    assert_eq!(read_tombstone(&mut service, &key).erased_by_date_ms, date_ms);
    // The first round notes since when the domain watches, and the date then stays.
    service.store.write(vec![unwatched_until(service.now_ms)]);
    service.now_ms += HOUR_MS;
    assert_eq!(read_tombstone(&mut service, &key).erased_by_date_ms, date_ms);
    sweep_and_erase(&mut service, &key);
    let possible = Outside::ALL.into_iter().filter(|kind| *kind != Outside::KeyStore);
    let possible: Vec<_> = possible.map(Outside::name).collect();
    assert_eq!(read_tombstone(&mut service, &key).outside, possible);
}

#[test]
fn the_cache_drops_a_destroyed_key_and_keeps_a_current_one() {
    let mut service = Service::new();
    let keys = [service.key(""), service.key("")];
    destroy(&mut service, &keys[0]);
    service.encrypt(&keys[1], b"x");
    let records = keys.map(|key| record_of(Kind::Key, &key));
    let Service { cache, store, .. } = &service;
    let cached = || records.map(|record| cache.ids().contains(&record));
    cache.drop_outdated(store, [records[1]]);
    assert_eq!(cached(), [true, true]);
    cache.drop_outdated(store, records);
    assert_eq!(cached(), [false, true]);
}

/// After DeleteImportedKeyMaterial, only the earlier form of the record has the material.
#[test]
fn the_cache_drops_the_earlier_form_of_a_changed_key() {
    let mut service = Service::new();
    let key = service.key("");
    service.encrypt(&key, b"x");
    let record = record_of(Kind::Key, &key);
    service.store.write(vec![Write::put(record, b"another blob".to_vec())]);
    assert!(service.cache.ids().contains(&record));
    service.cache.drop_outdated(&service.store, service.cache.ids());
    assert!(!service.cache.ids().contains(&record));
}
