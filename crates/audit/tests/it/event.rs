//! Events for a SIEM, and the search for gaps.

use conclave_audit::entry::MAX_ITEMS;
use conclave_audit::event::gaps::{GapFinder, GapReport};
use conclave_audit::event::{EVENT_BYTES_LIMITS, EventSource, Shape};
use conclave_audit::export::DecryptedEntry;
use conclave_proto::audit::{Approval, ApprovalSignature, Entry, Outcome};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use crate::common::{entry, exported, head, origin, pair};

const LOWEST_LIMIT: usize = *EVENT_BYTES_LIMITS.start() as usize;

fn events(count: u64) -> Vec<String> {
    let (origin, shape) = (origin().to_string(), Shape::Conclave);
    let source = EventSource { origin, account: "111122223333".into(), shape };
    let encode = |entry: &DecryptedEntry| source.encode(entry, &head(entry.index).hash);
    exported(count).iter().map(|entry| encode(&entry.try_into().unwrap())).collect()
}

fn search(lines: &[&str], expected: std::ops::Range<u64>) -> GapReport {
    let mut finder = GapFinder::default();
    lines.iter().for_each(|line| finder.push_line(line));
    finder.finish(expected)
}

#[test]
fn golden_events() {
    assert_eq!(events(4).join("\n") + "\n", include_str!("../golden/events.jsonl"));
}

#[test]
fn order_copies_and_syslog_headers_are_harmless() {
    let events = events(3);
    let with_header = format!("<110>1 2026-01-01T00:00:00.000Z n1 conclave - - - {}", events[1]);
    let lines = [&events[2], &with_header, "other text", &events[0][..99], &events[0], &events[2]];
    let expected =
        GapReport { events: 3, duplicates: 1, unreadable: 1, end: 3, ..GapReport::default() };
    assert_eq!(search(&lines, 0..3), expected);
}

#[test]
fn gaps_are_found_at_the_start_in_the_middle_and_at_the_end() {
    let events = events(9);
    let lines = [1, 2, 5].map(|index| events[index].as_str());
    assert_eq!(search(&lines, 0..9).missing, [0..1, 3..5, 6..9]);
    assert!(search(&lines, 5..5).missing.is_empty());
}

#[test]
fn events_of_two_histories_conflict() {
    let events = events(3);
    let other = events[1].replace(&hex::encode(head(2).hash), &"0".repeat(64));
    assert_eq!(search(&[&events[0], &events[1], &other], 0..0).conflicts, [1]);
    assert_eq!(search(&[&events[0], &other, &events[2]], 0..0).conflicts, [2]);
}

/// The whole event of `entry`, and the event within `bytes_max`, in a log with the longest names.
fn whole_and_short(shape: Shape, entry: Entry, bytes_max: usize) -> (String, String) {
    let origin = format!("conclave/{0}/{0}", "x".repeat(63));
    let source = EventSource { origin, account: "111122223333".into(), shape };
    let decrypted = DecryptedEntry { entry, ..(&exported(1)[0]).try_into().unwrap() };
    let previous = head(0).hash;
    (source.encode(&decrypted, &previous), source.encode_within(&decrypted, &previous, bytes_max))
}

/// A denial in which every text comes from `text`, and every list has `items` items.
fn filled_entry(mut text: impl FnMut() -> String, items: usize) -> Entry {
    let mut texts = || (0..items).map(|item| format!("{item}{}", text())).collect::<Vec<_>>();
    let (resources, decided_by, roles, approvers) = (texts(), texts(), texts(), texts());
    let [parameters, encryption_context, temporary_roles] =
        [(); 3].map(|()| texts().iter().zip(texts()).map(|(name, it)| pair(name, &it)).collect());
    let signature = |approver| ApprovalSignature { approver, ..Default::default() };
    let signatures = approvers.into_iter().map(signature).collect();
    Entry {
        request_id: text(),
        principal: text(),
        certificate_serial: text(),
        access_key_id: text(),
        node: text(),
        region: text(),
        action: text(),
        reason: text(),
        outcome: Outcome::Denied.into(),
        approval: Some(Approval { statement: Vec::new(), signatures }),
        resources,
        decided_by,
        roles,
        parameters,
        encryption_context,
        temporary_roles,
        ..Entry::default()
    }
}

