//! Keeps the names of the members and of linked domains looked up, and reports names that DNS no
//! longer knows.
//!
//! A connection between nodes can last for months, and a kept address hides a lost name too. Without
//! this task, a node would look healthy until a restart. The early lookups also spare calls with a
//! short limit, such as votes and status calls, the wait for a slow name server.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_transport::{FailingName, Resolver, split_address};

use crate::findings::{FindingKind, Findings};
use crate::hosted::records::OrOmit;
use crate::links::hosts::link_hosts;
use crate::node::Node;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two lookups of a name.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// The name of a KMS, a store or a syslog receiver counts for this long after its use. Covers the
/// time between daily backups.
const IN_USE_PERIOD: Duration = Duration::from_secs(25 * 3_600);

pub(crate) async fn watch_names(node: Arc<Node>) {
    let mut watch = NameWatch::default();
    loop {
        watch.removed.extend(silent_voter_hosts(&node));
        watch.review(needed_hosts(&node), &Resolver::system(), &node.findings);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Takes the members from Raft, which a sealed node knows too.
fn needed_hosts(node: &Node) -> BTreeSet<String> {
    let Some(hosted) = node.hosted() else { return BTreeSet::new() };
    let members = hosted.replica.status().nodes;
    let others = members.values().filter(|member| member.name != node.name);
    let hosts = others.filter_map(|member| Some(split_address(&member.peer).ok()?.0.to_owned()));
    hosts.chain(link_hosts(&hosted)).collect()
}

fn silent_voter_hosts(node: &Node) -> Vec<String> {
    let Some(hosted) = node.hosted() else { return Vec::new() };
    let roster = hosted.roster().or_omit();
    let silent = roster.silent_voters(hosted.replica.own_clock_ms());
    silent.filter_map(|voter| Some(split_address(&voter.peer).ok()?.0.to_owned())).collect()
}

/// The results of the last round.
#[derive(Default)]
struct NameWatch {
    needed: BTreeSet<String>,
    reported: BTreeSet<String>,
    /// The hosts of removed voters. The node still calls them, but their names may disappear.
    removed: BTreeSet<String>,
}

impl NameWatch {
    fn review(&mut self, needed: BTreeSet<String>, resolver: &Resolver, findings: &Findings) {
        // The name of a removed member may disappear.
        for host in self.needed.difference(&needed) {
            resolver.forget(host);
        }
        let mut reported = BTreeSet::new();
        for name in resolver.failing_names() {
            let is_in_use = name.used_at.is_some_and(|at| at.elapsed() < IN_USE_PERIOD)
                && !self.removed.contains(&name.host);
            if needed.contains(&name.host) || is_in_use && !name.kept.is_empty() {
                findings.raise(FindingKind::NameUnresolved, &name.host, describe(&name));
                reported.insert(name.host);
            }
        }
        for host in self.reported.difference(&reported) {
            findings.clear(FindingKind::NameUnresolved, host);
        }
        for host in needed.union(&reported) {
            resolver.refresh(host, LOOKUP_INTERVAL);
        }
        self.needed = needed;
        self.reported = reported;
    }
}

fn describe(FailingName { error, kept, .. }: &FailingName) -> String {
    match kept.first() {
        Some(address) => format!("{error}. The node keeps using {address}, until it restarts"),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Instant;

    use super::*;

    #[tokio::test]
    async fn a_lost_name_is_a_finding_while_the_node_needs_it() {
        let is_working = Arc::new(AtomicBool::new(true));
        let shared = Arc::clone(&is_working);
        let resolver = Resolver::new(move |host| match shared.load(Ordering::SeqCst) {
            true if host != "typo" => Ok(vec![([127, 0, 0, 1], 0).into()]),
            _ => Err(io::Error::other("no such name")),
        });
        for host in ["member", "removed", "store", "typo"] {
            assert_eq!(resolver.resolve(host).await.is_ok(), host != "typo");
        }
        let findings = Findings::default();
        let mut watch = NameWatch::default();
        watch.removed.insert("removed".to_owned());
        let mut wait_for_findings = |needed: &[&str], expected: &[&str]| {
            let began = Instant::now();
            loop {
                for host in needed.iter().chain(&["removed", "store"]) {
                    resolver.refresh(host, Duration::ZERO);
                }
                watch.review(
                    needed.iter().map(|it| it.to_string()).collect(),
                    &resolver,
                    &findings,
                );
                let list = findings.list();
                if list.iter().map(|it| it.subject.as_str()).eq(expected.iter().copied()) {
                    return list;
                }
                assert!(began.elapsed() < Duration::from_secs(30), "{list:?}");
                std::thread::sleep(Duration::from_millis(5));
            }
        };
        wait_for_findings(&["member"], &[]);

        is_working.store(false, Ordering::SeqCst);
        let list = wait_for_findings(&["member", "new"], &["member", "new", "store"]);
        assert!(list[0].detail.ends_with("keeps using 127.0.0.1, until it restarts"), "{list:?}");
        assert_eq!(list[1].detail, "DNS gives no address for new: no such name");

        // A member is removed, and then the name server returns.
        wait_for_findings(&["new"], &["new", "store"]);
        is_working.store(true, Ordering::SeqCst);
        wait_for_findings(&["new"], &[]);
    }
}
