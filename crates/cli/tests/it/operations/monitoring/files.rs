//! The alert rules, the dashboard and the documents agree with the metrics of real nodes.

use std::collections::BTreeSet;

use conclave_prerequisites::has_programs;
use serde_json::{Value, json};

use crate::harness::observer::{document, promtool, scrape};
use crate::harness::{Cluster, run};

fn read(name: &str) -> String {
    std::fs::read_to_string(document(name)).unwrap()
}

/// The metric names in a text. `conclave_{a,b}_c` stands for two names.
fn names_in(text: &str) -> BTreeSet<String> {
    let word = |text: &str| -> String {
        text.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect()
    };
    let mut names = BTreeSet::new();
    for (at, _) in text.match_indices("conclave_") {
        let head = word(&text[at..]);
        match text[at + head.len()..].strip_prefix('{').filter(|_| head.ends_with('_')) {
            Some(rest) => {
                let (choices, rest) = rest.split_once('}').unwrap();
                names.extend(choices.split(',').map(|it| format!("{head}{it}{}", word(rest))));
            }
            None => drop(names.insert(head)),
        }
    }
    names
}

fn value(scrape: &str, series: &str) -> f64 {
    let line = scrape.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no {series} in {scrape}")).parse().unwrap()
}

#[test]
fn the_rules_the_dashboard_and_the_documents_use_the_real_metric_names() {
    let cluster = Cluster::start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    run(cluster.cli_at(&leader).args(["key", "create"]));
    let mut denied = cluster.cli_as("auditor");
    denied.env("CONCLAVE_ENDPOINTS", format!("https://{}", cluster.node(&leader).api));
    assert!(!denied.args(["key", "create"]).output().unwrap().status.success());
    let scrape = scrape(&cluster, &leader).unwrap();

    for outcome in ["success", "denied"] {
        let labels = format!("operation=\"CreateKey\",outcome=\"{outcome}\"");
        assert_eq!(
            value(&scrape, &format!("conclave_request_duration_seconds_count{{{labels}}}")),
            1.0
        );
    }
    for series in [
        "conclave_commit_duration_seconds_sum",
        "conclave_fsync_duration_seconds_sum",
        "conclave_fsync_duration_seconds_bucket{le=\"10.0\"}",
        &format!("conclave_peer_round_trip_seconds_sum{{peer=\"{follower}\"}}"),
    ] {
        assert!(value(&scrape, series) > 0.0, "{series}");
    }

    let (mut families, mut series) = (BTreeSet::new(), BTreeSet::new());
    for line in scrape.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
        let (name, kind) = line.split_once(' ').unwrap();
        let name = if kind == "counter" { format!("{name}_total") } else { name.to_owned() };
        let suffixes: &[&str] =
            if kind == "histogram" { &["_bucket", "_sum", "_count"] } else { &[""] };
        series.extend(suffixes.iter().map(|suffix| format!("{name}{suffix}")));
        assert!(families.insert(name), "{line} is registered twice");
    }
    for file in ["monitoring/alerts.yml", "monitoring/dashboard.json", "guides/monitoring.md"] {
        let used = names_in(&read(file));
        assert!(!used.is_empty() && used.is_subset(&series), "{file}: {:?}", &used - &series);
    }
    let reference = read("reference/metrics.md");
    let rows = reference.lines().filter(|line| line.starts_with("| `conclave_"));
    let documented = names_in(&rows.collect::<String>());
    let (missing, unknown) = (&families - &documented, &documented - &families);
    assert!(families == documented, "metrics.md lacks {missing:?}; no node has {unknown:?}");
}

#[test]
fn every_query_of_the_dashboard_is_valid() {
    if !has_programs(&["promtool"]) {
        return;
    }
    let dashboard = read("monitoring/dashboard.json").replace("$__rate_interval", "5m");
    let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    let rule = |(number, target): (usize, &Value)| json!({ "record": format!("query{number}"), "expr": target["expr"] });
    let rules: Vec<_> = targets.enumerate().map(rule).collect();
    assert!(rules.len() > 20);
    promtool(["check", "rules"], &json!({ "groups": [{ "name": "all", "rules": rules }] }))
        .unwrap();
}