#[test]
fn a_padded_context_hides_neither_the_caller_nor_the_key_nor_short_pairs() {
    let padding = (0..16).map(|n| pair(&format!("k{n}"), &"\u{1}".repeat(1_000)));
    let mut padded = entry(1);
    padded.encryption_context.extend(padding);
    let (whole, short) = whole_and_short(Shape::Conclave, padded, 64_000);
    assert!(whole.len() > 96_000 && short.len() <= 64_000);

    let mut expected: Value = serde_json::from_str(&whole).unwrap();
    expected["additionalEventData"]["shortened"] =
        json!({ "originalBytes": whole.len(), "members": ["requestParameters"] });
    for n in 0..16 {
        expected["requestParameters"]["encryptionContext"][format!("k{n}")] =
            json!("\u{1}".repeat(330) + "… (1000 bytes)");
    }
    assert_eq!(serde_json::from_str::<Value>(&short).unwrap(), expected);
}

#[test]
fn an_entry_with_every_field_full_fits_the_lowest_limit() {
    let mut full = filled_entry(|| "x".repeat(300), MAX_ITEMS);
    full.outcome = Outcome::Refused.into();
    full.reason = format!("{}Exception: {}", "x".repeat(225), "x".repeat(300));
    for shape in [Shape::Conclave, Shape::CloudTrail] {
        let (_, short) = whole_and_short(shape, full.clone(), LOWEST_LIMIT);
        assert!(short.len() <= LOWEST_LIMIT, "{shape:?}: {} bytes", short.len());
    }
}

/// A character of each size in JSON, repeated.
fn any_text() -> impl Strategy<Value = String> {
    let characters = vec!['a', '"', '\n', '\u{1}', '\u{85}', '\u{2028}', 'é', '\u{1f511}'];
    let count = prop_oneof![6 => 0..20usize, 2 => 0..300usize, 1 => 0..2_000usize];
    (prop::sample::select(characters), count).prop_map(|(it, count)| it.to_string().repeat(count))
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 100,
        rng_seed: RngSeed::Fixed(5425),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// An event that fits stays unchanged. Any other event names exactly its changed members, and
    /// keeps its place in the chain.
    #[test]
    fn every_event_fits_its_limit_and_names_what_it_has_lost(
        texts in prop::collection::vec(any_text(), 1..12),
        shape in prop_oneof![Just(Shape::Conclave), Just(Shape::CloudTrail)],
        items in prop_oneof![0..4usize, 0..40usize],
        bytes_max in prop_oneof![Just(LOWEST_LIMIT), LOWEST_LIMIT..100_000],
    ) {
        let mut texts = texts.into_iter().cycle();
        let (whole, short) = whole_and_short(shape, filled_entry(|| texts.next().unwrap(), items), bytes_max);
        prop_assert!(short.len() <= bytes_max);
        prop_assert_eq!(whole.len() <= bytes_max, whole == short);
        let report = search(&[&whole, &short], 0..1);
        prop_assert_eq!(report, GapReport { events: 1, duplicates: 1, end: 1, shape, ..GapReport::default() });

        let original_bytes = whole.len();
        let [whole, mut short] = [whole, short].map(|it| serde_json::from_str::<Value>(&it).unwrap());
        let mark = short["additionalEventData"].as_object_mut().unwrap().remove("shortened");
        // `sourceIPAddress` repeats the node of an entry without an address.
        let is_named = |name: &str| shape == Shape::CloudTrail || name != "sourceIPAddress";
        let is_changed = |name: &&String| whole[name] != short[name] && is_named(name);
        let mut changed: Vec<_> = whole.as_object().unwrap().keys().filter(is_changed).collect();
        changed.sort();
        let expected = json!({ "originalBytes": original_bytes, "members": changed });
        prop_assert_eq!(mark, (original_bytes > bytes_max).then_some(expected));
    }
}
