//! The summary of use, the limits of the rules for unusual use, and unused rights.

use conclave_analysis::inventory::{Inventory, InventoryKey};
use conclave_analysis::unused::find_unused;
use conclave_analysis::usage::{Coverage, UsageFilter, unusual_use, unusual_use_metrics};
use conclave_input::time::DAY_MS;
use conclave_proto::{
    audit::{Entry, Pair},
    v1,
};
use conclave_test_domain::TestDomain;
use serde_json::json;

use crate::common::*;

#[test]
fn the_order_of_requests_changes_no_summary() {
    let dice = &mut Dice::new(1);
    let entries = [(); 300].map(|()| {
        let mut entry = decryption(
            dice.below(4),
            dice.pick(&["ann", "bob"]),
            dice.pick(&["k", "k1"]),
            dice.pick(&["10.0.0.1", "[::1]"]),
        );
        entry.time_ms += dice.below(DAY_MS);
        entry.decided_by = vec![dice.pick(&["grant:1", "role:r/p#1"]).into()];
        if dice.chance(20) { denied(entry) } else { entry }
    });
    let whole = fold(&entries);
    let all = UsageFilter::default();
    assert_eq!(fold(entries.iter().rev()).rows(&all), whole.rows(&all));
    let noon_ms = START_MS + DAY_MS * 3 / 2;
    let rows = whole.rows(&UsageFilter {
        key: Some(key_arn("k")),
        principal: Some("ann".into()),
        since_ms: noon_ms,
        until_ms: Some(noon_ms),
    });
    let expected = entries.iter().filter(|it| {
        it.principal == "ann"
            && it.resources == [key_arn("k")]
            && it.time_ms / DAY_MS == noon_ms / DAY_MS
    });
    assert_eq!(rows.iter().map(|row| row.count).sum::<u64>(), expected.count() as u64);
    assert_eq!(
        rows.iter().map(|row| (&*row.day, row.outcome)).collect::<Vec<_>>(),
        [("2026-03-03", "denied"), ("2026-03-03", "success")]
    );
}

#[test]
fn each_rule_begins_at_its_limit_and_says_what_it_compared() {
    let usual = |day| decryption(day, "app", "k", "10.0.0.1");
    let judge = |entry: Entry, count| {
        let week = (0..7).flat_map(|day| vec![usual(day); 60]);
        unusual_use(
            &fold(&week.chain(vec![entry; count]).collect::<Vec<_>>()),
            START_MS,
            START_MS + 7 * DAY_MS,
        )
    };
    for (entry, count, expected) in [
        (usual(7), 180, ""),
        (usual(6), 999, ""),
        (usual(7), 181, "181 decryptions, above the limit of 180; at most 60 a day"),
        (denied(usual(7)), 20, ""),
        (denied(usual(7)), 21, "21 denials, above the limit of 20; at most 0 a day"),
        (decryption(7, "app", "k", "[::ffff:10.0.0.200]"), 1, ""),
        (
            decryption(7, "app", "k", "[2001:db8:1:2::3]"),
            1,
            "called from 2001:db8:1::/48; only 10.0.0.0/24",
        ),
        (decryption(7, "app", "other", "10.0.0.1"), 1, "used other; no such use on 7 active days"),
        (decryption(7, "new", "k", "10.9.9.9"), 500, "used k; no request"),
    ] {
        let unusual = judge(entry, count);
        let found: String = unusual
            .findings
            .iter()
            .map(|it| format!("{}; {}", it.observed, it.compared_with))
            .collect();
        assert_eq!(
            found.strip_suffix(" from 2026-03-02 to 2026-03-08").unwrap_or(&found),
            expected
        );
        assert_eq!(unusual.days_not_judged, 7);
    }
    let metrics = unusual_use_metrics(&judge(usual(7), 181), "eu", 5_000);
    for sample in
        ["kind=\"decryption-jump\"} 1\n", "kind=\"first-use\"} 0\n", "seconds{domain=\"eu\"} 5\n"]
    {
        assert!(metrics.contains(sample), "{metrics}");
    }
}

/// The first attempt of a decryption, and its retry at another node through another balancer.
fn attempts(day: u64, id: &str) -> [Entry; 2] {
    let first = Entry { request_id: id.into(), ..decryption(day, "app", "k", "10.0.0.1") };
    let retry = Entry {
        time_ms: first.time_ms + 650,
        retry_of: id.into(),
        node: "n2".into(),
        source_address: "10.0.0.1:4712".into(),
        parameters: vec![Pair { name: "ProxyAddress".into(), value: "10.1.0.2:80".into() }],
        ..first.clone()
    };
    [first, retry]
}

/// The numbers of requests and of repeats.
fn count<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> [u64; 2] {
    let rows = fold(entries).rows(&UsageFilter::default());
    [rows.iter().map(|row| row.count).sum(), rows.iter().map(|row| row.repeats).sum()]
}

#[test]
fn a_request_counts_once_whichever_attempt_arrives() {
    let [first, retry] = &attempts(0, "a");
    assert_eq!(count([first, retry]), [1, 1]);
    assert_eq!(count([retry, first]), [1, 1]);
    assert_eq!(count([retry, retry, first]), [1, 2]);
    assert_eq!(count([retry]), [1, 0]);
    let usage = fold([first, retry]);
    assert!(usage.notes(&usage.rows(&UsageFilter::default()))[0].contains("another use"));
    assert_eq!(usage.last_use(&key_arn("k")), Some(retry.time_ms));
}

