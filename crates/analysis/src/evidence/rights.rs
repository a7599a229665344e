//! The chapter on who can use the keys.

use super::html::{Chapter, KEYS_LEFT_OUT, ROWS_MAX};
use super::sections::Evidence;
use crate::access::who_can;
use crate::table::Table;

/// A heading or a list of examples names so many keys.
const NAMES_MAX: usize = 10;

impl Evidence<'_> {
    /// Keys with the same answer share a table.
    pub(super) fn rights(&self) -> Chapter {
        let mut groups: Vec<(Table, Vec<String>)> = Vec::new();
        let mut shown = 0;
        let mut rows = 0;
        for key in self.inventory.keys.iter().filter_map(|key| self.model.keys.get(&key.arn)) {
            if shown >= ROWS_MAX || rows >= ROWS_MAX {
                break;
            }
            shown += 1;
            let name = self.name(&key.metadata.arn);
            let table = who_can(self.model, key).to_table();
            match groups.iter_mut().find(|(it, _)| it.rows == table.rows && it.notes == table.notes)
            {
                Some((_, names)) => names.push(name),
                None => {
                    rows += table.rows.len();
                    groups.push((table, vec![name]));
                }
            }
        }
        let mut tables: Vec<_> =
            groups.into_iter().map(|(table, names)| name_keys(table, &names)).collect();
        let further = &self.inventory.keys[shown..];
        if (shown >= ROWS_MAX || rows >= ROWS_MAX) && !further.is_empty() {
            let names = further.iter().take(NAMES_MAX).map(|key| [self.name(&key.arn)]);
            let table = Table::new(KEYS_LEFT_OUT, ["KEY"], names).with_notes(&[
                "The chapter covers the first keys of `conclave key inventory`. For another key, run `conclave key who-can KEY`.",
            ]);
            tables.push(Table { rows_left_out: further.len().saturating_sub(NAMES_MAX), ..table });
        }
        let holders = self.model.principals.values().map(|it| {
            [it.name.clone(), it.roles.join(", "), if it.has_mfa { "yes" } else { "no" }.to_owned()]
        });
        tables.push(Table::new("Principals", ["PRINCIPAL", "ROLES", "SECOND FACTOR"], holders).with_notes(&[
            "Rights can change: CreateGrant and PutKeyPolicy let others use a key, and an operator gives roles.",
        ]));
        let all = self.inventory.keys.len() + self.inventory.unreadable.len();
        let summary = format!("the present rights on {shown} of {all} keys");
        Chapter { title: "Who can use the keys", summary, command: "key who-can KEY", tables }
    }
}

/// Puts the first names into the heading, and the others below the table.
fn name_keys(mut table: Table, names: &[String]) -> Table {
    let (first, others) = names.split_at(names.len().min(NAMES_MAX));
    table.title = first.join(", ");
    if !others.is_empty() {
        table.title += &format!(" and {} more", others.len());
        table.notes.push(format!("The other keys with this answer: {}.", others.join(", ")));
    }
    table
}
