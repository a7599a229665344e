//! The parts of every HTML report: a single file that runs no script and loads nothing.

use crate::table::Table;
use crate::text::escape_html;

/// The start of a note that stands out.
pub(crate) const WARNING: &str = "WARNING: ";
/// A browser stays fast with tables of this length. The commands have no limit.
pub(crate) const ROWS_MAX: usize = 2_000;
/// A date or a name of this length keeps to one line.
const UNBROKEN_BYTES_MAX: usize = 24;

/// The outcome that follows the title of a page.
pub(crate) struct Badge {
    /// A class of `report.css`.
    pub(crate) class: &'static str,
    pub(crate) text: &'static str,
}

/// The start of a page, up to its main heading.
pub(crate) fn begin_page(title: &str, badge: Option<Badge>) -> String {
    let title = escape_html(title);
    let style = include_str!("report.css");
    let badge =
        badge.map(|Badge { class, text }| format!(": <span class=\"{class}\">{text}</span>"));
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <title>{title}</title>\n<style>\n{style}</style>\n<h1>{title}{}</h1>\n",
        badge.unwrap_or_default()
    )
}

/// A table under its title. Empty if the table has no rows.
pub(crate) fn render_section(table: &Table, rows_max: usize) -> String {
    if table.rows.is_empty() {
        return String::new();
    }
    format!("<h2>{}</h2>\n{}", escape_html(&table.title), render_table(table, rows_max))
}

/// The rows and the notes, without the title. A note says so if `rows_max` cuts the table.
pub(crate) fn render_table(table: &Table, rows_max: usize) -> String {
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
        for row in rows.iter().take(rows_max) {
            let cells = row
                .iter()
                .enumerate()
                .map(|(at, it)| render_cell(it, columns.get(at) == Some(&"DIFF")));
            html += &format!("<tr>{}</tr>\n", cells.collect::<String>());
        }
        html += "</table></div>\n";
    }
    let shown = rows.len().min(rows_max);
    let cut = (table.row_count() > shown).then(|| {
        format!(
            "INCOMPLETE: the table shows {shown} of {} rows; use the command line for the rest.",
            table.row_count()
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
