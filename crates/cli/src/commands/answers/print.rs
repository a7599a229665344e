//! Prints an answer as a table, as JSON or as CSV. Every form has the notes on the answer's limits.

use std::io::{self, Write};

use clap::Args;
use conclave_analysis::table::Table;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    app::App,
    error::CliError,
    output::{Format, TABLE_ROWS_MAX, WithList, or_dash, printable, table, write_long_table},
};

#[derive(Debug, Args)]
pub(crate) struct CsvArg {
    /// Print CSV for a spreadsheet. A formula gets a leading apostrophe, and notes go to stderr.
    #[arg(long)]
    csv: bool,
}

impl CsvArg {
    /// Refuses conflicting flags, before the slow part of a command.
    pub(super) fn check(&self, app: &App) -> Result<(), CliError> {
        match self.csv && app.output() == Format::Json {
            true => Err(CliError::Usage(
                "--csv conflicts with --output json; give one of them".to_owned(),
            )),
            false => Ok(()),
        }
    }

    pub(super) fn show(&self, app: &App, mut json: Value, answer: &Table) -> Result<(), CliError> {
        json["notes"] = json!(answer.notes);
        self.print(app, &json, answer, |out| write_rows(out, answer))
    }

    /// Like [`Self::show`], for an answer with an item for each key.
    pub(super) fn show_list<T: Serialize>(
        &self,
        app: &App,
        mut json: WithList<'_, T>,
        answer: &Table,
    ) -> Result<(), CliError> {
        json.object["notes"] = json!(answer.notes);
        self.print(app, &json, answer, |out| write_rows(out, answer))
    }

    /// Like [`Self::show`], with another form for people.
    pub(super) fn show_with_text(
        &self,
        app: &App,
        mut json: Value,
        answer: &Table,
        text: impl FnOnce() -> String,
    ) -> Result<(), CliError> {
        json["notes"] = json!(answer.notes);
        self.print(app, &json, answer, |out| write!(out, "{}", text()))
    }

    fn print(
        &self,
        app: &App,
        json: &impl Serialize,
        answer: &Table,
        write_text: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(), CliError> {
        let notes: String =
            answer.notes.iter().map(|it| format!("note: {}\n", printable(it))).collect();
        app.show(json, |out| match self.csv {
            true => write!(out, "{}", answer.to_csv()),
            false => {
                write_text(out)?;
                write!(out, "{notes}")
            }
        })?;
        if self.csv && !notes.is_empty() {
            app.print_note(notes.trim_end());
        }
        Ok(())
    }
}

fn write_rows(out: &mut dyn Write, answer: &Table) -> io::Result<()> {
    if answer.rows.is_empty() {
        return writeln!(out, "none");
    }
    if answer.rows.len() > TABLE_ROWS_MAX {
        return write_long_table(out, &answer.columns, &answer.rows);
    }
    let mut text = table([], []);
    text.set_header(&answer.columns);
    for row in &answer.rows {
        text.add_row(row.iter().map(|cell| or_dash(&printable(cell))));
    }
    writeln!(out, "{}", text.trim_fmt())
}
