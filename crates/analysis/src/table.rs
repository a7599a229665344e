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
    /// The number of further rows, which the table does not hold.
    #[serde(skip)]
    pub rows_left_out: usize,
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
        Self { title: title.to_owned(), columns: columns.into(), rows, ..Self::default() }
    }

    /// Like [`Self::new`], but only counts the rows after the first `rows_max`.
    pub fn of_first<const N: usize>(
        title: &str,
        columns: [&'static str; N],
        mut rows: impl Iterator<Item = [String; N]>,
        rows_max: usize,
    ) -> Self {
        let first = Self::new(title, columns, rows.by_ref().take(rows_max));
        Self { rows_left_out: rows.count(), ..first }
    }

    /// The number of rows in the whole answer.
    pub fn row_count(&self) -> usize {
        self.rows.len() + self.rows_left_out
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