#[test]
fn a_reused_request_id_hides_no_other_request() {
    let [first, retry] = &attempts(0, "a");
    let pair = || vec![Pair { name: "tenant".into(), value: "other".into() }];
    for other in [
        first.clone(),
        Entry { principal: "bob".into(), ..retry.clone() },
        Entry { certificate_serial: "0b".into(), ..retry.clone() },
        Entry { access_key_id: "AKIA".into(), ..retry.clone() },
        Entry { action: "Encrypt".into(), ..retry.clone() },
        Entry { resources: vec![key_arn("other")], ..retry.clone() },
        Entry { parameters: pair(), ..retry.clone() },
        Entry { encryption_context: pair(), ..retry.clone() },
        Entry { time_ms: first.time_ms + 120_001, ..retry.clone() },
        denied(retry.clone()),
    ] {
        assert_eq!(count([first, &other]), [2, 0], "{other:?}");
    }
    assert_eq!(count(vec![retry; 1_000]), [200, 800]);
}

#[test]
fn repeats_are_no_jump_of_decryptions_but_many_are_a_finding_of_their_own() {
    let judge = |requests: usize, repeated: usize| {
        let week = (0..7).flat_map(|day| vec![decryption(day, "app", "k", "10.0.0.1"); 100]);
        let today = (0..requests).flat_map(|id| {
            attempts(7, &id.to_string()).into_iter().take(if id < repeated { 2 } else { 1 })
        });
        let usage = fold(&week.chain(today).collect::<Vec<_>>());
        let findings = unusual_use(&usage, START_MS, START_MS + 7 * DAY_MS).findings;
        findings.iter().map(|it| it.kind.name()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!([judge(300, 30), judge(20, 20)], ["", ""]);
    assert_eq!([judge(300, 31), judge(21, 21)], ["repeat-jump", "repeat-jump"]);
    assert_eq!(judge(301, 0), "decryption-jump");
}

#[test]
fn only_the_gaps_within_a_period_are_reported() {
    let entry = |day| decryption(day, "app", "k", "");
    let parameters = vec![Pair { name: "step".into(), value: "commit".into() }];
    let recovery = Entry { action: "RecoverDomain".into(), parameters, ..entry(5) };
    let mut coverage = Coverage::default();
    let taken = [(10, entry(1)), (10, entry(1)), (20, entry(3)), (21, recovery)]
        .map(|(index, entry)| coverage.add(index, &entry));
    assert_eq!(taken, [true, false, true, true]);
    assert_eq!([0, 2, 4, 6].map(|day| coverage.notes(START_MS + day * DAY_MS).len()), [3, 2, 1, 0]);
    assert!(coverage.notes(0)[1].contains("11 to 19"));
}

#[test]
fn a_role_that_only_a_grant_or_a_key_policy_names_is_in_use() {
    let domain = TestDomain::default();
    for name in ["granted", "named", "idle"] {
        create_role(
            &domain,
            name,
            policy(json!({ "Effect": "Allow", "Action": "kms:Sign", "Resource": "*" })),
        );
    }
    domain.create_principal("ann", &["granted", "idle"]);
    domain.create_principal("bob", &["named", "key-user"]);
    let busy = log_in(&domain, "granted", "job:*");
    log_in(&domain, "idle", "job:1");
    let metadata = create_key(&domain, Default::default());
    let arn = metadata.arn.clone();
    must(&domain, "admin", grant(&arn, "role/granted", &["Encrypt"]));
    must(&domain, "admin", grant(&arn, "user/bob", &["Decrypt"]));
    let statement = json!({ "Effect": "Allow", "Principal": { "AWS": iam("role/named") }, "Action": "kms:*", "Resource": "*" });
    let mut model = read_model(&domain);
    model.principals.retain(|name, _| name == "ann" || name == "bob");
    model.keys.insert(arn.clone(), finish_key(&domain, metadata, policy(statement)));
    let (before, since_ms) = (domain.entries().len(), model.now_ms + DAY_MS);
    for from in [caller("ann"), caller("bob"), busy] {
        let request =
            v1::EncryptRequest { key_id: arn.clone(), plaintext: vec![1], ..Default::default() };
        execute(&domain, &from, request.try_into().unwrap()).unwrap();
    }
    let mut entries = domain.entries();
    entries[before..].iter_mut().for_each(|entry| entry.time_ms = since_ms);
    let keys = [("old", 1, Some(2)), ("busy", 1, Some(since_ms)), ("young", since_ms, None)];
    let keys = keys.map(|(id, created_ms, last_use_ms)| InventoryKey {
        arn: key_arn(id),
        created_ms,
        last_use_ms,
        ..Default::default()
    });
    let items = find_unused(
        &model,
        &Inventory { keys: keys.into(), ..Default::default() },
        &fold(&entries),
        since_ms,
    );
    let found: Vec<_> = items.iter().map(|it| (it.kind, &*it.holder)).collect();
    assert_eq!(
        found,
        [("key", ""), ("grant", "user/bob"), ("role", "ann"), ("trust", "oidc/ci/job:1")]
    );
    assert_eq!([&items[0].name, &items[2].name], ["old", "idle"]);
}
