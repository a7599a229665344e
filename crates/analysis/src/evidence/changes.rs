//! The changes of a period, sorted into tables by the class of their action.

use conclave_audit::action::{AuditAction, Class};
use conclave_audit::annotation::{is_annotation, is_result};
use conclave_audit::parameters::{EFFECT, Step, parameter};
use conclave_proto::audit::{Entry, Outcome};

use crate::change_list::is_change;
use crate::table::Table;
use crate::text::utc;

/// A fold over the entries of the period. Each list has the oldest change first.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) keys: Vec<ChangeRow>,
    pub(super) rights: Vec<ChangeRow>,
    pub(super) custody: Vec<ChangeRow>,
}

pub(super) struct ChangeRow {
    time_ms: u64,
    resources: Vec<String>,
    action: String,
    details: String,
    principal: String,
    index: u64,
}

impl Changes {
    pub(super) fn add(&mut self, index: u64, entry: &Entry) {
        let change = || ChangeRow::new(index, entry);
        match Class::of(&entry.action) {
            _ if !may_have_effect(entry) => {}
            Class::ChangesKey | Class::MovesKey => self.keys.push(change()),
            Class::ChangesRights | Class::Unknown => self.rights.push(change()),
            Class::ChangesCustody => self.custody.push(change()),
            Class::ReplacesState => {
                self.rights.push(change());
                self.custody.push(change());
            }
            // The report sums these, or has chapters for them.
            Class::UsesKey | Class::Decrypts | Class::Authenticates | Class::CopiesKeys => {}
            Class::Reads | Class::Operates | Class::Routine => {}
        }
    }
}

impl ChangeRow {
    fn new(index: u64, entry: &Entry) -> Self {
        let parameters = entry.parameters.iter().filter(|it| !is_annotation(it) || is_result(it));
        let details: Vec<_> = parameters.map(|it| format!("{}={}", it.name, it.value)).collect();
        // The parameters name an alias too.
        let resources = entry.resources.iter().filter(|arn| !arn.contains(":alias/"));
        Self {
            time_ms: entry.time_ms,
            resources: resources.cloned().collect(),
            action: entry.action.clone(),
            details: details.join(", "),
            principal: entry.principal.clone(),
            index,
        }
    }

    /// The newest change first. `name` words a resource.
    pub(super) fn to_table(title: &str, changes: &[Self], name: impl Fn(&str) -> String) -> Table {
        let rows = changes.iter().rev().map(|it| {
            [
                utc(it.time_ms),
                it.resources.iter().map(|resource| name(resource)).collect::<Vec<_>>().join(", "),
                it.action.clone(),
                it.details.clone(),
                it.principal.clone(),
                it.index.to_string(),
            ]
        });
        Table::new(title, ["TIME", "OF", "ACTION", "DETAILS", "PRINCIPAL", "ENTRY"], rows)
    }
}

/// Leaves out denials, refusals without an effect, and the steps that only ask.
fn may_have_effect(entry: &Entry) -> bool {
    match AuditAction::of(entry) {
        _ if entry.outcome() != Outcome::Success => parameter(entry, EFFECT).is_some(),
        Some(AuditAction::SynchronizeMultiRegionKey) => is_change(entry),
        _ => !matches!(Step::of(entry), Some(Step::Begin | Step::Check)),
    }
}
