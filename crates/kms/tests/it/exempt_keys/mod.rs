//! The exception to the deletion protection, and the protection of its tag.

mod search;

use conclave_input::time::DAY_MS;
use conclave_kms::access::Settings;
use conclave_proto::{Feature, v1};
use conclave_store::Outcome;

use crate::common::approvals::{Signer, approval_id};
use crate::common::{CallResult, Service, created, tags};
use crate::import_helpers::{AES, ImportParams, import};
use crate::replication::world::{EU, IE, World, parameter, replicate, schedule_deletion};
use crate::stored_keys::fixtures as stored_keys;

const DENIED: &str = "AccessDeniedException";
const SHRED: (&str, &str) = ("shred", "yes");

fn read_settings(service: &mut Service) -> v1::AccessSettings {
    let read: v1::GetAccessSettingsResponse =
        service.call("olga", v1::GetAccessSettingsRequest {}).response();
    read.settings.unwrap()
}

fn change_settings(
    service: &mut Service,
    change: impl FnOnce(&mut v1::AccessSettings),
) -> CallResult {
    let mut settings = read_settings(service);
    change(&mut settings);
    service.call("olga", v1::PutAccessSettingsRequest { settings: Some(settings) })
}

/// Protects keys for 30 days, except those with the tag [`SHRED`].
fn set_exception(service: &mut Service) -> CallResult {
    change_settings(service, |it| {
        it.deletion_protection_days = 30;
        it.deletion_protection_except = Some("shred=yes".to_owned());
    })
}

fn with_exception() -> Service {
    let mut service = Service::with_default_settings();
    set_exception(&mut service).reply.unwrap();
    service
}

fn new_key(pairs: &[(&str, &str)]) -> v1::CreateKeyRequest {
    v1::CreateKeyRequest { tags: tags(pairs), ..Default::default() }
}

fn key_in_use(service: &mut Service, pairs: &[(&str, &str)]) -> String {
    let key = created(service.call("ada", new_key(pairs))).key_id;
    service.encrypt(&key, b"x");
    key
}

fn tag(key: &str, pairs: &[(&str, &str)]) -> v1::TagResourceRequest {
    v1::TagResourceRequest { key_id: key.to_owned(), tags: tags(pairs) }
}

fn untag(key: &str, name: &str) -> v1::UntagResourceRequest {
    v1::UntagResourceRequest { key_id: key.to_owned(), tag_keys: vec![name.to_owned()] }
}

#[track_caller]
fn assert_protected(result: CallResult, statement: &str) {
    assert_eq!(result.reply.unwrap_err().name(), DENIED);
    let reasons = result.entry.decided_by;
    assert!(reasons.contains(&format!("role:*/settings#{statement}")), "{reasons:?}");
}

#[test]
fn only_a_key_with_the_tag_can_be_deleted_while_it_is_in_use() {
    let mut service = with_exception();
    for pairs in [&[SHRED][..], &[("SHRED", "yes")], &[SHRED, ("team", "pay")]] {
        let key = key_in_use(&mut service, pairs);
        let scheduled: v1::ScheduleKeyDeletionResponse =
            service.call("ada", schedule_deletion(&key)).response();
        assert_eq!(scheduled.deletion_date_ms, service.now_ms + 7 * DAY_MS);
    }
    for pairs in [&[("team", "yes")][..], &[], &[("shred", "YES")], &[SHRED, ("Shred", "no")]] {
        let key = key_in_use(&mut service, pairs);
        assert_protected(service.call("ada", schedule_deletion(&key)), "DeletionProtection");
    }
}

#[test]
fn a_key_in_use_cannot_become_exempt() {
    let mut service = with_exception();
    let plain = key_in_use(&mut service, &[]);
    let other_value = key_in_use(&mut service, &[("shred", "no")]);
    let ambiguous = key_in_use(&mut service, &[SHRED, ("Shred", "no")]);
    for result in [
        service.call("ada", tag(&plain, &[SHRED])),
        service.call("ada", tag(&plain, &[("sHrEd", "yes"), ("team", "pay")])),
        service.call("ada", tag(&other_value, &[SHRED])),
        service.call("ada", tag(&ambiguous, &[("Shred", "yes")])),
        service.call("ada", untag(&ambiguous, "Shred")),
    ] {
        let message = result.reply.as_ref().unwrap_err().message();
        assert!(message.contains("the tag shred=yes would exempt it"), "{message}");
        assert_protected(result, "ExemptionProtection");
    }
}

#[test]
fn other_changes_of_tags_stay_possible() {
    let mut service = with_exception();
    let plain = key_in_use(&mut service, &[]);
    service.must("ada", tag(&plain, &[("team", "pay"), ("shred", "no")]));
    service.must("ada", untag(&plain, "shred"));
    // Tools send all tags of a key again.
    let exempt = key_in_use(&mut service, &[SHRED]);
    service.must("ada", tag(&exempt, &[SHRED, ("team", "pay")]));
    service.must("ada", untag(&exempt, "shred"));
    assert_protected(service.call("ada", schedule_deletion(&exempt)), "DeletionProtection");
}

