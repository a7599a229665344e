//! Prints a listing entry by entry, with the bytes of a whole table or of a whole JSON object.

use std::io::{self, Write};

use conclave_proto::v1::ListAuditResponse;
use serde_json::json;

use super::entry::{HEADER, to_json, to_row};
use crate::output::{Format, printable, table};

pub(super) struct Printer {
    format: Format,
    /// The width of each column of the table.
    widths: [usize; HEADER.len()],
    has_entries: bool,
    /// A further field of the JSON object, after a comma.
    scope: String,
}

impl Printer {
    pub(super) fn new(format: Format) -> Self {
        Self { format, widths: HEADER.map(str::len), has_entries: false, scope: String::new() }
    }

    pub(super) fn with_scope(self, scope: String) -> Self {
        Self { scope, ..self }
    }

    /// Makes room for an entry. Every entry must be measured before [`Self::begin`].
    pub(super) fn measure(&mut self, item: &ListAuditResponse) {
        if self.format == Format::Table {
            for (width, cell) in self.widths.iter_mut().zip(to_row(item)) {
                *width = display_width(&printable(&cell)).max(*width);
            }
        }
    }

    pub(super) fn begin(&self, out: &mut impl Write) -> io::Result<()> {
        match self.format {
            Format::Table => self.write_row(out, HEADER.map(str::to_owned)),
            Format::Json => out.write_all(br#"{"entries":["#),
        }
    }

    pub(super) fn entry(
        &mut self,
        out: &mut impl Write,
        item: &ListAuditResponse,
    ) -> io::Result<()> {
        if self.format == Format::Table {
            return self.write_row(out, to_row(item));
        }
        if std::mem::replace(&mut self.has_entries, true) {
            out.write_all(b",")?;
        }
        Ok(serde_json::to_writer(out, &to_json(item))?)
    }

    pub(super) fn end(
        &self,
        out: &mut impl Write,
        is_truncated: bool,
        warnings: &[String],
    ) -> io::Result<()> {
        if self.format == Format::Json {
            writeln!(
                out,
                r#"],"truncated":{is_truncated},"warnings":{}{}}}"#,
                json!(warnings),
                self.scope
            )?;
        }
        out.flush()
    }

    fn write_row(&self, out: &mut impl Write, row: [String; HEADER.len()]) -> io::Result<()> {
        for (cell, width) in row.iter().zip(self.widths) {
            let text = printable(cell);
            let padding = " ".repeat(width.saturating_sub(display_width(&text)));
            write!(out, " {text}{padding} ")?;
        }
        writeln!(out)
    }
}

/// The columns that a printable text takes on a terminal, as every table counts them.
fn display_width(text: &str) -> usize {
    if text.is_ascii() {
        return text.len();
    }
    table([""], [[text.to_owned()]]).column_max_content_widths().into_iter().map(usize::from).sum()
}

#[cfg(test)]
mod tests {
    use conclave_proto::audit::Entry;

    use super::*;

    fn print(format: Format, items: &[ListAuditResponse]) -> String {
        let (mut printer, mut out) = (Printer::new(format), Vec::new());
        items.iter().for_each(|item| printer.measure(item));
        printer.begin(&mut out).unwrap();
        items.iter().for_each(|item| printer.entry(&mut out, item).unwrap());
        printer.end(&mut out, true, &["a \"warning\"".to_owned()]).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_streamed_listing_has_the_bytes_of_a_whole_listing() {
        let texts =
            ["a", "", "größer 日本語 🔑 e\u{301}", "line\nbreak \u{1b}[31m", " two  spaces "];
        let items = texts.map(|text| {
            let (principal, action, reason) = (text.into(), text.into(), text.repeat(9));
            let entry = Some(Entry { principal, action, reason, ..Entry::default() });
            ListAuditResponse {
                index: 10_u64.pow(text.len() as u32 % 9),
                entry,
                ..Default::default()
            }
        });
        for items in (0..=items.len()).map(|count| &items[..count]) {
            let whole = table(HEADER, items.iter().map(to_row));
            assert_eq!(print(Format::Table, items), format!("{whole}\n"));
            let entries: Vec<_> = items.iter().map(to_json).collect();
            let whole =
                json!({ "entries": entries, "truncated": true, "warnings": ["a \"warning\""] });
            assert_eq!(print(Format::Json, items), format!("{whole}\n"));
        }
    }
}
