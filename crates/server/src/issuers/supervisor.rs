//! Runs a loop for each followed issuer, and keeps the findings about all issuers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conclave_kms::identity::{Issuer, read_issuers};
use tracing::warn;

use super::fetcher::follow_issuer;
use super::problems::{KINDS, find_following_problem, find_unknown_key};
use crate::execute::decide::look_up;
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::links::leader::is_open_leader;
use crate::node::Node;
use crate::node::domain_host::DomainHost;
use crate::tasks::{Job, JobFailure, Tasks};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The loop of one issuer, which ends when the value is dropped.
struct IssuerLoop(Tasks);

impl Drop for IssuerLoop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

pub(crate) struct IssuerSupervisor {
    host: DomainHost,
    tasks: Tasks,
    loops: BTreeMap<String, IssuerLoop>,
}

impl IssuerSupervisor {
    pub(crate) fn new((host, tasks): (DomainHost, Tasks)) -> Self {
        Self { host, tasks, loops: BTreeMap::new() }
    }
}

impl Job for IssuerSupervisor {
    const NAME: &'static str = "issuers";
    const RETRY_AFTER: Duration = POLL_INTERVAL;

    async fn run_round(&mut self) -> Result<Duration, JobFailure> {
        let DomainHost { node, hosted } = &self.host;
        let issuers = if hosted.is_open() { look_up(hosted, read_issuers)? } else { Vec::new() };
        let followed: Vec<&str> =
            issuers.iter().filter(|it| it.is_followed()).map(|it| it.name()).collect();
        self.loops.retain(|name, _| followed.contains(&name.as_str()));
        for name in followed {
            self.loops.entry(name.to_owned()).or_insert_with(|| {
                let group = self.tasks.subgroup();
                let context = (self.host.clone(), name.to_owned());
                group.keep_running(&format!("keys of issuer {name}"), context, follow_issuer);
                IssuerLoop(group)
            });
        }
        update_findings(node, hosted, &issuers);
        Ok(POLL_INTERVAL)
    }
}

fn update_findings(node: &Node, hosted: &HostedDomain, issuers: &[Arc<Issuer>]) {
    let leader_ms = hosted.replica.now_ms().filter(|_| is_open_leader(hosted));
    let mut problems = BTreeMap::new();
    for issuer in issuers {
        let slot = hosted.issuers.slot(issuer.name());
        let of_following = leader_ms.and_then(|now| find_following_problem(issuer, &slot, now));
        let of_tokens = find_unknown_key(issuer, &slot);
        let of_tokens = of_tokens.map(|detail| (FindingKind::IssuerKeyUnknown, detail));
        for (kind, detail) in of_following.into_iter().chain(of_tokens) {
            problems.insert((kind, issuer.name().to_owned()), detail);
        }
    }
    let known = node.findings.subjects(FindingKind::IssuerKeyUnknown);
    for ((kind, issuer), detail) in &problems {
        if *kind == FindingKind::IssuerKeyUnknown && !known.contains(issuer) {
            warn!(issuer, detail, "tokens name an unknown key; the issuer may have new keys");
        }
        node.findings.raise(*kind, issuer, detail);
    }
    for kind in KINDS {
        for issuer in node.findings.subjects(kind) {
            if !problems.contains_key(&(kind, issuer.clone())) {
                node.findings.clear(kind, &issuer);
            }
        }
    }
}
