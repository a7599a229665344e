//! What the return of a key does to its erasure.

use conclave_audit::erasure::ERASURE_UNDONE;
use conclave_audit::parameters::parameter;
use conclave_kms::erasure::{AWAITING, Survey};
use conclave_kms::journal::Reviver;
use conclave_proto::audit::Entry;

use super::*;
use crate::erasure::{destroy, read_tombstone, run_round, sweep_and_erase, watchful};

fn revive(service: &mut Service, entries: &[JournalEntry]) -> Entry {
    let reviver = Reviver { principal: "olga".to_owned(), shares: "1,2".to_owned() };
    let request = service.restore_requests(entries).remove(0).revived_by(Some(reviver));
    let result = service.as_node(&request.into());
    result.reply.unwrap();
    result.entry
}

#[test]
fn a_revival_cancels_a_pending_erasure_and_the_next_destruction_needs_new_rounds() {
    let mut service = Service::new().with_journal("follow");
    let key = service.key("");
    let entries = service.save_keys();
    destroy(&mut service, &key);
    run_round(&mut service, &Survey::CLEAN);
    assert_eq!(parameter(&revive(&mut service, &entries), ERASURE_UNDONE), None);
    assert!(service.store.children(&AWAITING, None, 10).is_empty());
    destroy(&mut service, &key);
    assert_eq!(read_tombstone(&mut service, &key).unswept_members, ["node-1"]);
}

#[test]
fn the_revival_of_an_erased_key_cites_the_entry_that_it_undoes() {
    let mut service = Service::new().with_journal("follow");
    let key = service.key("");
    let entries = service.save_keys();
    destroy(&mut service, &key);
    let erasure = sweep_and_erase(&mut service, &key).entry;
    let revival = revive(&mut service, &entries);
    assert_eq!(parameter(&revival, ERASURE_UNDONE), Some(erasure.request_id.as_str()));
    assert!(service.stored_key(&key).is_some());
}

#[test]
fn a_key_from_another_history_may_have_any_copies() {
    let mut service = watchful(Service::new()).with_journal("follow");
    let backup = service.store.clone();
    let key = service.key("");
    let entries = service.save_keys();
    service.restore_key(&backup, &entries);
    destroy(&mut service, &key);
    assert_eq!(
        read_tombstone(&mut service, &key).outside,
        ["manual-backup", "former-node", "former-repository", "bucket-versions"]
    );
}
