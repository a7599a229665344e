//! The requests that a rule forbids, also in races with a change of the rules.

use conclave_store::{Kind, Outcome, RecordId, View};

use super::*;

const KEPT_OUT: &str = "TagException: residency rule us would pin the key to iad, but this domain also allows fra, par";
const PINNED: &str = "TagException: residency rule eu pins the key by the tag data=eu";

#[test]
fn a_tag_neither_ends_a_pin_nor_begins_a_pin_outside_the_rule() {
    let mut service = Service::with_regions();
    let [pinned, by_id, exempt] = [(); 3].map(|()| service.tagged_key(&[("data", "eu")]));
    let twice = service.tagged_key(&[("data", "eu"), ("DATA", "eu")]);
    let (free, violator) = (service.key(""), service.tagged_key(&[("data", "us")]));
    let eu = RuleRecord { keys: listed(&[&by_id]), except: listed(&[&exempt]), ..eu() };
    assert_eq!(service.put_rules(&[eu, us()], Vec::new()), "ok");
    let before = service.store.clone();
    let cases: [(Result<Request, Refusal>, &str); 17] = [
        (create(&[]).try_into(), "ok"),
        (create(&[("data", "eu")]).try_into(), "ok"),
        (create(&[("data", "US")]).try_into(), "ok"),
        (create(&[("data", "us")]).try_into(), KEPT_OUT),
        (create(&[("Data", "us"), ("data", "eu")]).try_into(), KEPT_OUT),
        (tag(&free, "data", "eu").try_into(), "ok"),
        (tag(&free, "DATA", "us").try_into(), KEPT_OUT),
        (tag(&pinned, "team", "a").try_into(), "ok"),
        (tag(&pinned, "Data", "other").try_into(), "ok"),
        (tag(&pinned, "data", "other").try_into(), PINNED),
        (untag(&pinned, "data").try_into(), PINNED),
        (untag(&twice, "data").try_into(), "ok"),
        (untag(&by_id, "data").try_into(), "ok"),
        (untag(&exempt, "data").try_into(), "ok"),
        (tag(&violator, "team", "a").try_into(), "ok"),
        (untag(&violator, "data").try_into(), "residency rule us pins the key"),
        (v1::RotateKeyOnDemandRequest { key_id: violator.clone() }.try_into(), "ok"),
    ];
    for (request, expected) in cases {
        service.store = before.clone();
        let caller = service.caller("ada");
        let plan = service.decide(&caller, &request.unwrap());
        assert!(plan.reply.is_ok() || plan.body.writes.is_empty());
        assert_has(&plan.reply.map_or_else(|refusal| refusal.reason(), |_| "ok".into()), expected);
    }
    service.encrypt(&violator, b"keeps working");
    let pins = [&pinned, &by_id, &exempt, &free, &violator]
        .map(|key| service.metadata_of(key).residency_rules.concat());
    assert_eq!(pins, ["eu", "eu", "", "", "us"]);
}

/// Both requests are decided on the same state. Whichever commits second must see the first.
#[test]
fn tagging_that_races_with_a_new_rule_is_decided_again() {
    let mut service = Service::with_regions();
    let (free, tagged) = (service.key(""), service.tagged_key(&[("data", "eu")]));
    let put: Request = service.put_request(&[eu(), us()], Vec::new()).try_into().unwrap();
    let before = service.store.clone();
    // The last value is the number of violations if the tags win the race.
    let cases: [(Result<Request, Refusal>, &str, usize); 3] = [
        (tag(&free, "data", "us").try_into(), KEPT_OUT, 1),
        (create(&[("data", "us")]).try_into(), KEPT_OUT, 1),
        (untag(&tagged, "data").try_into(), PINNED, 0),
    ];
    for (request, refusal, violations) in cases {
        let (request, ada, olga) =
            (request.unwrap(), service.caller("ada"), service.caller("olga"));
        service.store = before.clone();
        let stale = service.decide(&ada, &request);
        assert!(stale.reply.is_ok());
        service.call_as(&olga, &put).reply.unwrap();
        let outcome = service.store.commit(stale.body, service.now_ms);
        assert!(matches!(outcome, Outcome::Conflict { .. }), "{outcome:?}");
        assert_has(&service.call_as(&ada, &request).reply.unwrap_err().reason(), refusal);
        assert_eq!(service.violations(), []);

        service.store = before.clone();
        let rules = service.decide(&olga, &put);
        service.call_as(&ada, &request).reply.unwrap();
        service.commit(&olga, &put, rules).reply.unwrap();
        assert_eq!(service.violations().len(), violations);
    }
}