#[test]
fn only_a_long_wait_for_the_key_journal_and_a_separate_repository_raise_an_alert() {
    if !has_programs(&["promtool"]) {
        return;
    }
    const AGE: &str = "backup_journal_oldest_waiting_seconds{job=\"eu\",instance=\"n1\"}";
    const QUORUM: &str = "quorum_bool{job=\"eu\",instance=\"n1\"}";
    const DIFFERS: &str = "findings{job=\"eu\",kind=\"journal-repository-differs\"}";
    let cases = [
        (vec![(AGE, "0 4 0 60 1 0 3 0 2 5 4")], None),
        (vec![(AGE, "0+60x10"), (QUORUM, "1x10")], Some("Behind")),
        // A node without a quorum has old records.
        (vec![(AGE, "0+60x10"), (QUORUM, "0x10")], None),
        (vec![(DIFFERS, "1x10")], Some("RepositoryDiffers")),
    ];
    let tests = cases.map(|(series, alert)| {
        let input = series.iter().map(|(name, values)| json!({ "series": format!("conclave_{name}"), "values": values }));
        let firing = alert.map(|name| json!({ "labels": format!("{{alertname=\"ConclaveKeyJournal{name}\"}}"), "value": 1 }));
        let expr = "count by (alertname) (ALERTS{alertstate=\"firing\", alertname=~\".*Journal.*\"})";
        let test = json!({ "expr": expr, "eval_time": "10m", "exp_samples": firing.as_slice() });
        json!({ "interval": "1m", "input_series": input.collect::<Value>(), "promql_expr_test": [test] })
    });
    let rules = document("monitoring/alerts.yml");
    promtool(["test", "rules"], &json!({ "rule_files": [rules], "tests": tests })).unwrap();
}

#[test]
fn a_due_row_raises_an_alert_for_its_account_unless_the_node_lacks_a_quorum() {
    if !has_programs(&["promtool"]) {
        return;
    }
    let cases = [("1x10", "1x10", true), ("0x10", "1x10", false), ("1x10", "0x10", false)];
    let tests = cases.map(|(rows, quorum, fires)| {
        let input = [
            json!({ "series": "conclave_calendar_due_rows{job=\"eu\",instance=\"n1\",account=\"1\"}", "values": rows }),
            json!({ "series": "conclave_quorum_bool{job=\"eu\",instance=\"n1\"}", "values": quorum }),
        ];
        let firing = fires.then(|| json!({ "labels": "{account=\"1\"}", "value": 1 }));
        let expr = "count by (account) (ALERTS{alertstate=\"firing\", alertname=\"ConclaveCalendarDue\"})";
        let test = json!({ "expr": expr, "eval_time": "10m", "exp_samples": firing.as_slice() });
        json!({ "interval": "1m", "input_series": input, "promql_expr_test": [test] })
    });
    let rules = document("monitoring/alerts.yml");
    promtool(["test", "rules"], &json!({ "rule_files": [rules], "tests": tests })).unwrap();
}

#[test]
fn the_alert_of_a_policy_fires_at_once_and_ends_by_itself() {
    if !has_programs(&["promtool"]) {
        return;
    }
    let tests = [("4m", false), ("5m", true), ("21m", false)].map(|(eval_time, fires)| {
        let input = [json!({ "series": "conclave_last_alert_timestamp_seconds{account=\"1\"}", "values": "_x5 299x30" })];
        let firing = fires.then(|| json!({ "labels": "{account=\"1\"}", "value": 1 }));
        let expr = "count by (account) (ALERTS{alertstate=\"firing\", alertname=\"ConclavePolicyAlert\"})";
        let test = json!({ "expr": expr, "eval_time": eval_time, "exp_samples": firing.as_slice() });
        json!({ "interval": "1m", "input_series": input, "promql_expr_test": [test] })
    });
    let rules = document("monitoring/alerts.yml");
    promtool(["test", "rules"], &json!({ "rule_files": [rules], "tests": tests })).unwrap();
}

