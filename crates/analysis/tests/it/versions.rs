//! Which builds `doctor` accepts in one cluster.

use conclave_analysis::health::versions::{CHECK, find_unidentified_builds};
use conclave_analysis::health::{Code, Observation, Problem, Report, Severity, run_checks};
use conclave_proto::v1::{NodeStatus, StatusResponse};

/// Nodes n1, n2 and so on, each with a version and maybe a commit. An empty text is a silent node.
fn cluster(builds: &[&str]) -> StatusResponse {
    let node = |(build, number): (&&str, u32)| {
        let (version, commit) = build.split_once(' ').unwrap_or((build, ""));
        NodeStatus {
            id: format!("n{number}"),
            version: version.to_owned(),
            commit: commit.to_owned(),
            ..NodeStatus::default()
        }
    };
    StatusResponse { nodes: builds.iter().zip(1..).map(node).collect(), ..Default::default() }
}

fn problems(builds: &[&str]) -> Vec<Problem> {
    let status = cluster(builds);
    let seen = Observation { status, is_unproven: false, time_ms: 0..=0, client_expiry: None };
    run_checks(&seen).into_iter().find(|(name, _)| *name == CHECK).unwrap().1
}

#[test]
fn a_development_build_shares_a_cluster_only_with_itself_and_earlier_releases() {
    let upgrade = &["mixed-versions"][..];
    let conflict = &["mixed-versions", "mixed-dev-builds"][..];
    for (first, second, expected) in [
        ("0.6.0-dev aaaa", "0.6.0-dev aaaa", &[][..]),
        ("0.6.0-dev aaaa", "", &[]),
        ("0.6.0-dev aaaa", "0.5.0 bbbb", upgrade),
        ("0.6.0-dev aaaa-dirty", "0.5.1", upgrade),
        ("0.10.0-dev aaaa", "0.9.0 bbbb", upgrade),
        ("0.6.0 aaaa", "0.6.0 bbbb", upgrade),
        ("0.6.0 aaaa", "0.7.0 bbbb", upgrade),
        ("0.6.0-dev aaaa", "0.6.0-dev bbbb", conflict),
        ("0.6.0-dev aaaa", "0.6.0-dev aaaa-dirty", conflict),
        ("0.6.0-dev aaaa", "0.6.0-dev", conflict),
        ("0.6.0-dev aaaa", "0.6.0 bbbb", conflict),
        ("0.6.0-dev", "0.6.0", conflict),
        ("0.6.0-dev aaaa", "0.6.1 bbbb", conflict),
        ("0.9.0-dev aaaa", "0.10.0 bbbb", conflict),
        ("0.6.0-dev aaaa", "0.7.0-dev bbbb", conflict),
        ("0.6.0-dev aaaa", "unreadable", conflict),
    ] {
        for builds in [[first, second], [second, first]] {
            let codes: Vec<_> = problems(&builds).into_iter().map(|it| it.code).collect();
            assert_eq!(codes, expected, "{builds:?}");
        }
    }
}

#[test]
fn the_warning_names_only_the_nodes_in_conflict() {
    let found = problems(&["0.6.0-dev aaaa", "0.5.0 cccc", "0.6.0-dev bbbb"]);
    let warning = found.iter().find(|it| it.is(Code::MixedDevBuilds)).unwrap();
    assert_eq!(warning.severity, Severity::Warning);
    assert_eq!(
        warning.message,
        "these builds may disagree about a feature level: n1 0.6.0-dev (aaaa), n3 0.6.0-dev (bbbb)"
    );
}

#[test]
fn a_rolling_upgrade_to_a_development_build_passes_the_comparison_but_one_from_it_fails() {
    for (from, to, expected) in [
        ("0.5.0 aaaa", "0.6.0-dev bbbb", &[][..]),
        ("0.6.0-dev aaaa", "0.6.0-dev bbbb", &["mixed-dev-builds"]),
        ("0.6.0-dev aaaa", "0.6.0 bbbb", &["mixed-dev-builds"]),
    ] {
        let checks = vec![(CHECK, problems(&[to, from, from]))];
        let mut report = Report { checks, ..Report::default() };
        report.compare_problems(&problems(&[from; 3]));
        let failures = report.problems().into_iter().filter(|it| it.severity == Severity::Failure);
        assert_eq!(failures.map(|it| it.code).collect::<Vec<_>>(), expected, "{from} to {to}");
    }
}

#[test]
fn development_builds_that_no_commit_describes_are_a_gap_of_the_check() {
    let gap = "whether n1, n3 run the same development build, because no commit describes it";
    for (build, expected) in [
        ("0.6.0-dev", Some(gap)),
        ("0.6.0-dev aaaa-dirty", Some(gap)),
        ("0.6.0-dev aaaa", None),
        ("0.6.0", None),
        ("0.6.0 aaaa-dirty", None),
    ] {
        let status = cluster(&[build, "0.5.0", build]);
        assert_eq!(find_unidentified_builds(&status).as_deref(), expected, "{build}");
        assert_eq!(find_unidentified_builds(&cluster(&[build, "0.5.0", "0.5.0"])), None);
        assert_eq!(problems(&[build; 3]), []);
    }
}
