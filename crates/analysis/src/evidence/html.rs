//! The report as a single HTML file, which runs no script and loads nothing.

use crate::table::Table;
use crate::text::escape_html;

/// A browser stays fast with tables of this length. The commands have no limit.
pub(super) const ROWS_MAX: usize = 2_000;
/// The title of a table with the keys for which a chapter has no room.
pub(super) const KEYS_LEFT_OUT: &str = "Keys that this chapter leaves out";
/// The start of a note that stands out.
pub(super) const WARNING: &str = "WARNING: ";
/// A date or a name of this length keeps to one line.
const UNBROKEN_BYTES_MAX: usize = 24;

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
    String::from_utf8_lossy(start).contains("<title>Key management report: ")
}

/// A sentence for each chapter that has no room for its whole answer.
pub fn describe_cuts(chapters: &[Chapter]) -> Vec<String> {
    let is_cut = |table: &Table| table.rows.len() > ROWS_MAX || table.title == KEYS_LEFT_OUT;
    let cut = chapters.iter().filter(|chapter| chapter.tables.iter().any(is_cut));
    cut.map(|it| format!("INCOMPLETE: the chapter \"{}\" is cut at {ROWS_MAX} rows; use the command line for the rest.", it.title)).collect()
}

/// Renders the page, with the table `attention` first.
pub fn render(domain: &str, attention: &Table, scope: &Table, chapters: &[Chapter]) -> String {
    let title = escape_html(&format!("Key management report: {domain}"));
    let style = include_str!("report.css");
    let mut html = format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <title>{title}</title>\n<style>\n{style}</style>\n<h1>{title}</h1>\n\
         <h2>{}</h2>\n{}<h2>Scope</h2>\n{}<h2>Summary</h2>\n<table class=\"facts\">\n",
        escape_html(&attention.title),
        render_table(attention),
        render_table(scope)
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
            html += &render_table(table);
        }
    }
    html + "<footer>This report is evidence, and no certification. The file is not signed: to check it, \
            run <code>conclave report</code> with your own certificate and audit key.</footer>\n</html>\n"
}

fn render_table(table: &Table) -> String {
    let Table { columns, rows, notes, .. } = table;
    let mut html = String::new();
    if rows.is_empty() {
        html += "<p>None.</p>\n";
    } else {
        let head: String = columns.iter().map(|name| format!("<th>{name}</th>")).collect();
        html += &match head.is_empty() {
            true => "<div><table class=\"facts\">\n".to_owned(),
            false => format!("<div class=\"scroll\"><table>\n<thead><tr>{head}</tr></thead>\n"),
        };
        for row in rows.iter().take(ROWS_MAX) {
            let cells = row
                .iter()
                .enumerate()
                .map(|(at, it)| render_cell(it, columns.get(at) == Some(&"DIFF")));
            html += &format!("<tr>{}</tr>\n", cells.collect::<String>());
        }
        html += "</table></div>\n";
    }
    let cut = (rows.len() > ROWS_MAX).then(|| {
        format!(
            "INCOMPLETE: the table shows {ROWS_MAX} of {} rows; use the command line for the rest.",
            rows.len()
        )
    });
    for note in cut.iter().chain(notes) {
        let class = if note.starts_with("INCOMPLETE") || note.starts_with(WARNING) {
            "gap"
        } else {
            "note"
        };
        html += &format!("<p class=\"{class}\">{}</p>\n", escape_html(note));
    }
    html
}

fn render_cell(text: &str, is_diff: bool) -> String {
    if !is_diff {
        let class = if text.len() <= UNBROKEN_BYTES_MAX { " class=\"short\"" } else { "" };
        return format!("<td{class}>{}</td>", escape_html(text));
    }
    let lines = text.lines().map(|line| {
        let tag = match line.chars().next() {
            Some('+') => "ins",
            Some('-') => "del",
            _ => "span",
        };
        format!("<{tag}>{}</{tag}>\n", escape_html(line))
    });
    format!("<td><pre>{}</pre></td>", lines.collect::<String>())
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
        assert!(!html.contains("<script") && html.contains("shows 2000 of 2001 rows"));
        assert_eq!(html.matches("&lt;script&gt;").count(), 2 * ROWS_MAX + 5);
    }
}
