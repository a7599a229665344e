//! Random histories of tags, rules and regions, by people who have no approvals.

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::RngSeed;

use super::*;

const REGIONS: [&str; 4] = ["dub", "fra", "iad", "par"];
const KEYS: usize = 3;

#[derive(Debug, Clone)]
enum Event {
    Tag(usize, &'static str, &'static str),
    Untag(usize, &'static str),
    /// Adds or replaces a rule. Each key is absent (0 and 1), listed (2) or an exception (3).
    PutRule(RuleRecord, Vec<u8>),
    DeleteRule(&'static str),
    Allow(String),
}

fn event() -> impl Strategy<Value = Event> {
    let (name, tag_key) = (|| select(vec!["a", "b"]), || select(vec!["data", "Data"]));
    let regions = || subsequence(REGIONS.to_vec(), 1..=4).prop_map(|regions| regions.join(","));
    let tag = select(vec!["", "data=x", "DATA=x", "data=y"]);
    let put = (name(), regions(), tag, vec(0..4_u8, KEYS));
    prop_oneof![
        3 => (0..KEYS, tag_key(), select(vec!["x", "y"])).prop_map(|(k, n, v)| Event::Tag(k, n, v)),
        2 => (0..KEYS, tag_key()).prop_map(|(key, name)| Event::Untag(key, name)),
        4 => put.prop_map(|(name, regions, tag, keys)| Event::PutRule(rule(name, &regions, tag), keys)),
        1 => name().prop_map(Event::DeleteRule),
        2 => regions().prop_map(Event::Allow),
    ]
}

/// The regions of each pin, by key and rule. Computed without the code under test.
fn pins(service: &mut Service, keys: &[String]) -> BTreeMap<(String, String), BTreeSet<String>> {
    let mut pins = BTreeMap::new();
    for rule in service.stored_rules().rules {
        for key in keys {
            let names = |list: &[record::ListedKey]| list.iter().any(|it| it.key_id == *key);
            let has_tag = service.metadata_of(key).tags.iter().any(|tag| {
                tag.tag_key.eq_ignore_ascii_case(&rule.tag_key) && tag.tag_value == rule.tag_value
            });
            if names(&rule.keys) || has_tag && !names(&rule.except) {
                pins.insert(
                    (key.clone(), rule.name.clone()),
                    rule.regions.iter().cloned().collect(),
                );
            }
        }
    }
    pins
}

fn attempt(service: &mut Service, keys: &[String], event: Event) {
    let stored = service.get_rules(&[]);
    let mut rules = stored.residency.unwrap().rules;
    match event {
        Event::Tag(key, name, value) => drop(service.call("ada", tag(&keys[key], name, value))),
        Event::Untag(key, name) => drop(service.call("ada", untag(&keys[key], name))),
        Event::PutRule(mut new, roles) => {
            for (key, role) in keys.iter().zip(roles) {
                match role {
                    2 => new.keys.extend(listed(&[key])),
                    3 if !new.tag_key.is_empty() => new.except.extend(listed(&[key])),
                    _ => {}
                }
            }
            new.keep_out = stored.allowed_regions.iter().any(|it| !new.regions.contains(it));
            rules.retain(|rule| rule.name != new.name);
            rules.push(new);
            service.put_rules(&rules, Vec::new());
        }
        Event::DeleteRule(name) => {
            rules.retain(|rule| rule.name != name);
            service.put_rules(&rules, Vec::new());
        }
        Event::Allow(regions) if service.may_allow(&regions) => service.place(&regions),
        Event::Allow(_) => {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 50,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_pin_ends_or_widens_and_no_pinned_key_reaches_a_new_region(events in vec(event(), 25)) {
        let mut service = Service::with_regions();
        let keys: Vec<_> = (0..KEYS).map(|_| service.key("")).collect();
        let allowed = |service: &mut Service| BTreeSet::from_iter(service.get_rules(&[]).allowed_regions);
        let (mut old_pins, mut old_regions) = (BTreeMap::new(), allowed(&mut service));
        for event in events {
            let is_tag = matches!(event, Event::Tag(..));
            attempt(&mut service, &keys, event);
            let (new_pins, new_regions) = (pins(&mut service, &keys), allowed(&mut service));
            for (pin, border) in &old_pins {
                prop_assert!(new_pins.get(pin).is_some_and(|new| new.is_subset(border)), "{:?}", pin);
                prop_assert!((&new_regions - &old_regions).is_subset(border), "{:?}", pin);
            }
            for (pin, border) in new_pins.iter().filter(|(pin, _)| is_tag && !old_pins.contains_key(*pin)) {
                prop_assert!(new_regions.is_subset(border), "{:?}", pin);
            }
            (old_pins, old_regions) = (new_pins, new_regions);
        }
    }
}
