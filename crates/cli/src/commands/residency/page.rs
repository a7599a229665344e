//! The wording of a report for people. The terminal and the HTML file show the same page.

use std::collections::BTreeSet;
use std::io::{self, Write};

use conclave_analysis::{
    evidence::{Chapter, title},
    table::Table,
};
use conclave_audit::{
    Checkpoint,
    residency::{
        Cause, CopyHolder, DomainReport, Gap, GapKind, Holding, LIMITS, Moment, PinVerdict, Verdict,
    },
};

use crate::{
    output::{or_dash, printable, table},
    time::utc,
};

/// A report as plain texts, none of them escaped.
pub(crate) struct Page {
    pub(super) title: String,
    pub(super) verdict: Verdict,
    pub(super) facts: Vec<(&'static str, String)>,
    pub(super) sections: Vec<Section>,
}

pub(super) struct Section {
    pub(super) heading: String,
    pub(super) body: SectionBody,
}

pub(super) enum SectionBody {
    Table { columns: [&'static str; 5], rows: Vec<[String; 5]> },
    List(Vec<String>),
}

/// The report on one domain, with the verification of its log.
pub(crate) struct Part<'a> {
    pub(crate) name: &'a str,
    pub(crate) report: &'a DomainReport,
    pub(crate) verified: &'a conclave_audit::Report,
}

impl Page {
    /// `parts` is not empty. The sections of all parts but the first have the domain in the heading.
    pub(crate) fn new(parts: &[Part<'_>]) -> Self {
        let Part { report: first, verified, .. } = parts[0];
        let subject = match &first.key {
            Some(key) => format!("the key {}", key.key_id),
            None => "all keys".to_owned(),
        };
        let mut sections = Vec::new();
        for (position, Part { name, report, verified }) in parts.iter().enumerate() {
            // All reports on one key have the same copies, and the same missing exports.
            let is_news = |gap: &&Gap| {
                let is_shared =
                    matches!(gap.kind, GapKind::MissingExport | GapKind::OutdatedExport);
                !is_shared || parts[..position].iter().all(|it| !it.report.gaps.contains(gap))
            };
            let gaps = report.gaps.iter().filter(is_news).map(|it| it.message.clone());
            let (nodes, drills): (Vec<_>, Vec<_>) =
                report.holders.iter().partition(|holding| holding.cause.is_node());
            let log = log_facts(verified).map(|(name, value)| format!("{name}: {value}"));
            let own = [
                list("Log", log).filter(|_| position > 0),
                holders("Nodes", "NODE", &nodes),
                holders("Restore drills", "CALLER", &drills),
                copies(report).filter(|_| position == 0 || report.key.is_none()),
                pins(&report.pins),
                list("Violations", violations(report)),
                list("Why the report is incomplete", gaps),
                list("Machines that have left, and can still read new keys", lockouts(report)),
                list("Allowed regions", allowed_regions(report)),
                list("Imports", imports(report)),
                list("Encrypted backups", backups(report)),
            ];
            for mut section in own.into_iter().flatten() {
                if position > 0 {
                    section.heading = format!("Domain {name}: {}", section.heading);
                }
                sections.push(section);
            }
        }
        sections.extend(list("What the log cannot prove", LIMITS.map(str::to_owned)));
        let verdict = parts.iter().map(|it| it.report.verdict).fold(Verdict::Ok, Verdict::max);
        Self {
            title: format!("Residency of {subject} in {}", verified.checkpoint.origin),
            verdict,
            facts: facts(verdict, parts),
            sections,
        }
    }

    /// The page as a part of `conclave report`.
    pub(crate) fn into_chapter(self) -> Chapter {
        let main = self.facts.into_iter().filter(|(name, _)| ["verdict", "regions"].contains(name));
        let rows: Vec<_> = main.map(|(name, value)| vec![name.to_owned(), value]).collect();
        let summary = rows.iter().map(|row| row.join(": ")).collect::<Vec<_>>().join("; ");
        let mut tables = vec![
            Table { rows, ..Table::default() }
                .with_notes(&["This chapter covers the whole log, and not only the period."]),
        ];
        tables.extend(self.sections.into_iter().map(|Section { heading, body }| match body {
            SectionBody::Table { columns, rows } => Table::new(&heading, columns, rows),
            SectionBody::List(items) => {
                let rows = items.into_iter().map(|item| vec![item]).collect();
                Table { title: heading, rows, ..Table::default() }
            }
        }));
        Chapter { title: title::RESIDENCY, summary, command: "residency report", tables }
    }

    pub(super) fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", printable(&self.title))?;
        for (name, value) in &self.facts {
            writeln!(out, "{:12}{}", format!("{name}:"), printable(value))?;
        }
        for Section { heading, body } in &self.sections {
            writeln!(out, "\n{}", printable(heading))?;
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

pub(super) fn is_complete(parts: &[Part<'_>]) -> bool {
    parts.iter().all(|part| part.report.gaps.is_empty())
}

/// The regions of the holders and of the copies, in all domains.
pub(super) fn all_regions(parts: &[Part<'_>]) -> BTreeSet<String> {
    let of_copies = parts.iter().flat_map(|it| &it.report.copies).flat_map(|it| &it.regions);
    parts.iter().flat_map(|it| &it.report.regions).chain(of_copies).cloned().collect()
}

fn facts(verdict: Verdict, parts: &[Part<'_>]) -> Vec<(&'static str, String)> {
    let verdict = match (verdict, is_complete(parts)) {
        (Verdict::Ok, _) => "complete, no violation",
        (Verdict::Incomplete, _) => "INCOMPLETE, no violation found",
        (Verdict::Violated, true) => "VIOLATED",
        (Verdict::Violated, false) => "VIOLATED, and incomplete",
    };
    let more = if is_complete(parts) { "" } else { ", and possibly others" };
    let regions = match all_regions(parts) {
        regions if regions.is_empty() => "unknown".to_owned(),
        regions => join(&regions) + more,
    };
    let mut facts = vec![("verdict", verdict.to_owned()), ("regions", regions)];
    if let Some(key) = &parts[0].report.key {
        facts.push(("aliases", or_dash(&key.aliases.join(", "))));
        if !key.former_keys.is_empty() {
            let keys = join(&key.former_keys);
            facts.push(("left out", format!("{keys}, which had one of these aliases before")));
        }
        facts.push(("created", key.created.map_or("not in these entries".to_owned(), time)));
        facts.extend(key.destroyed.map(|at| {
            ("destroyed", format!("{}; later nodes count, because old copies remain", time(at)))
        }));
    }
    let keys = parts.iter().filter_map(|part| part.report.key.as_ref());
    let rules: BTreeSet<_> = keys.flat_map(|key| &key.travelling_rules).cloned().collect();
    if !rules.is_empty() {
        facts.push(("rules", format!("{}; the names travel with the key", join(&rules))));
    }
    facts.extend(log_facts(parts[0].verified));
    facts
}

fn log_facts(verified: &conclave_audit::Report) -> [(&'static str, String); 3] {
    let Checkpoint { size, root, time_ms, .. } = &verified.checkpoint;
    [
        ("valid to", format!("{}, the signed checkpoint of {size} entries", utc(*time_ms))),
        ("checkpoint", format!("{size}:{}", hex::encode(root))),
        ("audit key", verified.signed_by.to_string()),
    ]
}

fn copies(report: &DomainReport) -> Option<Section> {
    let row = |copy: &CopyHolder| {
        let until = match (copy.destroyed_ms, copy.unlisted_ms) {
            (Some(ms), _) => format!("{} (destroyed)", utc(ms)),
            (None, Some(ms)) => format!("{} (no longer listed)", utc(ms)),
            (None, None) => "now".to_owned(),
        };
        let evidence = if copy.has_export { "its export" } else { "NO EXPORT; approved regions" };
        let mut evidence = evidence.to_owned();
        evidence.extend(copy.link_removed_ms.map(|ms| format!("; link removed {}", utc(ms))));
        if report.key.is_none() {
            evidence += &format!("; keys: {}", copy.keys);
        }
        let is_ambiguous = report.copies.iter().filter(|it| it.domain == copy.domain).count() > 1;
        let name = match copy.domain_id.as_ref().filter(|_| is_ambiguous) {
            Some(id) => format!("{} ({id})", copy.domain),
            None => copy.domain.clone(),
        };
        [name, or_dash(&join(&copy.regions)), utc(copy.since_ms), until, evidence]
    };
    let columns = ["DOMAIN", "REGIONS", "FROM", "UNTIL", "EVIDENCE"];
    table_section("Copies in other domains", columns, report.copies.iter().map(row).collect())
}

fn table_section(
    heading: &str,
    columns: [&'static str; 5],
    rows: Vec<[String; 5]>,
) -> Option<Section> {
    let heading = heading.to_owned();
    (!rows.is_empty()).then_some(Section { heading, body: SectionBody::Table { columns, rows } })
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
    table_section(heading, columns, holdings.iter().map(row).collect())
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
    table_section("Pinned keys", columns, pins.iter().map(row).collect())
}

fn list(heading: &'static str, items: impl IntoIterator<Item = String>) -> Option<Section> {
    let items: Vec<String> = items.into_iter().collect();
    (!items.is_empty())
        .then_some(Section { heading: heading.to_owned(), body: SectionBody::List(items) })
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
