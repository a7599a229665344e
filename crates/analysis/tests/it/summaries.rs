//! Sums from the archive's summaries equal the sums of the entries.

use conclave_analysis::usage::{Usage, UsageFilter, unusual_use};
use conclave_audit::archive::MemoryArchive;
use conclave_audit::index::{Query, ResourceName};
use conclave_input::time::DAY_MS;
use conclave_proto::audit::{AccessCheck, Entry};

const KEY: &str = "arn:aws:kms:eu:000000000000:key/";

/// Bursts of requests over some weeks, with retries that follow or overtake their first attempt.
fn seeded_history(mut state: u64) -> Vec<Entry> {
    let mut below = |end: u64| {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % end
    };
    let mut entries = Vec::<Entry>::new();
    let mut time_ms = 20_000 * DAY_MS;
    for number in 0..300 {
        time_ms += if below(15) == 0 { DAY_MS } else { below(2_000) };
        let key = format!("{KEY}{}", below(2 + number / 80));
        let mut entry = Entry {
            request_id: number.to_string(),
            principal: ["ada", "oidc/ci/job"][below(2) as usize].into(),
            action: ["Encrypt", "Decrypt", "DisableKey"][below(3) as usize].into(),
            source_address: format!("10.0.{}.{}:{}", below(1 + number / 100), below(9), below(999)),
            outcome: 1 + (below(5) / 4) as i32,
            resources: Vec::from_iter((below(4) > 0).then(|| key.clone())),
            checks: vec![AccessCheck { resource: key, ..AccessCheck::default() }],
            ..Entry::default()
        };
        let is_again = number > 5 && below(4) == 0;
        if is_again {
            entry = entries[entries.len() - 1 - below(5) as usize].clone();
        }
        let is_retry = is_again == (below(8) > 0);
        let retry_of = if is_retry { entry.request_id.clone() } else { String::new() };
        entries.push(Entry { time_ms, retry_of, ..entry });
    }
    entries
}

#[test]
fn rows_repeats_and_findings_do_not_depend_on_the_ends_of_files() {
    let of_key =
        Query { resources: vec![ResourceName::ArnEnd("key/1".into())], ..Query::default() };
    let of_caller = Query { caller: Some("ADA".into()), ..Query::default() };
    let mut findings = 0;
    for seed in 0..12 {
        let entries = seeded_history(seed);
        let mut archive = MemoryArchive::default();
        let summaries = Vec::from_iter(
            entries.chunks(7 + 9 * seed as usize).map(|file| archive.append(file, |_| {})),
        );
        for query in [&Query::default(), &of_key, &of_caller] {
            let [mut whole, mut summed] = [(); 2].map(|()| Usage::default());
            entries.iter().filter(|it| query.matches(0, it)).for_each(|entry| whole.add(entry));
            for (tally, pattern) in
                summaries.iter().flat_map(|it| it.tallies()).filter(|it| query.matches(0, it.1))
            {
                summed.add_many(pattern, tally.entries, tally.repeats);
            }
            let [whole, summed] = [whole, summed].map(|mut usage| {
                usage.cover_from(entries[0].time_ms);
                let unusual = unusual_use(&usage, 0, entries[299].time_ms).findings;
                (usage.rows(&UsageFilter::default()), usage.last_use(&format!("{KEY}1")), unusual)
            });
            assert!(whole.0.iter().any(|row| row.repeats > 0));
            findings += whole.2.len();
            assert_eq!(summed, whole, "seed {seed}");
        }
    }
    assert!(findings > 0);
}
