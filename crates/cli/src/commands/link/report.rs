//! The state of the links. The records tell what the operators of both sides have approved, and
//! only the leader's findings tell whether the other domain answers now.

use std::io::{self, Write};

use conclave_client::Client;
use conclave_pki::domain::DomainId;
use conclave_proto::LinkCondition;
use conclave_proto::v1::{
    FailedChange, FindingKind, LinkStatus, ListLinksRequest, NodeStatus, StatusRequest,
    StatusResponse,
};
use serde_json::{Value, json};

use crate::{
    error::CliError,
    output::{lines, or_dash, printable, table},
    time::{now_ms, utc},
};

const NO_LEADER: &str =
    "the leader has not reported whether the other domain answers; see `conclave status`";

pub(super) struct Report {
    pub(super) links: Vec<Link>,
    pub(super) status: StatusResponse,
}

pub(super) struct Link {
    stored: LinkStatus,
    /// The detail of the finding LINK_BROKEN.
    broken: Option<String>,
    /// Whether the endpoints claim another id than the link's present id.
    has_wrong_id: bool,
    /// The detail of the finding LINK_BEHIND.
    behind: Option<String>,
    /// Whether the status has the leader's report. Otherwise, absent findings mean nothing.
    is_observed: bool,
}

impl Report {
    pub(super) async fn fetch(client: &Client) -> Result<Self, CliError> {
        let links = client.list_links(ListLinksRequest {}).await?.value.links;
        let status = client.only_open().status(StatusRequest { local_only: false }).await?.value;
        let leader = status.nodes.iter().find(|node| node.id == status.leader && node.is_open());
        let links = links.into_iter().map(|stored| Link::new(stored, leader)).collect();
        Ok(Self { links, status })
    }

    pub(super) fn find(&self, name: &str) -> Result<&Link, CliError> {
        self.links.iter().find(|link| link.stored.name == name).ok_or_else(|| {
            let names: Vec<_> = self.links.iter().map(|link| link.stored.name.as_str()).collect();
            let known = match names.is_empty() {
                true => "it has no links".to_owned(),
                false => format!("its links are: {}", names.join(", ")),
            };
            let domain = &self.status.domain;
            CliError::NotDone(printable(&format!("{domain} has no link named {name}; {known}")))
        })
    }

    pub(super) fn write_table(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.links.is_empty() {
            return writeln!(out, "This domain has no links; see `conclave link add --help`.");
        }
        let header = ["DOMAIN", "STATE", "REGIONS", "WAITING", "OLDEST"];
        let rows = self.links.iter().map(|link| {
            [
                link.stored.name.clone(),
                link.state().to_owned(),
                or_dash(&link.stored.regions.join(",")),
                link.stored.waiting_changes.to_string(),
                link.oldest_age(),
            ]
        });
        writeln!(out, "{}", table(header, rows))?;
        for link in &self.links {
            let name = printable(&link.stored.name);
            for problem in link.problems() {
                writeln!(out, "{name}: {}", printable(problem))?;
            }
            if !link.stored.failed_changes.is_empty() {
                writeln!(out, "{name}: changes have failed; see `conclave link status {name}`")?;
            }
        }
        Ok(())
    }
}

impl Link {
    fn new(stored: LinkStatus, leader: Option<&NodeStatus>) -> Self {
        let finding = |kind: FindingKind| {
            let mut findings = leader.into_iter().flat_map(|node| &node.findings);
            let found = findings.find(|it| it.kind() == kind && it.subject == stored.name);
            // A finding outlasts the removal of its link for a moment.
            found.filter(|_| !stored.is_in(LinkCondition::Removed))
        };
        let broken = finding(FindingKind::LinkBroken);
        let has_wrong_id = broken.is_some_and(|it| it.contradicts(&stored.domain_id));
        let broken = broken.map(|it| it.detail.clone());
        let behind = finding(FindingKind::LinkBehind).map(|it| it.detail.clone());
        Self { stored, broken, has_wrong_id, behind, is_observed: leader.is_some() }
    }

    pub(super) fn name(&self) -> &str {
        &self.stored.name
    }

    /// Whether the link is not removed, and has the approved domain id `id`.
    pub(super) fn is_to(&self, id: DomainId) -> bool {
        !self.stored.is_in(LinkCondition::Removed) && self.stored.domain_id == id.to_string()
    }

    /// The leader's report that the endpoints answer with another id than the link's present id.
    pub(super) fn find_wrong_id(&self) -> Option<&str> {
        let detail = self.broken.as_deref().filter(|_| self.has_wrong_id)?;
        Some(self.without_reason(detail))
    }

