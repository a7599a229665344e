//! Changes of the rules: bad input, approvals, destroyed keys, and the audit entry.

use conclave_kms::residency::{LISTED_KEYS_MAX, RULES_MAX};
use conclave_store::{Kind, RecordId, View, Write};
use prost::Message;

use super::*;

const NO_KEY: &str = "01234567-89ab-4def-8123-456789abcdef";

#[test]
fn a_bad_rule_names_its_cause_and_changes_nothing() {
    let mut service = Service::with_regions();
    let (key, _) = (service.key(""), service.key("alias/other"));
    let mislabelled = record::ListedKey { key_id: key.clone(), alias: "alias/other".to_owned() };
    let many = (0..=RULES_MAX).map(|n| rule(&format!("r{n}"), "fra,par", "")).collect();
    let cases: [(Vec<RuleRecord>, &str); 16] = [
        (vec![rule("a.b", "fra,par", "")], "\"a.b\" is not a valid name"),
        (vec![eu(), eu()], "eu: the rule is defined twice"),
        (vec![rule("a", "", "")], "give 1 to 32 regions"),
        (vec![rule("a", "fra,Par", "")], "\"Par\" is not a valid region name"),
        (vec![rule("a", "fra,par,fra", "")], "fra is named twice"),
        (
            vec![rule("a", "fra,pra", "")],
            "the rule allows fra, pra, but the domain also allows par",
        ),
        (vec![RuleRecord { keep_out: true, ..eu() }], "keeps no key out"),
        (vec![rule("a", "fra,par", "=eu")], "no key can have this tag"),
        (vec![rule("a", "fra,par", "AWS:x=eu")], "no key can have this tag"),
        (vec![RuleRecord { keys: listed(&["alias/other"]), ..eu() }], "is not a valid key id"),
        (vec![RuleRecord { keys: listed(&[NO_KEY]), ..eu() }], "no key of this domain is named"),
        (vec![RuleRecord { keys: vec![mislabelled], ..eu() }], "alias/other is not an alias of"),
        (vec![RuleRecord { keys: listed(&[&key]), except: listed(&[&key]), ..eu() }], "twice"),
        (vec![RuleRecord { except: listed(&[&key]), ..rule("a", "fra,par", "") }], "has no tag"),
        (vec![RuleRecord { keys: listed(&[NO_KEY; 257]), ..eu() }], "pin many keys by a tag"),
        (many, "33 rules, but at most 32"),
    ];
    for (rules, cause) in cases {
        assert_has(&service.put_rules(&rules, Vec::new()), cause);
        assert_eq!(service.stored_rules(), record::Residency::default());
    }
}

#[test]
fn only_a_change_that_loosens_a_rule_needs_approvals() {
    let mut service = Service::with_regions();
    let [a, b, c] = [(); 3].map(|()| service.key(""));
    let old = || RuleRecord { keys: listed(&[&a]), except: listed(&[&b]), ..eu() };
    assert_eq!(service.put_rules(&[old()], Vec::new()), "ok");
    let before = service.store.clone();
    let cases = [
        (vec![old(), us()], ""),
        (vec![RuleRecord { regions: strings("fra,par"), ..old() }], ""),
        (vec![RuleRecord { regions: strings("fra"), keep_out: true, ..old() }], ""),
        (vec![RuleRecord { keys: listed(&[&a, &c]), ..old() }], ""),
        (vec![RuleRecord { except: Vec::new(), ..old() }], ""),
        (vec![RuleRecord { tag_key: "Data".to_owned(), ..old() }], ""),
        (vec![], "deletes the rule"),
        (vec![RuleRecord { name: "renamed".to_owned(), ..old() }], "deletes the rule"),
        (vec![RuleRecord { regions: strings("ams,fra,par"), ..old() }], "adds the region ams"),
        (vec![RuleRecord { tag_value: "EU".to_owned(), ..old() }], "drops the tag data=eu"),
        (vec![RuleRecord { keys: listed(&[&a]), ..rule("eu", "fra,par", "") }], "drops the tag"),
        (vec![RuleRecord { keys: listed(&[&c]), ..old() }], "drops the key"),
        (vec![RuleRecord { except: listed(&[&b, &c]), ..old() }], "exempts the key"),
    ];
    for (rules, loosening) in cases {
        service.store = before.clone();
        let alone = service.put_rules(&rules, Vec::new());
        if loosening.is_empty() {
            assert_eq!(alone, "ok");
            continue;
        }
        assert_has(
            &alone,
            &format!("AccessDeniedException: residency rule eu: the change {loosening}"),
        );
        let approvals = service.approve_rules(&rules, &[1, 3]);
        assert_eq!(service.put_rules(&rules, approvals), "ok");
    }
}

