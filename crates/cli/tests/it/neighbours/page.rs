//! The table of the manual.

use std::fmt::Write;
use std::fs;

use super::ROWS;
use super::row::{Cell, Failure};
use crate::commands::reference::repository;

const PAGE: &str = "docs/reference/neighbours.md";
const BEGIN: &str = "<!-- The test `neighbours::page` generates the rest of this page. -->\n";

#[test]
fn the_manual_has_the_table() {
    let path = repository().join(PAGE);
    let page = fs::read_to_string(&path).unwrap();
    let (introduction, _) = page.split_once(BEGIN).unwrap();
    let expected = format!("{introduction}{BEGIN}{}{}", render_table(), render_exceptions());
    if std::env::var_os("CONCLAVE_UPDATE_DOCS").is_some() {
        return fs::write(path, expected).unwrap();
    }
    assert!(page == expected, "{PAGE} is out of date; run this test with CONCLAVE_UPDATE_DOCS=1");
}

fn render_table() -> String {
    let headings = Failure::ALL.map(Failure::heading).join(" | ");
    let rule = "---|".repeat(Failure::ALL.len() + 2);
    let mut text = format!("\n| neighbour | what waits | {headings} |\n|{rule}\n");
    for row in ROWS {
        let cells = Failure::ALL.map(|failure| render_cell(row.cell(failure))).join(" | ");
        writeln!(text, "| {} | {} | {cells} |", row.name, row.impact).unwrap();
    }
    text
}

fn render_cell(cell: &Cell) -> String {
    let expectation = match cell {
        Cell::Tested(expectation) => expectation,
        Cell::Impossible(reason) => return format!("*{reason}*"),
    };
    let mut parts: Vec<_> =
        expectation.symptoms.iter().map(|it| format!("`{}`", it.code)).collect();
    parts.dedup();
    if expectation.exception.is_some() {
        let label = if expectation.keeps_serving { "exception" } else { "outage" };
        parts.insert(0, format!("**[{label}](#exceptions)**"));
    }
    parts.join(", ")
}

fn render_exceptions() -> String {
    let mut text = "\n## Exceptions\n\n".to_owned();
    for row in ROWS {
        for failure in Failure::ALL {
            if let Cell::Tested(expectation) = row.cell(failure)
                && let Some(reason) = expectation.exception
            {
                writeln!(text, "- **The {} {}.** {reason}", row.name, failure.heading()).unwrap();
            }
        }
    }
    text
}
