//! Events for a SIEM, and the search for gaps.

use crate::common::{exported, head, origin};
use conclave_audit::event::EventSource;
use conclave_audit::event::gaps::{GapFinder, GapReport};
use conclave_audit::export::DecryptedEntry;

fn events(count: u64) -> Vec<String> {
    let source = EventSource { origin: origin().to_string(), account: "111122223333".into() };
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