#[test]
fn a_key_gets_the_tag_once_it_is_unused_or_the_protection_pauses() {
    let mut service = with_exception();
    let idle = key_in_use(&mut service, &[]);
    service.now_ms += 30 * DAY_MS;
    service.must("ada", tag(&idle, &[SHRED]));
    let busy = key_in_use(&mut service, &[]);
    change_settings(&mut service, |it| it.deletion_protection_days = 0).reply.unwrap();
    service.must("ada", tag(&busy, &[SHRED]));
    set_exception(&mut service).reply.unwrap();
    service.must("ada", schedule_deletion(&busy));
}

#[test]
fn a_use_during_the_decision_stops_the_tag() {
    let mut service = with_exception();
    let key = service.key("");
    let caller = service.caller("ada");
    let plan = service.decide(&caller, &tag(&key, &[SHRED]).try_into().unwrap());
    assert!(plan.reply.is_ok());
    service.encrypt(&key, b"x");
    assert!(!matches!(service.store.commit(plan.body, service.now_ms), Outcome::Committed(_)));
}

#[test]
fn a_parent_of_stored_keys_cannot_become_exempt() {
    let mut service = with_exception().with_keeper();
    let parent = service.key("");
    service.store_key(stored_keys::create(&parent, ""));
    service.now_ms += 400 * DAY_MS;
    assert_protected(service.call("ada", tag(&parent, &[SHRED])), "ExemptionProtection");
}

#[test]
fn the_imported_material_of_an_exempt_key_stays_protected() {
    let mut service = with_exception();
    let request = v1::CreateKeyRequest { origin: "EXTERNAL".to_owned(), ..new_key(&[SHRED]) };
    let key = created(service.call("ada", request)).key_id;
    let request = ImportParams::new(&mut service, &key, AES).request(&[7; 32]);
    import(&mut service, &request).unwrap();
    service.encrypt(&key, b"x");
    let request =
        v1::DeleteImportedKeyMaterialRequest { key_id: key.clone(), ..Default::default() };
    assert_protected(service.call("ada", request), "MaterialProtection");
    service.must("ada", schedule_deletion(&key));
}

#[test]
fn only_an_exempt_or_unused_key_gets_an_exempt_replica() {
    let mut world = World::linked();
    set_exception(&mut world[EU]).reply.unwrap();
    let tagged = |key: &str| v1::ReplicateKeyRequest { tags: tags(&[SHRED]), ..replicate(key, IE) };
    let [plain, exempt, unused] =
        [new_key(&[]), new_key(&[SHRED]), new_key(&[])].map(|request| world.create(request));
    world[EU].encrypt(&plain, b"x");
    world[EU].encrypt(&exempt, b"x");
    assert_protected(world.call(EU, tagged(&plain)), "ExemptionProtection");
    world.must(EU, replicate(&plain, IE));
    world.must(EU, tagged(&exempt));
    world.must(EU, tagged(&unused));
}

#[test]
fn an_older_client_leaves_the_exception_alone() {
    let mut service = with_exception();
    let changed = change_settings(&mut service, |it| {
        it.deletion_protection_days = 10;
        it.deletion_protection_except = None;
    });
    changed.reply.unwrap();
    assert_eq!(read_settings(&mut service).deletion_protection_except(), "shred=yes");

    let removed =
        change_settings(&mut service, |it| it.deletion_protection_except = Some(String::new()));
    assert_eq!(parameter(&removed.entry, "DeletionProtectionExcept"), Some("none"));
    assert_eq!(read_settings(&mut service).deletion_protection_except, None);
    let key = key_in_use(&mut service, &[SHRED]);
    assert_protected(service.call("ada", schedule_deletion(&key)), "DeletionProtection");
}

#[test]
fn the_exception_needs_its_level() {
    let mut service = Service::before(Feature::ProtectionExceptions);
    let refusal = set_exception(&mut service).reply.unwrap_err();
    assert_eq!(refusal.name(), "UnsupportedOperationException");
    service.raise_to(Feature::ProtectionExceptions.level());
    set_exception(&mut service).reply.unwrap();
}

#[test]
fn approvers_sign_the_tag_of_the_exception() {
    let mut service = Service::with_default_settings();
    let changed = change_settings(&mut service, |it| {
        it.approvers = vec!["uma".to_owned()];
        it.approval_threshold = 1;
    });
    changed.reply.unwrap();
    let id = approval_id(set_exception(&mut service));
    let statement = service.show_approval("uma", &id).unwrap().statement;
    assert!(String::from_utf8_lossy(&statement).contains("shred=yes"));
    service.sign_approval(&Signer::new("uma"), &id);
    set_exception(&mut service).reply.unwrap();
}

#[test]
fn a_tag_that_could_change_the_generated_policy_is_refused() {
    for text in ["shred", "=yes", "shred=", "AWS:x=y", "a=${aws:username}", "a\"=b", "a=*", "ä=b"]
    {
        let info = v1::AccessSettings {
            deletion_protection_except: Some(text.to_owned()),
            ..Settings::default().info().clone()
        };
        assert_eq!(Settings::parse(info).unwrap_err().name(), "ValidationException", "{text}");
    }
}
