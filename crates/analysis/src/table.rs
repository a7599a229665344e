//! An answer as plain texts. The terminal, CSV and the HTML report show the same table.

use serde::Serialize;

use crate::text::printable;

/// Spreadsheets take a cell that begins with such a character for a formula.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Rows of unescaped texts.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Table {
    /// The question that the table answers.
    pub title: String,
    /// Empty for a list.
    pub columns: Vec<&'static str>,
    /// An absent value is an empty text.
    pub rows: Vec<Vec<String>>,
    /// The limits of the answer, as sentences.
    pub notes: Vec<String>,
}

impl Table {
    /// A table without notes.
    pub fn new<const N: usize>(
        title: &str,
        columns: [&'static str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) -> Self {
        let rows = rows.into_iter().map(Vec::from).collect();
        Self { title: title.to_owned(), columns: columns.into(), rows, notes: Vec::new() }
    }

    /// A table without a header, such as names with their values, or a list with a single column.
    pub fn without_header<const N: usize>(
        title: &str,
        rows: impl IntoIterator<Item = [String; N]>,
    ) -> Self {
        Self { columns: Vec::new(), ..Self::new(title, [""; N], rows) }
    }

    /// Appends notes.
    pub fn with_notes(mut self, notes: &[impl ToString]) -> Self {
        self.notes.extend(notes.iter().map(ToString::to_string));
        self
    }

    /// The columns and the rows, without the notes.
    pub fn to_csv(&self) -> String {
        let mut csv = self.columns.join(",").to_lowercase().replace([' ', '-'], "_") + "\n";
        for row in &self.rows {
            csv += &row.iter().map(|cell| csv_field(cell)).collect::<Vec<_>>().join(",");
            csv.push('\n');
        }
        csv
    }
}

/// Quotes a field, and puts an apostrophe before a formula. A spreadsheet that expects semicolons
/// ignores most quotes, so a cell can also begin after a semicolon or a line end.
pub fn csv_field(text: &str) -> String {
    let text = text.split('\n').map(printable).collect::<Vec<_>>().join("\n");
    let mut field = String::new();
    for part in text.split_inclusive([';', '\n']) {
        if part
            .trim_start_matches(|c: char| c.is_whitespace() || c == '"')
            .starts_with(FORMULA_STARTS)
        {
            field.push('\'');
        }
        field += part;
    }
    match field.contains([',', ';', '"', '\n']) {
        true => format!("\"{}\"", field.replace('"', "\"\"")),
        false => field,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_and_separators_stay_text() {
        for (text, field) in [
            ("a-b=1", "a-b=1"),
            ("=1+1", "'=1+1"),
            (" @SUM(A1)", "' @SUM(A1)"),
            ("\t-1", "\u{fffd}-1"),
            ("a;+1\n-2", "\"a;'+1\n'-2\""),
            ("a\",=1", "\"a\"\",=1\""),
        ] {
            assert_eq!(csv_field(text), field);
        }
    }
}
