//! Writes audit entries as short lines.

use conclave_audit::residency::{DomainHistory, DomainReport, GapKind, Moment};
use conclave_proto::audit::{Entry, Outcome};

use crate::common::pair;

pub(super) const ARN: &str = "arn:aws:kms:eu:123456789012";

/// Folds lines of the form `NODE@REGION ACTION WORD…`. A word is a resource, `NAME=VALUE` or
/// `refused`. `key/` stands for the beginning of an ARN, and `~` for a space. The line `-` is a
/// missing entry.
pub(super) fn fold(script: &str) -> DomainHistory {
    let mut history = DomainHistory::default();
    let lines = script.lines().map(str::trim).filter(|line| !line.is_empty());
    for (index, line) in (0..).zip(lines).filter(|(_, line)| *line != "-") {
        history.push(Moment { index, time_ms: 1000 * index }, &entry(line));
    }
    history
}

pub(super) fn entry(line: &str) -> Entry {
    let mut words = line.split(' ');
    let (node, region) = words.next().unwrap().split_once('@').unwrap();
    let mut entry = Entry {
        node: node.into(),
        region: region.into(),
        action: words.next().unwrap().into(),
        principal: "alice".into(),
        outcome: Outcome::Success.into(),
        ..Entry::default()
    };
    for word in words {
        let word = word.replace("key/", &format!("{ARN}:key/")).replace('~', " ");
        match word.split_once('=') {
            Some((name, value)) => entry.parameters.push(pair(name, value)),
            None if word == "refused" => entry.outcome = Outcome::Refused.into(),
            None => entry.resources.push(word),
        }
    }
    entry
}

/// The holders as `NAME@REGION`, with `?` for an unknown region.
pub(super) fn holders(report: &DomainReport) -> String {
    let holders = report.holders.iter();
    let holders = holders.map(|it| format!("{}@{}", it.name, it.region.as_deref().unwrap_or("?")));
    holders.collect::<Vec<_>>().join(" ")
}

pub(super) fn gaps(report: &DomainReport) -> Vec<GapKind> {
    report.gaps.iter().map(|gap| gap.kind).collect()
}