#[test]
fn a_node_that_is_many_entries_or_many_minutes_behind_raises_an_alert() {
    if !has_programs(&["promtool"]) {
        return;
    }
    let cases = [
        ("20000x20", "2x20", true),
        ("3x20", "0+60x20", true),
        ("500x20", "2x20", false),
        // The node catches up after eight minutes.
        ("3x8 0x11", "0+60x8 0x11", false),
    ];
    let tests = cases.map(|(entries, seconds, fires)| {
        let input = [("entries", entries), ("seconds", seconds)].map(|(unit, values)| {
            json!({ "series": format!("conclave_peer_lag_{unit}{{job=\"eu\",peer=\"n3\"}}"), "values": values })
        });
        let firing = fires.then(|| json!({ "labels": "{peer=\"n3\"}", "value": 1 }));
        let expr = "count by (peer) (ALERTS{alertstate=\"firing\", alertname=\"ConclaveNodeLagging\"})";
        let test = json!({ "expr": expr, "eval_time": "20m", "exp_samples": firing.as_slice() });
        json!({ "interval": "1m", "input_series": input, "promql_expr_test": [test] })
    });
    let rules = document("monitoring/alerts.yml");
    promtool(["test", "rules"], &json!({ "rule_files": [rules], "tests": tests })).unwrap();
}

#[test]
fn a_held_clock_and_a_cluster_time_ahead_of_most_clocks_raise_an_alert() {
    if !has_programs(&["promtool"]) {
        return;
    }
    let cases = [
        ("clock_held", [0, 0, 600], Some("ClockWrong")),
        ("cluster_time_ahead", [0, 0, 600], None),
        ("cluster_time_ahead", [0, 600, 600], Some("ClusterTimeAhead")),
    ];
    let tests = cases.map(|(metric, seconds, alert)| {
        let input = seconds.iter().zip(1..).map(|(value, node)| {
            let series = format!("conclave_{metric}_seconds{{job=\"eu\",instance=\"n{node}\"}}");
            json!({ "series": series, "values": format!("{value}x10") })
        });
        let firing = alert.map(|name| json!({ "labels": format!("{{alertname=\"Conclave{name}\"}}"), "value": 1 }));
        let expr = "count by (alertname) (ALERTS{alertstate=\"firing\", alertname=~\".*(Clock|ClusterTime).*\"})";
        let test = json!({ "expr": expr, "eval_time": "10m", "exp_samples": firing.as_slice() });
        json!({ "interval": "1m", "input_series": input.collect::<Value>(), "promql_expr_test": [test] })
    });
    let rules = document("monitoring/alerts.yml");
    promtool(["test", "rules"], &json!({ "rule_files": [rules], "tests": tests })).unwrap();
}

#[test]
fn each_kind_of_unusual_use_and_a_stale_run_raise_exactly_their_alert() {
    if !has_programs(&["promtool"]) {
        return;
    }
    let fresh = ("last_run_timestamp_seconds".to_owned(), "0+60x240");
    let finding =
        |kind: &str, values| vec![fresh.clone(), (format!("findings{{kind=\"{kind}\"}}"), values)];
    let cases = [
        (finding("first-use", "0x240"), None),
        (finding("first-use", "1x240"), Some("FirstUseOfKey")),
        (finding("new-network", "1x240"), Some("NewSourceNetwork")),
        (finding("decryption-jump", "1x240"), Some("DecryptionJump")),
        (finding("signature-jump", "1x240"), Some("SignatureJump")),
        (finding("denial-jump", "1x240"), Some("DenialJump")),
        (finding("repeat-jump", "1x240"), Some("RepeatJump")),
        (vec![(fresh.0.clone(), "0x240")], Some("UnusualUseStale")),
        (Vec::new(), Some("UnusualUseStale")),
    ];
    let tests = cases.map(|(series, alert)| {
        let input = series.iter().map(|(name, values)| json!({ "series": format!("conclave_unusual_use_{name}"), "values": values }));
        let firing = alert.map(|name| json!({ "labels": format!("{{alertname=\"Conclave{name}\"}}"), "value": 1 }));
        let expr = "count by (alertname) (ALERTS{alertstate=\"firing\"})";
        let test = json!({ "expr": expr, "eval_time": "4h", "exp_samples": firing.as_slice() });
        json!({ "interval": "1m", "input_series": input.collect::<Value>(), "promql_expr_test": [test] })
    });
    let rules = document("monitoring/unusual-use.yml");
    promtool(["test", "rules"], &json!({ "rule_files": [rules], "tests": tests })).unwrap();
}
