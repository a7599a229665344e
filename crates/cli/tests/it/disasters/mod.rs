//! Each disaster against each kind of record, credential and background job.
//!
//! For a column, a test creates the state of all rows in a real cluster, follows the guide of the
//! disaster, and then tries to use the state. A domain under a client hold serves few rows, so each
//! column has two clusters: the rows of a domain in daily use, and those of a held domain.

mod disaster;
mod page;
mod row;
mod rows;
pub mod signed_call;
mod site;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};

use regex::Regex;

use self::disaster::Disaster;
use self::row::{Phase, Probe, Row};
use self::site::Site;
use crate::commands::reference::repository;
use crate::harness::faults;
use crate::harness::files::read_tree;

macro_rules! test_columns {
    ($($module:ident: $disaster:ident,)*) => {$(
        mod $module {
            #[test]
            #[ignore = "long: a further fault"]
            fn meets_a_domain_in_use_as_the_table_says() {
                super::observe_domain_in_use(super::Column::new(super::Disaster::$disaster));
            }

            #[test]
            #[ignore = "long: a further fault"]
            fn meets_a_held_domain_as_the_table_says() {
                super::observe_held_domain(super::Column::new(super::Disaster::$disaster));
            }
        }
    )*};
}

test_columns! {
    restore: Restore,
    recovery: Recovery,
    promotion: Promotion,
    stolen_node: StolenNode,
    new_shares: NewShares,
}

/// The rows that no replay can show: they are about the audit entry of a use, a position in the old
/// audit log, or a domain without a repository.
const NOT_REPLAYED: [&str; 4] = [
    "the keys of earlier audit entries",
    "how far the audit log is shipped",
    "keys that wait for the key journal",
    "the last backup, for restart readiness",
];

#[test]
#[ignore = "long: a further fault"]
fn a_restore_replays_the_rows_of_a_domain_in_use() {
    observe_domain_in_use(Column { is_replayed: true, ..Column::new(Disaster::Restore) });
}

#[test]
#[ignore = "long: a further fault"]
fn a_restore_replays_the_rows_of_a_held_domain() {
    observe_held_domain(Column { is_replayed: true, ..Column::new(Disaster::Restore) });
}

/// The rows of records and credentials come from exhaustive matches. A task has only a name.
#[test]
fn each_background_task_has_a_row() {
    let start = r#"(?:(?:\.(?:keep_running|every|once|listen)|tasks\.require)\(|const NAME: &'static str =)\s*([^,;]+)[,;]"#;
    let start = Regex::new(start).unwrap();
    let mut started = BTreeSet::new();
    for (path, bytes) in read_tree(&repository().join("crates/server/src")) {
        if path.ends_with("src/tasks.rs") {
            continue;
        }
        for found in start.captures_iter(&String::from_utf8(bytes).unwrap()) {
            let argument = &found[1];
            started.insert(argument.split('"').nth(1).unwrap_or(argument).to_owned());
        }
    }
    let listed = rows::jobs().into_iter().flat_map(|job| job.tasks);
    assert_eq!(started, listed.map(|name| (*name).to_owned()).collect());
}

fn observe_domain_in_use(mut column: Column) {
    if !conclave_hsm_faults::softhsm::ready() {
        return;
    }
    let mut site = Site::in_use();
    column.prepare_and_copy(&mut site, &[Phase::InUse, Phase::Relinked]);
    column.prepare(&mut site, &[Phase::AfterCopy]);
    // The other disasters undo that the last rows have turned the journal off.
    if matches!(column.disaster, Disaster::StolenNode | Disaster::NewShares) {
        site.run("backup journal set follow");
    }
    column.disaster.strike(&mut site);
    site.start_other_domain();
    column.judge(&mut site, Phase::InUse);
    column.judge(&mut site, Phase::AfterCopy);
    site.link();
    column.judge(&mut site, Phase::Relinked);
    column.assert_matches_table();
}

fn observe_held_domain(mut column: Column) {
    if !faults::ready() {
        return;
    }
    let mut site = Site::with_hsms_and_a_clock(column.is_replayed);
    Disaster::Recovery.take_copy(&mut site);
    disaster::recover(&mut site, "--hold-clients");
    site.regrow();
    site.said.clear();

    column.prepare_and_copy(&mut site, &[Phase::Later, Phase::Regrown, Phase::Held]);
    column.disaster.strike(&mut site);
    column.judge(&mut site, Phase::Held);
    site.run("recover admit-clients");
    site.regrow();
    column.judge(&mut site, Phase::Regrown);
    site.pass_eight_days();
    column.judge(&mut site, Phase::Later);
    column.assert_matches_table();
}

/// The cells of one disaster.
struct Column {
    disaster: Disaster,
    /// Whether the backup is older than all rows, so that only the key journal has them.
    is_replayed: bool,
    prepared: Vec<(Row, Probe)>,
    differences: String,
}

impl Column {
    fn new(disaster: Disaster) -> Self {
        Self { disaster, is_replayed: false, prepared: Vec::new(), differences: String::new() }
    }

    fn prepare_and_copy(&mut self, site: &mut Site, phases: &[Phase]) {
        if !self.is_replayed {
            self.prepare(site, phases);
            return self.disaster.take_copy(site);
        }
        site.run("backup journal set follow");
        site.wait_for_journal().unwrap();
        self.disaster.take_copy(site);
        self.prepare(site, phases);
        site.wait_for_journal().unwrap();
    }

    fn prepare(&mut self, site: &mut Site, phases: &[Phase]) {
        for phase in phases {
            for row in rows::all().filter(|row| row.phase == *phase) {
                if self.is_replayed && NOT_REPLAYED.contains(&row.label) {
                    continue;
                }
                let probe = self.survive_panic(row.label, || {
                    // No other column shows that the probe of such a row can succeed.
                    if !row.fates.iter().any(|fate| fate.survives) {
                        let probe = (row.prepare)(site);
                        assert_eq!(probe(site), Ok(()), "{}, without a disaster", row.label);
                    }
                    (row.prepare)(site)
                });
                self.prepared.extend(probe.map(|probe| (row, probe)));
            }
        }
    }

    fn judge(&mut self, site: &mut Site, phase: Phase) {
        let due: Vec<_> = self.prepared.extract_if(.., |(row, _)| row.phase == phase).collect();
        for (row, probe) in due {
            let fate = row.fates[self.disaster as usize];
            let Some(seen) = self.survive_panic(row.label, || probe(site)) else { continue };
            eprintln!("{}: {seen:?}", row.label);
            if seen.is_ok() != fate.survives {
                writeln!(self.differences, "{}: {seen:?}", row.label).unwrap();
            }
            if let Some(remedy) = fate.remedy.filter(|remedy| !site.has_said(remedy.words)) {
                writeln!(self.differences, "{}: nobody says {:?}", row.label, remedy.words)
                    .unwrap();
            }
        }
    }

    /// Counts a panic as a difference, so that one run reports all rows.
    fn survive_panic<T>(&mut self, label: &str, step: impl FnOnce() -> T) -> Option<T> {
        let result = catch_unwind(AssertUnwindSafe(step)).ok();
        if result.is_none() {
            writeln!(self.differences, "{label}: has panicked").unwrap();
        }
        result
    }

    fn assert_matches_table(self) {
        assert!(self.prepared.is_empty(), "a phase was not judged");
        let differences = self.differences;
        assert!(differences.is_empty(), "these cells differ from the table:\n{differences}");
    }
}
