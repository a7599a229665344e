//! Which builds may share a cluster.
//!
//! A *development build* has a version such as `1.2.0-dev`. Its feature level gains features until
//! the release, so it may mean something else by that level than any other build that has the
//! level. Only earlier releases, which lack the level, and the same build may run beside it.

use std::collections::BTreeSet;

use conclave_proto::v1::{NodeStatus, StatusResponse};

use super::code::Code;
use super::problem::Problem;

/// The name of the check.
pub const CHECK: &str = "versions";

/// Whether the node runs a development build.
pub fn is_development_build(node: &NodeStatus) -> bool {
    node.version.ends_with("-dev")
}

/// Describes the nodes that name the same development build, and may still differ: their commit is
/// unknown, or their sources were changed after it. Every cluster from one such binary looks like
/// this, so it is a gap of the check and not a problem.
pub fn find_unidentified_builds(status: &StatusResponse) -> Option<String> {
    let is_unidentified = |node: &&NodeStatus| {
        is_development_build(node) && (node.commit.is_empty() || node.commit.ends_with("-dirty"))
    };
    let nodes = || status.nodes.iter().filter(is_unidentified);
    let has_twin = |node: &&NodeStatus| nodes().filter(|it| is_same_build(it, node)).count() > 1;
    let names: Vec<_> = nodes().filter(has_twin).map(|node| node.id.as_str()).collect();
    (!names.is_empty()).then(|| {
        let names = names.join(", ");
        format!("whether {names} run the same development build, because no commit describes it")
    })
}

pub(super) fn check_versions(status: &StatusResponse) -> Vec<Problem> {
    let nodes: Vec<_> = status.nodes.iter().filter(|node| !node.version.is_empty()).collect();
    let mut problems = Vec::new();
    if nodes.iter().map(|node| node.version_with_commit()).collect::<BTreeSet<_>>().len() > 1 {
        let message = format!("the nodes run different versions: {}", list_builds(&nodes));
        problems.push(Problem::warning(Code::MixedVersions, "", message, "finish the upgrade"));
    }
    let has_conflict = |node: &&NodeStatus| {
        nodes.iter().any(|other| excludes(node, other) || excludes(other, node))
    };
    let conflicting: Vec<_> = nodes.iter().copied().filter(has_conflict).collect();
    if !conflicting.is_empty() {
        let builds = list_builds(&conflicting);
        let message = format!("these builds may disagree about a feature level: {builds}");
        let next = "do not finalize, and run the same build on these nodes. Only earlier releases may run beside a development build";
        problems.push(Problem::warning(Code::MixedDevBuilds, "", message, next));
    }
    problems
}

/// Whether `node` runs a development build, beside which `other` must not run.
fn excludes(node: &NodeStatus, other: &NodeStatus) -> bool {
    let is_earlier = parse_release(other).zip(parse_release(node)).is_some_and(|(a, b)| a < b);
    is_development_build(node) && !is_earlier && !is_same_build(node, other)
}

fn is_same_build(node: &NodeStatus, other: &NodeStatus) -> bool {
    node.version == other.version && node.commit == other.commit
}

/// The numbers of the release that the node runs, or that its development build leads to.
fn parse_release(node: &NodeStatus) -> Option<Vec<u32>> {
    node.version.trim_end_matches("-dev").split('.').map(|number| number.parse().ok()).collect()
}

fn list_builds(nodes: &[&NodeStatus]) -> String {
    let describe = |node: &&NodeStatus| format!("{} {}", node.id, node.version_with_commit());
    nodes.iter().map(describe).collect::<Vec<_>>().join(", ")
}