#[test]
fn approvals_count_once_and_for_one_change() {
    let mut service = Service::with_regions();
    assert_eq!(service.put_rules(&[eu()], Vec::new()), "ok");
    let wider = [RuleRecord { regions: strings("ams,dub,fra,par"), ..eu() }];
    let same_operator = service.approve_rules(&wider, &[2, 2]);
    assert_has(&service.put_rules(&wider, same_operator), "1 operators approved this, and 2 must");
    let approvals = service.approve_rules(&wider, &[1, 2]);
    assert_has(&service.put_rules(&[], approvals.clone()), "0 operators approved");
    let request = service.put_request(&wider, approvals.clone());
    assert_has(&service.reason("ada", request.clone()), "conclave:PutResidencyRules");

    let before = service.store.clone();
    let id = RecordId::singleton(Kind::Members);
    let members = record::Members::decode(&before.blob(&id).unwrap().unwrap()[..]).unwrap();
    let after_theft = record::Members { theft_ms: service.now_ms + 1, ..members };
    service.store.write(vec![Write::put(id, after_theft.encode_to_vec())]);
    assert_has(&service.put_rules(&wider, approvals.clone()), "is older than");
    service.store = before;

    // After the way there and back, the rules are as before, but the approvals are spent.
    assert_eq!(service.reason("olga", request.clone()), "ok");
    assert_eq!(service.put_rules(&[eu()], Vec::new()), "ok");
    assert_has(&service.reason("olga", request), "ConflictException");
    assert_has(&service.put_rules(&wider, approvals), "0 operators approved");

    let approvals = service.approve_rules(&wider, &[1, 2]);
    service.now_ms += approval::VALID_MS_DEFAULT + 1;
    assert_has(&service.put_rules(&wider, approvals), "has expired");
}

#[test]
fn a_destroyed_key_may_stay_in_a_rule_or_leave_without_approvals() {
    let mut service = Service::with_regions();
    let key = service.key("alias/a");
    let keys = vec![record::ListedKey { key_id: key.clone(), alias: "alias/a".to_owned() }];
    let with_key = RuleRecord { keys, ..eu() };
    assert_eq!(service.put_rules(std::slice::from_ref(&with_key), Vec::new()), "ok");
    service.destroy_key(&key);
    let stored = service.get_rules(&["alias/a", &key, NO_KEY]);
    assert_eq!(Vec::from_iter(stored.key_ids), [(key.clone(), key.clone())]);
    assert_eq!(stored.destroyed_key_ids, [key]);
    assert_eq!(service.put_rules(&[with_key, us()], Vec::new()), "ok");
    assert_eq!(service.put_rules(&[eu(), us()], Vec::new()), "ok");
}

#[test]
fn a_stored_keep_out_survives_the_loss_of_a_region() {
    let mut service = Service::with_regions();
    let only_fra = RuleRecord { keep_out: true, ..rule("de", "fra", "data=de") };
    assert_eq!(service.put_rules(std::slice::from_ref(&only_fra), Vec::new()), "ok");
    service.place("fra");
    assert_eq!(service.put_rules(&[only_fra, eu()], Vec::new()), "ok");
    service.tagged_key(&[("data", "de")]);
    assert!(!service.may_allow("fra,par"));
}

