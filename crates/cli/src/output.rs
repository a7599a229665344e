//! The standard streams, and helpers for table and JSON output.
//!
//! Messages and tables leave through [`stderr`] and [`stdout_for_text`], which escape control
//! characters. So no command needs to clean the text from a file, a user or a node.

use std::io::{self, IsTerminal, Write};

use clap::ValueEnum;
use comfy_table::{Cell, Table, presets};
pub(crate) use conclave_analysis::text::{escaped, indented, line_list, lines, or_dash, printable};
use conclave_client::Reply;
use conclave_input::terminal::TextWriter;
use conclave_neighbour::stderr::{QueuedStderr, is_queued};
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// For people.
    Table,
    /// For scripts.
    Json,
}

/// Standard error, for every error, warning and prompt. In a node or another service, it never waits.
pub(crate) fn stderr() -> Box<dyn Write> {
    match is_queued() {
        true => Box::new(queued_message()),
        false => Box::new(TextWriter(io::stderr().lock())),
    }
}

/// One message for the queue of standard error, which gets it when the writer is dropped.
pub(crate) fn queued_message() -> impl Write {
    TextWriter(QueuedMessage(Vec::new()))
}

/// Collects the pieces of a message, so that the queue keeps or drops it as a whole.
struct QueuedMessage(Vec<u8>);

impl Write for QueuedMessage {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        QueuedStderr.write_all(&std::mem::take(&mut self.0))
    }
}

impl Drop for QueuedMessage {
    fn drop(&mut self) {
        let _ = self.flush();
    }
}

/// Standard output, for tables and sentences. Also escapes in a pipe, which may end in a pager.
pub(crate) fn stdout_for_text() -> impl Write {
    TextWriter(io::stdout())
}

/// Standard output, for JSON. A file or a pipe gets the exact bytes, and a terminal gets the same
/// value with escapes.
pub(crate) fn stdout_for_json() -> Box<dyn Write + Send> {
    let out = io::stdout();
    if out.is_terminal() { Box::new(TextWriter(out)) } else { Box::new(out) }
}

/// Adds the request id and the revision of `reply` to a JSON result.
pub(crate) fn with_meta<T>(mut json: Value, reply: &Reply<T>) -> Value {
    json["request_id"] = json!(reply.request_id.as_str());
    json["revision"] = json!(revision(reply));
    json
}

/// The reply's *revision* as text: the place in the Raft log at which the operation took effect.
pub(crate) fn revision<T>(reply: &Reply<T>) -> Option<String> {
    reply.revision.as_ref().map(ToString::to_string)
}

/// Builds a table without borders, which is easy to copy and to process with shell tools.
pub(crate) fn table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(header);
    for row in rows {
        table.add_row(row.map(|text| Cell::new(printable(&text))));
    }
    table
}

/// [`table`] needs kilobytes for each row, so longer answers use [`write_long_table`].
pub(crate) const TABLE_ROWS_MAX: usize = 10_000;

/// Prints the layout of [`table`] row by row, but takes every character to be one column wide.
pub(crate) fn write_long_table(
    out: &mut dyn Write,
    header: &[&str],
    rows: &[Vec<String>],
) -> io::Result<()> {
    let header: Vec<_> = header.iter().map(|name| (*name).to_owned()).collect();
    let mut widths = vec![0_usize; header.len()];
    for row in std::iter::once(&header).chain(rows) {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }
    for row in std::iter::once(&header).chain(rows) {
        let mut line = String::new();
        for (&width, cell) in widths.iter().zip(row) {
            line += &format!(" {:width$} ", or_dash(&printable(cell)));
        }
        writeln!(out, "{}", line.trim_end())?;
    }
    Ok(())
}

/// A JSON object with a long list, which as a [`Value`] would take many times the memory.
pub(crate) struct WithList<'a, T> {
    /// The object, with any value in the list's field.
    pub(crate) object: Value,
    pub(crate) field: &'static str,
    pub(crate) items: &'a [T],
}

impl<T: Serialize> Serialize for WithList<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (name, value) in self.object.as_object().into_iter().flatten() {
            match name == self.field {
                true => map.serialize_entry(name, self.items)?,
                false => map.serialize_entry(name, value)?,
            }
        }
        map.end()
    }
}

/// Formats pairs as `a=1, b=2`, or as a dash.
pub(crate) fn pair_list<'a>(pairs: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    let pairs: Vec<_> = pairs.into_iter().map(|(name, value)| format!("{name}={value}")).collect();
    or_dash(&pairs.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_shown_cannot_drive_a_terminal() {
        let table = table(["A"], [["x\u{1b}[31m".to_owned()]]).to_string();
        assert!(!table.contains('\u{1b}'), "{table:?}");
        assert_eq!(escaped("\"é\" \u{1b}\n\u{202e}"), r#""é" \u{1b}\n\u{202e}"#);
        assert_eq!(
            lines([("a", "1".to_owned()), ("long", "2\n".to_owned())]),
            "a:    1\nlong: 2\u{fffd}\n"
        );
    }
}
