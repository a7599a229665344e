//! What changes at the feature level of continuous backup.

use conclave_kms::{Request, Response};
use conclave_proto::record::{Backups, JournalRestores};
use conclave_proto::v1;
use conclave_store::{Kind, Write, public};
use prost::Message;

use super::{record_of, set_mode};
use crate::common::Service;

const DAY_MS: u64 = 86_400_000;

#[test]
fn only_waiting_material_has_a_marker_and_a_recovery_releases_it_under_require() {
    let mut service = Service::new().with_journal("follow");
    service.key("");
    assert_eq!(service.backlog(), [0, 0]);

    service.call("olga", set_mode("require")).reply.unwrap();
    let [saved, unsaved] = ["", ""].map(|alias| service.key(alias));
    assert_eq!(service.backlog(), [2, 2]);
    service.as_node(&Request::release_saved_key(record_of(Kind::Unsaved, &saved))).reply.unwrap();
    assert_eq!([&saved, &unsaved].map(|key| service.key_line(key)), ["Enabled v1", "Creating v1"]);
    assert!(service.unsaved().entries.is_empty(), "the changes have the records");
    service.save_keys();
    assert_eq!((service.backlog(), &*service.key_line(&unsaved)), ([0, 0], "Enabled v1"));
}

#[test]
fn a_key_from_before_a_recovery_counts_as_used_until_then() {
    let mut service = Service::with_default_settings().with_journal("follow");
    let old = service.key("");
    service.now_ms += 100 * DAY_MS;
    let recovery_ms = service.now_ms;
    let restores =
        Some(JournalRestores { uses_unknown_until_ms: recovery_ms, ..Default::default() });
    let record = Backups { restores, ..Default::default() }.encode_to_vec();
    service.store.write(vec![Write::put(public::JOURNAL_RESTORES.id, record)]);
    let new = service.key("");

    let usage = service.call("ada", v1::GetKeyLastUsageRequest { key_id: old.clone() }).reply;
    let Ok(Response::GetKeyLastUsage(usage)) = usage else { panic!("{usage:?}") };
    assert_eq!((usage.key_last_usage, usage.tracking_start_date_ms), (None, recovery_ms));
    let deletes = |service: &mut Service, key: &str| {
        let request =
            v1::ScheduleKeyDeletionRequest { key_id: key.into(), pending_window_in_days: None };
        service.call("ada", request).reply.is_ok()
    };
    assert!(deletes(&mut service, &new) && !deletes(&mut service, &old));
    service.now_ms += 31 * DAY_MS;
    assert!(deletes(&mut service, &old));
}
