//! The wording of a report for people. The terminal and the HTML file show the same page.

use std::collections::BTreeSet;
use std::io::{self, Write};

use conclave_audit::{
    Checkpoint,
    residency::{Cause, DomainReport, Holding, LIMITS, Moment, PinVerdict, Verdict},
};

use crate::{
    output::{or_dash, printable, table},
    time::utc,
};

/// A report as plain texts, none of them escaped.
pub(super) struct Page {
    pub(super) title: String,
    pub(super) verdict: Verdict,
    pub(super) facts: Vec<(&'static str, String)>,
    pub(super) sections: Vec<Section>,
}

pub(super) struct Section {
    pub(super) heading: &'static str,
    pub(super) body: SectionBody,
}

pub(super) enum SectionBody {
    Table { columns: [&'static str; 5], rows: Vec<[String; 5]> },
    List(Vec<String>),
}

impl Page {
    pub(super) fn new(report: &DomainReport, verified: &conclave_audit::Report) -> Self {
        let subject = match &report.key {
            Some(key) => format!("the key {}", key.key_id),
            None => "all keys".to_owned(),
        };
        let (nodes, drills): (Vec<_>, Vec<_>) =
            report.holders.iter().partition(|holding| holding.cause.is_node());
        let sections = [
            holders("Nodes", "NODE", &nodes),
            holders("Restore drills", "CALLER", &drills),
            pins(&report.pins),
            list("Violations", violations(report)),
            list("Why the report is incomplete", report.gaps.iter().map(|it| it.message.clone())),
            list("Machines that have left, and can still read new keys", lockouts(report)),
            list("Allowed regions", allowed_regions(report)),
            list("Imports", imports(report)),
            list("Encrypted backups", backups(report)),
            list("What the log cannot prove", LIMITS.map(str::to_owned)),
        ];
        Self {
            title: format!("Residency of {subject} in {}", verified.checkpoint.origin),
            verdict: report.verdict,
            facts: facts(report, verified),
            sections: sections.into_iter().flatten().collect(),
        }
    }

    pub(super) fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", printable(&self.title))?;
        for (name, value) in &self.facts {
            writeln!(out, "{:12}{}", format!("{name}:"), printable(value))?;
        }
        for Section { heading, body } in &self.sections {
            writeln!(out, "\n{heading}")?;
            match body {
                SectionBody::Table { columns, rows } => {
                    writeln!(out, "{}", table(*columns, rows.iter().cloned()))?;
                }
                SectionBody::List(items) => {
                    items.iter().try_for_each(|item| writeln!(out, "- {}", printable(item)))?;
                }
            }
        }
        Ok(())
    }
}

fn facts(report: &DomainReport, verified: &conclave_audit::Report) -> Vec<(&'static str, String)> {
    let Checkpoint { size, root, time_ms, .. } = &verified.checkpoint;
    let verdict = match (report.verdict, report.gaps.is_empty()) {
        (Verdict::Ok, _) => "complete, no violation",
        (Verdict::Incomplete, _) => "INCOMPLETE, no violation found",
        (Verdict::Violated, true) => "VIOLATED",
        (Verdict::Violated, false) => "VIOLATED, and incomplete",
    };
    let more = if report.gaps.is_empty() { "" } else { ", and possibly others" };
    let regions = match report.regions.is_empty() {
        true => "unknown".to_owned(),
        false => join(&report.regions) + more,
    };
    let mut facts = vec![("verdict", verdict.to_owned()), ("regions", regions)];
    if let Some(key) = &report.key {
        facts.push(("aliases", or_dash(&key.aliases.join(", "))));
        facts.push(("created", key.created.map_or("not in these entries".to_owned(), time)));
        facts.extend(key.destroyed.map(|at| {
            ("destroyed", format!("{}; later nodes count, because old copies remain", time(at)))
        }));
    }
    facts.extend([
        ("valid to", format!("{}, the signed checkpoint of {size} entries", utc(*time_ms))),
        ("checkpoint", format!("{size}:{}", hex::encode(root))),
        ("audit key", verified.signed_by.to_string()),
    ]);
    facts
}

fn holders(heading: &'static str, name: &'static str, holdings: &[&Holding]) -> Option<Section> {
    let row = |holding: &&Holding| {
        let region = match holding.region.as_deref() {
            None => "(unknown)",
            Some("") => "(none)",
            Some(region) => region,
        };
        let cause = match holding.cause {
            Cause::Init => "init",
            Cause::Admission => "admission",
            Cause::RegionChange => "change of region",
            Cause::Recovery => "recovery",
            Cause::RestoreDrill => "backup",
            Cause::Unexplained | Cause::Theft | Cause::LostEntries => "(unknown)",
        };
        let name = holding.name.clone();
        [name, region.to_owned(), cause.to_owned(), time(holding.since), end(holding.until)]
    };
    let columns = [name, "REGION", "THROUGH", "FROM", "UNTIL"];
    let rows: Vec<_> = holdings.iter().map(row).collect();
    (!rows.is_empty()).then_some(Section { heading, body: SectionBody::Table { columns, rows } })
}

fn pins(pins: &[PinVerdict]) -> Option<Section> {
    let row = |pin: &PinVerdict| {
        let verdict = match pin.verdict {
            Verdict::Ok => "no violation".to_owned(),
            Verdict::Incomplete => "INCOMPLETE".to_owned(),
            Verdict::Violated => format!("VIOLATED in {}", join(&pin.outside)),
        };
        let rule = format!("{} ({})", pin.rule, join(&pin.regions));
        [pin.key_id.clone(), rule, time(pin.since), end(pin.until), verdict]
    };
    let columns = ["KEY", "RULE", "FROM", "UNTIL", "VERDICT"];
    let body = SectionBody::Table { columns, rows: pins.iter().map(row).collect() };
    (!pins.is_empty()).then_some(Section { heading: "Pinned keys", body })
}

fn list(heading: &'static str, items: impl IntoIterator<Item = String>) -> Option<Section> {
    let items: Vec<String> = items.into_iter().collect();
    (!items.is_empty()).then_some(Section { heading, body: SectionBody::List(items) })
}

fn violations(report: &DomainReport) -> impl Iterator<Item = String> {
    report.violations.iter().map(|it| {
        let place = place(Some(&it.region));
        let (since, allowed) = (time(it.since), join(&it.allowed));
        format!("{} {place} could read keys at {since}, when the domain allowed {allowed}", it.name)
    })
}

fn lockouts(report: &DomainReport) -> impl Iterator<Item = String> {
    report.holders.iter().filter(|holding| holding.until.is_none()).filter_map(|holding| {
        let root = if holding.knows_root_key { "`conclave operator rotate-root` and " } else { "" };
        let (name, place) = (&holding.name, place(holding.region.as_deref()));
        let left = time(holding.left?);
        Some(format!(
            "{name} {place} left at {left}; run {root}`conclave operator rotate-domain-key`"
        ))
    })
}

fn allowed_regions(report: &DomainReport) -> Vec<String> {
    let lists = report.allowed_regions.iter();
    let lists = lists
        .map(|it| format!("{} from {} until {}", join(&it.regions), time(it.since), end(it.until)));
    match report.allowed_regions.is_empty() {
        true => vec!["no entry limits the regions; see `conclave domain set`".to_owned()],
        false => lists.collect(),
    }
}

fn imports(report: &DomainReport) -> impl Iterator<Item = String> {
    report.imports.iter().map(|it| {
        let address = or_dash(&it.source_address);
        format!("{} at {}, by {} from {address}", it.key_id, time(it.at), it.principal)
    })
}

fn backups(report: &DomainReport) -> impl Iterator<Item = String> {
    let located = report.backups.iter().map(|it| {
        format!("{}: {}, from {} to {}", it.location, it.count, time(it.first), time(it.last))
    });
    let others = report.backups_without_location;
    located
        .chain((others > 0).then(|| format!("unfinished, or at an unreported location: {others}")))
}

fn place(region: Option<&str>) -> String {
    match region {
        None | Some("") => "in an unknown region".to_owned(),
        Some(region) => format!("in {region}"),
    }
}

fn join(regions: &BTreeSet<String>) -> String {
    regions.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

fn time(at: Moment) -> String {
    utc(at.time_ms)
}

fn end(until: Option<Moment>) -> String {
    until.map_or("now".to_owned(), time)
}
