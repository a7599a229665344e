//! The inventory follows the uses at almost no cost, warns in time, and stays small.

use conclave_kms::certificates::find_expiring_certificates;
use conclave_store::{Kind, View};

use super::*;
use crate::common::{NOW_MS, encrypt};

#[test]
fn a_use_is_written_once_in_ten_minutes_and_never_conflicts() {
    let (mut service, uma) = (Service::new(), client("uma"));
    let key = service.key("");
    let conflicts = service.decide_early(&uma, encrypt(&key, b"x"));
    assert!(service.works(&uma));
    assert!(!conflicts(&mut service));

    let (caller, request) = (service.holder(&uma), encrypt(&key, b"x").try_into().unwrap());
    service.now_ms += 599_999;
    assert!(service.decide(&caller, &request).body.writes.is_empty());
    service.now_ms += 1;
    service.call_with(&uma, v1::ListPrincipalsRequest::default()).reply.unwrap_err();
    let listed = service.listed(&uma);
    assert_eq!((listed.name.as_str(), listed.state.as_str()), ("uma", "valid"));
    assert_eq!((listed.first_use_ms, listed.last_use_ms), (NOW_MS, NOW_MS + 600_000));
    assert_eq!(listed.not_after_ms, NOW_MS + 365 * DAY_MS);
}

#[test]
fn the_certificate_of_a_removed_principal_is_not_listed_as_valid() {
    let (mut service, uma) = (Service::new(), client("uma"));
    assert!(service.works(&uma));
    service.call("olga", v1::DeletePrincipalRequest { name: "uma".into() }).reply.unwrap();
    assert_eq!(service.listed(&uma).state, "principal-removed");
}

#[test]
fn uses_without_a_txn_are_recorded_in_batches_and_only_once() {
    let mut service = Service::new();
    let certificates: Vec<_> = (0..50).map(|_| client("prometheus")).collect();
    let mut record = |mut seen: Vec<Arc<Identity>>| {
        for txns in 0.. {
            let (store, node) = (service.store.clone(), Caller::node("node-1"));
            let mut ctx = service.ctx(&store, &node);
            match Request::record_certificate_uses(&mut ctx, &mut seen).unwrap() {
                Some(request) => drop(service.call_as_node(&request).reply.unwrap()),
                None => return txns,
            }
        }
        unreachable!()
    };
    assert_eq!(record([certificates.clone(), certificates.clone()].concat()), 2);
    assert_eq!(record(certificates), 0);
    assert_eq!(service.inventory().len(), 50);
}

fn expiring(service: &mut Service) -> Vec<String> {
    let inventory = service.inventory();
    let found = find_expiring_certificates(&inventory, service.now_ms);
    found.iter().map(|it| it.name.clone()).collect()
}

#[test]
fn only_a_certificate_in_use_and_near_its_end_is_a_warning() {
    let mut service = with_ca();
    let (uma, ada, _idle) = (service.seen("uma"), service.seen("ada"), service.seen("ivy"));
    service.now_ms += 334 * DAY_MS;
    assert!(service.works(&uma) && service.works(&ada));
    assert!(expiring(&mut service).is_empty());
    service.now_ms += 2 * DAY_MS;
    service.revoke(&ada);
    assert_eq!(expiring(&mut service), ["uma"]);

    let next = ROOT.issue_client(&"uma".parse().unwrap(), 800, start()).unwrap();
    assert!(service.works(&identity(&next.certificate_pem)));
    assert!(expiring(&mut service).is_empty());
    service.now_ms += HOUR_MS;
    assert!(service.works(&uma));
    assert_eq!(expiring(&mut service), ["uma"], "a second machine has the old certificate");
}

#[test]
fn a_short_lived_certificate_is_a_warning_only_after_a_missed_renewal() {
    let mut service = with_ca();
    let first = service.renew(&client("uma"));
    assert!(service.works(&first));
    service.now_ms += HOUR_MS / 2;
    let second = service.renew(&first);
    assert!(service.works(&second));
    service.now_ms += HOUR_MS / 3;
    assert!(expiring(&mut service).is_empty());
    service.now_ms += HOUR_MS / 2;
    assert_eq!(expiring(&mut service), ["uma"]);
}

/// The domain has renewed a certificate near its end into a successor that lives shorter still.
#[test]
fn a_certificate_that_was_given_up_for_its_successors_is_no_warning() {
    let (mut service, first) = (with_ca(), client("uma"));
    service.now_ms += 350 * DAY_MS;
    let renewed = service.renew(&first);
    assert!(service.works(&renewed));
    assert!(expiring(&mut service).is_empty());
}

/// One whole pass.
pub(super) fn prune(service: &mut Service) {
    let mut progress = None;
    loop {
        let (store, node) = (service.store.clone(), Caller::node("node-1"));
        let mut ctx = service.ctx(&store, &node);
        if let Some(request) = Request::prune_certificates(&mut ctx, &mut progress).unwrap() {
            service.call_as_node(&request).reply.unwrap();
        }
        if progress.is_none() {
            return;
        }
    }
}

#[test]
fn pruning_keeps_every_revocation_that_still_matters() {
    let mut service = with_ca();
    let (leaked, unseen) = (client("uma"), client("uma"));
    for _ in 0..30 {
        service.renew(&leaked);
    }
    service.revoke(&leaked);
    let request = v1::RevokeCertificateRequest { allow_unseen: true, ..revoke(&unseen) };
    service.call("olga", request).reply.unwrap();

    // The longest and the newest certificate of the principal stay.
    for (days, entries, families) in [(29, 32, 2), (31, 3, 2), (396, 3, 2)] {
        service.now_ms = NOW_MS + days * DAY_MS;
        prune(&mut service);
        assert_eq!(service.inventory().len(), entries, "after {days} days");
        assert_eq!(service.store.list(Kind::CertificateFamily, None, 9).len(), families);
        assert!(!service.works(&unseen) && (days > 365 || !service.works(&leaked)));
    }
}

#[test]
fn a_further_account_also_writes_a_use_only_once_in_ten_minutes() {
    let mut service = Service::new();
    service.must("olga", crate::account_admin::new_account("team", crate::account_admin::TEAM));
    let certificate = service.seen("team.olga");
    let caller = service.holder(&certificate);
    let request = v1::GetCallerIdentityRequest {}.try_into().unwrap();
    service.now_ms += 599_999;
    assert!(service.decide(&caller, &request).body.writes.is_empty());
    service.now_ms += 1;
    assert!(!service.decide(&caller, &request).body.writes.is_empty());
}