    /// The part of a finding's detail that says more than the stored reason.
    fn without_reason<'a>(&self, detail: &'a str) -> &'a str {
        detail.strip_prefix(&self.stored.reason).unwrap_or(detail).trim_start_matches(". ")
    }

    /// The stored state, except that a link is `active` only while the other domain answers.
    pub(super) fn state(&self) -> &str {
        match self.stored.is_in(LinkCondition::Active) {
            true if self.broken.is_some() => LinkCondition::Broken.as_str(),
            true if !self.is_observed => LinkCondition::Unknown.as_str(),
            _ => &self.stored.state,
        }
    }

    /// Compares with [`Self::state`].
    pub(super) fn is_in(&self, state: LinkCondition) -> bool {
        self.state() == state.as_str()
    }

    /// The stored reason, and then the findings that say more.
    fn problems(&self) -> Vec<&str> {
        let reason = self.stored.reason.as_str();
        let findings = [&self.broken, &self.behind].into_iter().flatten().map(String::as_str);
        let mut problems = vec![reason];
        problems.extend(findings.map(|detail| self.without_reason(detail)));
        problems.extend(self.is_in(LinkCondition::Unknown).then_some(NO_LEADER));
        problems.retain(|problem| !problem.is_empty());
        problems
    }

    fn oldest_age_seconds(&self) -> Option<u64> {
        let since_ms = Some(self.stored.oldest_change_ms).filter(|ms| *ms != 0)?;
        Some(now_ms().saturating_sub(since_ms) / 1000)
    }

    fn oldest_age(&self) -> String {
        match self.oldest_age_seconds() {
            None => "-".to_owned(),
            Some(seconds @ ..120) => format!("{seconds} s"),
            Some(seconds @ ..7_200) => format!("{} min", seconds / 60),
            Some(seconds @ ..172_800) => format!("{} h", seconds / 3_600),
            Some(seconds) => format!("{} days", seconds / 86_400),
        }
    }

    /// Writes the state, or the reason, which begins with the state. The findings follow.
    pub(super) fn write_summary(&self, out: &mut dyn Write) -> io::Result<()> {
        let name = printable(&self.stored.name);
        if self.stored.reason.is_empty() {
            writeln!(out, "{name}: {}", printable(self.state()))?;
        }
        for problem in self.problems() {
            writeln!(out, "{name}: {}", printable(problem))?;
        }
        Ok(())
    }

    pub(super) fn write_details(&self, out: &mut dyn Write) -> io::Result<()> {
        let link = &self.stored;
        let pass = if link.full_pass { ", with a pass over all keys" } else { "" };
        let text = lines([
            ("domain", link.name.clone()),
            ("state", self.state().to_owned()),
            ("domain id", or_dash(&link.domain_id)),
            ("regions", or_dash(&link.regions.join(", "))),
            ("endpoints", or_dash(&link.endpoints.join(", "))),
            ("its rules", or_dash(&link.rules.join(", "))),
            ("waiting changes", format!("{}{pass}", link.waiting_changes)),
            ("oldest change", self.oldest_age()),
        ]);
        write!(out, "{text}")?;
        for problem in self.problems() {
            writeln!(out, "{:<16} {}", "problem:", printable(problem))?;
        }
        if link.failed_changes.is_empty() {
            return Ok(());
        }
        let row = |it: &FailedChange| [or_dash(&it.key_id), utc(it.since_ms), it.error.clone()];
        let rows = link.failed_changes.iter().map(row);
        writeln!(out, "\n{}", table(["FAILED CHANGE OF KEY", "SINCE", "ERROR"], rows))
    }

    pub(super) fn to_json(&self) -> Value {
        let link = &self.stored;
        let failure = |it: &FailedChange| json!({ "key_id": it.key_id, "since_ms": it.since_ms, "error": it.error });
        json!({
            "name": link.name,
            "state": self.state(),
            "healthy": self.is_in(LinkCondition::Active) && self.behind.is_none() && link.failed_changes.is_empty(),
            "reason": link.reason,
            "problems": self.problems(),
            "domain_id": link.domain_id,
            "regions": link.regions,
            "endpoints": link.endpoints,
            "rules": link.rules,
            "waiting_changes": link.waiting_changes,
            "oldest_change_ms": Some(link.oldest_change_ms).filter(|ms| *ms != 0),
            "oldest_change_age_seconds": self.oldest_age_seconds(),
            "full_pass": link.full_pass,
            "failed_changes": link.failed_changes.iter().map(failure).collect::<Value>(),
        })
    }
}