#[test]
fn a_new_rule_and_a_new_region_cannot_both_win_a_race() {
    let mut service = Service::with_regions();
    let (record, guard) =
        check_new_regions(&service.store, &service.keyring, &strings("fra,iad,par")).unwrap();
    let put: Request = service.put_request(&[eu()], Vec::new()).try_into().unwrap();
    let (olga, before) = (service.caller("olga"), service.store.clone());
    let stale = service.decide(&olga, &put);
    service.call_as(&olga, &put).reply.unwrap();
    assert_ne!(service.store.guard(&record), guard);

    service.store = before;
    service.place("fra,iad,par");
    let outcome = service.store.commit(stale.body, service.now_ms);
    assert!(matches!(outcome, Outcome::Conflict { .. }), "{outcome:?}");
    assert_has(&service.call_as(&olga, &put).reply.unwrap_err().reason(), "also allows iad");
}

#[test]
fn a_domain_grows_only_within_the_rules_that_can_pin_its_keys() {
    let mut service = Service::with_regions();
    assert!(service.may_allow("fra,par,syd"));
    assert_eq!(service.put_rules(&[eu(), us()], Vec::new()), "ok");
    let allowed =
        ["fra", "dub,fra,par", "dub", "fra,iad,par", "syd"].map(|it| service.may_allow(it));
    assert_eq!(allowed, [true, true, true, false, false]);

    // A single operator narrows the rule until it no longer covers the domain. Its key stays inside.
    let key = service.tagged_key(&[("data", "eu")]);
    let narrow = RuleRecord { regions: strings("fra"), keep_out: true, ..eu() };
    assert_eq!(service.put_rules(&[narrow, us()], Vec::new()), "ok");
    assert!(!service.may_allow("fra,iad,par") && service.may_allow("fra,par"));
    service.destroy_key(&key);
    assert!(service.may_allow("fra,iad,par"));
}

#[test]
fn scans_find_the_keys_of_every_page() {
    let mut service = Service::with_regions();
    let mut keys: Vec<_> = (0..1001).map(|_| service.key("")).collect();
    keys.sort();
    service.call("ada", tag(&keys[1000], "data", "us")).reply.unwrap();
    assert_eq!(service.put_rules(&[us()], Vec::new()), "ok");
    let violation = v1::ResidencyViolation {
        key_id: keys[1000].clone(),
        rules: strings("us"),
        copies: Vec::new(),
    };
    assert_eq!(service.violations(), [violation]);
    assert!(!service.may_allow("dub,fra,par"));
}

/// A node of the previous release cannot decode a guard on a new kind of record.
#[test]
fn before_the_feature_level_no_txn_names_the_new_records() {
    let mut service = Service::before(Feature::Regions);
    let key = service.tagged_key(&[("a", "b")]);
    let new = [Kind::Residency, Kind::Placement].map(RecordId::singleton);
    for request in crate::every_request::every_request(&key, &key, b"x") {
        for principal in ["olga", "ada"] {
            let caller = service.caller(principal);
            let guards = service.decide(&caller, &request).body.guards;
            assert!(new.iter().all(|record| !guards.contains_key(record)), "{request:?}");
        }
    }
    assert_has(&service.put_rules(&[eu()], Vec::new()), "conclave upgrade finalize");
    service.raise_to(Feature::Regions.level());
    assert_has(&service.put_rules(&[eu()], Vec::new()), "conclave domain set");
}
