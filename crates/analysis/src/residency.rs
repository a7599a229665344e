//! The wording of a residency report. The terminal and the HTML file show the same page.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use conclave_audit::archive::SUMMARIES_NOTE;
use conclave_audit::{
    Checkpoint,
    residency::{
        Cause, CopyHolder, DomainReport, Gap, GapKind, Holding, LIMITS, Moment, PinVerdict, Verdict,
    },
};

use crate::evidence::{Chapter, title};
use crate::html::{Badge, ROWS_MAX, begin_page, render_section, render_table};
use crate::table::Table;
use crate::text::{or_dash, utc};

/// A file of its own has more room than a chapter, but not for a million pinned keys.
const FILE_ROWS_MAX: usize = 10_000;

/// A report as plain texts, none of them escaped.
pub struct Page {
    /// Names the key and the domain.
    pub title: String,
    /// The worst verdict of all domains.
    pub verdict: Verdict,
    /// The names and values at the top of the page.
    pub facts: Vec<(&'static str, String)>,
    /// Each has rows. A section without columns is a list.
    pub sections: Vec<Table>,
}

/// The report on one domain, with the verification of its log.
pub struct Part<'a> {
    /// The name of the domain.
    pub name: &'a str,
    /// What its log shows.
    pub report: &'a DomainReport,
    /// How far its log is verified.
    pub verified: &'a conclave_audit::Report,
}

impl Page {
    /// `parts` is not empty. The sections of all parts but the first have the domain in the heading.
    pub fn new(parts: &[Part<'_>]) -> Self {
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
                    section.title = format!("Domain {name}: {}", section.title);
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
    pub fn into_chapter(self) -> Chapter {
        let main = self.facts.into_iter().filter(|(name, _)| ["verdict", "regions"].contains(name));
        let rows: Vec<_> = main.map(|(name, value)| vec![name.to_owned(), value]).collect();
        let summary = rows.iter().map(|row| row.join(": ")).collect::<Vec<_>>().join("; ");
        let mut tables = vec![
            Table { rows, ..Table::default() }
                .with_notes(&["This chapter covers the whole log, and not only the period."]),
        ];
        tables.extend(self.sections);
        Chapter { title: title::RESIDENCY, summary, command: "residency report", tables }
    }

    /// The page as a file of its own. It cuts long tables, and says so.
    pub fn to_html(&self) -> String {
        let badge = match self.verdict {
            Verdict::Ok => Badge { class: "ok", text: "no violation" },
            Verdict::Incomplete => Badge { class: "incomplete", text: "incomplete" },
            Verdict::Violated => Badge { class: "violated", text: "violated" },
        };
        let facts = self.facts.iter().map(|(name, value)| [(*name).to_owned(), value.clone()]);
        let mut html = begin_page(&self.title, Some(badge));
        html += &render_table(&Table::without_header("", facts), usize::MAX);
        html.extend(self.sections.iter().map(|table| render_section(table, FILE_ROWS_MAX)));
        let version = env!("CARGO_PKG_VERSION");
        html + &format!(
            "<footer>Made by Conclave {version}. This page is not signed: to check the page, run \
             <code>conclave residency report</code> on the same exports.</footer>\n</html>\n"
        )
    }
}

/// Whether no report has a gap.
pub fn is_complete(parts: &[Part<'_>]) -> bool {
    parts.iter().all(|part| part.report.gaps.is_empty())
}

/// The regions of the holders and of the copies, in all domains.
pub fn all_regions(parts: &[Part<'_>]) -> BTreeSet<String> {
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
    facts.extend((parts[0].verified.summarized > 0).then(|| ("source", SUMMARIES_NOTE.to_owned())));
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

fn copies(report: &DomainReport) -> Option<Table> {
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
) -> Option<Table> {
    (!rows.is_empty()).then(|| Table::new(heading, columns, rows))
}

fn holders(heading: &'static str, name: &'static str, holdings: &[&Holding]) -> Option<Table> {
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

fn pins(pins: &[PinVerdict]) -> Option<Table> {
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
    let mut pins = Vec::from_iter(pins);
    if pins.len() > ROWS_MAX {
        // The violations must survive the cut of a web page.
        pins.sort_by_key(|pin| Reverse(pin.verdict));
    }
    table_section("Pinned keys", columns, pins.into_iter().map(row).collect())
}

fn list(heading: &'static str, items: impl IntoIterator<Item = String>) -> Option<Table> {
    let list = Table::without_header(heading, items.into_iter().map(|item| [item]));
    (!list.rows.is_empty()).then_some(list)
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
        true if !report.gaps.is_empty() => {
            vec!["unknown: no entry that was read limits the regions".to_owned()]
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_has_long_tables_and_text_from_the_log_cannot_drive_a_browser() {
        let hostile = || "<script>&\u{1b}\u{202e}\n".to_owned();
        let page = Page {
            title: hostile(),
            verdict: Verdict::Ok,
            facts: vec![("regions", hostile())],
            sections: vec![
                Table::without_header("Imports", [[hostile()]]),
                Table::new("Nodes", ["NODE"], vec![[hostile()]; 3_000]),
            ],
        };
        let html = page.to_html();
        assert_eq!(html.matches("&lt;script&gt;&amp;").count(), 3_004);
        assert!(!html.contains("<script") && !html.contains(['\u{1b}', '\u{202e}']));
        assert!(html.contains("default-src 'none'"));
        let sections = vec![Table::without_header("Imports", vec![[String::new()]; 10_001])];
        assert!(Page { sections, ..page }.to_html().contains("shows 10000 of 10001 rows"));
    }
}
