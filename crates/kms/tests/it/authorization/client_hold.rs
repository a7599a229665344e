//! During a client hold, only operators get through, and no key is destroyed.

use conclave_kms::{AdminAction, AdminStep, Refusal, Request};
use conclave_proto::{audit, v1};
use conclave_store::{Kind, Outcome, RecordId, Write};

use super::DAY_MS;
use crate::common::{NOW_MS, Service, create_alias, encrypt};

const HOLD: RecordId = RecordId::singleton(Kind::ClientHold);

fn hold(service: &mut Service) {
    service.store.write(vec![Write::put(HOLD, vec![8, 1])]);
}

fn admit(service: &mut Service, principal: &str) -> Result<(), Refusal> {
    let step = AdminStep {
        action: AdminAction::UndrainNode,
        resources: Vec::new(),
        parameters: Vec::new(),
        guards: Default::default(),
        writes: vec![Write::delete(HOLD)],
    };
    let caller = service.caller(principal);
    service.call_as(&caller, &Request::from(step)).reply.map(drop)
}

#[test]
fn a_hold_refuses_everybody_but_operators_until_an_operator_ends_it() {
    let mut service = Service::new();
    let key = service.key("alias/a");
    hold(&mut service);
    // The recovery may have lost the principal `nobody`, so its refusal is retryable too.
    for principal in ["uma", "ada", "aud", "nobody"] {
        let result = service.call(principal, encrypt(&key, b"x"));
        assert_eq!(result.reply.unwrap_err(), Refusal::ClientsHeld, "{principal}");
        assert_eq!(result.entry.outcome(), audit::Outcome::Refused);
        assert_eq!(admit(&mut service, principal), Err(Refusal::ClientsHeld));
    }
    service.call("olga", v1::ListPrincipalsRequest::default()).reply.unwrap();
    // The hold gives an operator no further right.
    let denied = service.call("olga", encrypt(&key, b"x")).reply.unwrap_err();
    assert_eq!(denied.name(), "AccessDeniedException");

    admit(&mut service, "olga").unwrap();
    service.encrypt(&key, b"x");
}

#[test]
fn a_held_mutation_succeeds_on_a_retry_and_a_stale_refusal_conflicts() {
    let mut service = Service::new();
    let key = service.key("alias/a");
    hold(&mut service);
    let (caller, request) = (service.caller("ada"), create_alias("alias/b", &key));
    let request = Request::try_from(request).unwrap();
    assert_eq!(service.call_as(&caller, &request).reply.unwrap_err(), Refusal::ClientsHeld);
    let stale = service.decide(&caller, &request);

    admit(&mut service, "olga").unwrap();
    assert!(matches!(service.store.commit(stale.body, NOW_MS), Outcome::Conflict { .. }));
    service.call_as(&caller, &request).reply.unwrap();
    assert_eq!(service.id_of("alias/b"), key);
}

#[test]
fn a_due_destruction_waits_for_the_end_of_the_hold() {
    let mut service = Service::new();
    let key_id = service.key("alias/a");
    let request = v1::ScheduleKeyDeletionRequest { key_id, pending_window_in_days: Some(7) };
    service.call("ada", request).reply.unwrap();
    hold(&mut service);
    assert!(service.run_due_actions(NOW_MS + 30 * DAY_MS).is_empty());

    admit(&mut service, "olga").unwrap();
    let done = service.run_due_actions(NOW_MS + 30 * DAY_MS);
    assert_eq!(done[0].entry.action, "DestroyKey");
}

#[test]
fn the_health_check_of_an_external_key_store_needs_a_principal_that_is_not_held() {
    let mut service = Service::new();
    let request = Request::xks_health(conclave_kms::xks::XksCaller::default()).unwrap();
    let check = |service: &mut Service, principal| {
        let caller = service.caller(principal);
        service.call_as(&caller, &request).reply.map(drop)
    };
    assert_eq!(check(&mut service, "uma"), Ok(()));
    assert_eq!(check(&mut service, "nobody").unwrap_err().name(), "AccessDeniedException");
    hold(&mut service);
    assert_eq!(check(&mut service, "uma"), Err(Refusal::ClientsHeld));
}
