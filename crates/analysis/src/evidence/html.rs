//! The report as a single HTML file, which runs no script and loads nothing.

pub(super) use crate::html::ROWS_MAX;
use crate::html::{begin_page, render_table};
use crate::table::Table;
use crate::text::escape_html;

/// The start of the title. [`is_report`] knows the files of earlier releases by it.
const TITLE: &str = "Key management report: ";
/// The title of a table with the keys for which a chapter has no room.
pub(super) const KEYS_LEFT_OUT: &str = "Keys that this chapter leaves out";

/// The titles of the chapters to which findings refer.
#[expect(missing_docs, reason = "the values are self-explanatory")]
pub mod title {
    pub const LOG: &str = "Audit log";
    pub const KEYS: &str = "Keys";
    pub const CUSTODY: &str = "Custody of key material";
    pub const UNUSUAL: &str = "Unusual use";
    pub const CHANGES: &str = "Policy changes";
    pub const DRILLS: &str = "Drills";
    pub const BACKUPS: &str = "Backups";
    pub const RESIDENCY: &str = "Residency";
}

/// A part of the report.
pub struct Chapter {
    /// The heading.
    pub title: &'static str,
    /// A line for the first page.
    pub summary: String,
    /// The command with the full answer, without `conclave`.
    pub command: &'static str,
    /// The content.
    pub tables: Vec<Table>,
}

/// Whether `start`, the first kilobyte of a file, is from [`render`].
pub fn is_report(start: &[u8]) -> bool {
    String::from_utf8_lossy(start).contains(&format!("<title>{TITLE}"))
}

/// A sentence for each chapter that has no room for its whole answer.
pub fn describe_cuts(chapters: &[Chapter]) -> Vec<String> {
    let is_cut = |table: &Table| table.row_count() > ROWS_MAX || table.title == KEYS_LEFT_OUT;
    let cut = chapters.iter().filter(|chapter| chapter.tables.iter().any(is_cut));
    cut.map(|it| format!("INCOMPLETE: the chapter \"{}\" is cut at {ROWS_MAX} rows; `conclave {}` has no limit, and `conclave audit list` has all events.", it.title, it.command)).collect()
}

/// Renders the page, with the table `attention` first.
pub fn render(domain: &str, attention: &Table, scope: &Table, chapters: &[Chapter]) -> String {
    let mut html = begin_page(&format!("{TITLE}{domain}"), None);
    html += &format!(
        "<h2>{}</h2>\n{}<h2>Scope</h2>\n{}<h2>Summary</h2>\n<table class=\"facts\">\n",
        escape_html(&attention.title),
        render_table(attention, ROWS_MAX),
        render_table(scope, ROWS_MAX)
    );
    for (number, Chapter { title, summary, .. }) in (1..).zip(chapters) {
        let summary = escape_html(summary);
        html += &format!(
            "<tr><td><a href=\"#c{number}\">{number}. {title}</a></td><td>{summary}</td></tr>\n"
        );
    }
    html += "</table>\n";
    for (number, Chapter { title, command, tables, .. }) in (1..).zip(chapters) {
        html += &format!(
            "<h2 id=\"c{number}\">{number}. {title} <code>conclave {command}</code></h2>\n"
        );
        for table in tables {
            if !table.title.is_empty() && table.title != *title {
                html += &format!("<h3>{}</h3>\n", escape_html(&table.title));
            }
            html += &render_table(table, ROWS_MAX);
        }
    }
    html + "<footer>This report is evidence, and no certification. The file is not signed: to check it, \
            run <code>conclave report</code> with your own certificate and audit key.</footer>\n</html>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_stays_text_and_a_cut_table_says_so() {
        let text = || "<script>".to_owned();
        let table = Table::new(&text(), ["A", "DIFF"], vec![[text(), text()]; ROWS_MAX + 1])
            .with_notes(&[text()]);
        let chapter = Chapter { title: "A", summary: text(), command: "a", tables: vec![table] };
        let html = render(&text(), &Table::default(), &Table::default(), &[chapter]);
        assert!(
            is_report(&html.as_bytes()[..1024]) && is_report(b"<title>Key management report: a")
        );
        assert!(!html.contains("<script") && html.contains("shows 2000 of 2001 rows"));
        assert_eq!(html.matches("&lt;script&gt;").count(), 2 * ROWS_MAX + 5);
    }
}