#[test]
fn the_audit_entry_has_all_resulting_rules() {
    let mut service = Service::with_regions();
    let (a, b) = (service.key(""), service.key(""));
    assert_eq!(service.put_rules(&[eu(), us(), rule("old", "fra,par", "")], Vec::new()), "ok");
    let rules = [us(), RuleRecord { keys: listed(&[&a]), except: listed(&[&b]), ..eu() }];
    let approvals = service.approve_rules(&rules, &[3, 1]);
    let request = service.put_request(&rules, approvals);
    let entry = service.call("olga", request).entry;
    let pairs: Vec<_> =
        entry.parameters.iter().map(|it| format!("{}={}", it.name, it.value)).collect();
    let expected = format!(
        "Operators=1,3 Rule.eu.Except={b} Rule.eu.Keys={a} Rule.eu.Regions=dub,fra,par \
         Rule.eu.TagKey=data Rule.eu.TagValue=eu Rule.us.KeepOut=true Rule.us.Regions=iad \
         Rule.us.TagKey=data Rule.us.TagValue=us Rules=eu,us Version=2"
    );
    assert_eq!((entry.action.as_str(), pairs.join(" ")), ("PutResidencyRules", expected));
}

#[test]
fn the_largest_rules_fit_into_a_record_an_audit_entry_and_a_change_file() {
    let mut service = Service::with_regions();
    let keys: Vec<_> = (0..LISTED_KEYS_MAX / RULES_MAX).map(|_| service.key("")).collect();
    let keys = listed(&keys.iter().map(String::as_str).collect::<Vec<_>>());
    let rules = |value_bytes: usize| -> Vec<_> {
        let tag = format!("{}={}", "é".repeat(128), "é".repeat(value_bytes / 2));
        let (keys, except) = (&keys[1..], &keys[..1]);
        let named = |n| RuleRecord {
            keys: keys.to_vec(),
            except: except.to_vec(),
            keep_out: true,
            ..rule(&format!("{n:063}"), "iad", &tag)
        };
        (0..RULES_MAX).map(named).collect()
    };
    assert_has(&service.put_rules(&rules(372), Vec::new()), "bytes, but at most 32768");
    assert_eq!(service.put_rules(&rules(370), Vec::new()), "ok");
    let change = service.change_to(&rules(368));
    assert_eq!(RuleChange::from_text(&change.to_text()).unwrap().to_action(), change.to_action());
}

/// The record is permanent, and operators of different releases must sign the same digest.
#[test]
fn golden_record_and_change() {
    let keys = vec![record::ListedKey { key_id: NO_KEY.to_owned(), alias: "alias/a".to_owned() }];
    let current = Rules::parse(7, &[RuleRecord { keys, ..us() }]).unwrap();
    let golden = [
        b"\x08\x07\x12\x46\x0a\x02us\x12\x03iad\x1a\x04data\x22\x02us\x2a\x2f\x0a\x24",
        NO_KEY.as_bytes(),
        b"\x12\x07alias/a\x38\x01",
    ];
    assert_eq!(current.to_record().encode_to_vec(), golden.concat());
    let change = RuleChange { current, next: Rules::default() };
    let digest =
        conclave_crypto::sha256(&[b"conclave/residency-change/v1\0\x0a\x4a", &golden.concat()]);
    let signed = conclave_proto::seal::ChangeResidency { digest: digest.to_vec() };
    assert_eq!(change.to_action(), approval::Action::ChangeResidency(signed));

    let text = change.to_text();
    let saved = format!("{}\r\n{}\r\n", &text[..40], &text[40..]);
    assert_eq!(RuleChange::from_text(&saved).unwrap().to_action(), change.to_action());
    assert_eq!(RuleChange::from_text(&text[..text.len() - 8]), None);
}
