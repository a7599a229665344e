//! The tables of the manual.

use std::fmt::Write;
use std::fs;

use super::disaster::Disaster;
use super::row::Fate;
use super::rows;
use crate::commands::reference::repository;

const PAGE: &str = "docs/reference/disasters.md";
const BEGIN: &str = "<!-- The test `disasters::page` generates the rest of this page. -->\n";

#[test]
fn the_manual_has_the_table() {
    let path = repository().join(PAGE);
    let page = fs::read_to_string(&path).unwrap();
    let (introduction, _) = page.split_once(BEGIN).unwrap();
    let expected = format!("{introduction}{BEGIN}{}", render_tables());
    if std::env::var_os("CONCLAVE_UPDATE_DOCS").is_some() {
        return fs::write(path, expected).unwrap();
    }
    assert!(page == expected, "{PAGE} is out of date; run this test with CONCLAVE_UPDATE_DOCS=1");
}

fn render_tables() -> String {
    let headings = Disaster::ALL.map(Disaster::heading).join(" | ");
    let mut text = String::new();
    for (title, rows) in rows::sections() {
        let rule = "---|".repeat(Disaster::ALL.len());
        writeln!(text, "\n## {title}\n\n| state | {headings} |\n|---|{rule}").unwrap();
        for row in rows {
            writeln!(text, "| {} | {} |", row.label, row.fates.map(render_cell).join(" | "))
                .unwrap();
        }
    }
    text
}

fn render_cell(fate: Fate) -> String {
    let verb = if fate.survives { "survives" } else { "ends" };
    match fate.remedy {
        Some(remedy) => format!("**{verb}**: {}", remedy.advice),
        None => verb.to_owned(),
    }
}
