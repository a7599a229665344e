//! Decides which objects behind delete markers count.
//!
//! An attacker hides the newest objects, to undo a revocation. But the retention leaves markers too,
//! and its objects have material that somebody may have deleted since. Operators also delete objects
//! of another history, to give their keys up. In both cases, a later backup exists.

use conclave_planted_bugs::Bug;

use super::object::{JournalObject, ObjectName};
use super::problem::JournalFault;
use super::read::{HiddenUse, Journal};
use crate::manifest::Manifest;

/// A state of the domain that objects may continue.
#[derive(Clone, Copy, Debug)]
pub struct JournalStart {
    /// Names the history.
    pub recovery_ms: u64,
    /// The state has all changes up to this log index.
    pub log_index: u64,
}

impl Journal {
    /// Drops each hidden object, unless it is later than all `backups`, or continues `start` without a
    /// gap. Each backup comes with its recovery time.
    pub fn select_hidden(&mut self, backups: &[(u64, &Manifest)], start: Option<JournalStart>) {
        let is_superseded = |object: &JournalObject| {
            backups.iter().any(|(recovery_ms, backup)| match *recovery_ms == object.recovery_ms {
                true => backup.log_index >= object.name.log_index,
                false => backup.checkpoint.time_ms >= object.time_ms,
            })
        };
        let reached = start.map(|start| (start.recovery_ms, self.find_reached_index(start)));
        let continues = |object: &JournalObject| {
            reached.is_some_and(|(recovery_ms, log_index)| {
                object.recovery_ms == recovery_ms
                    && object.span.is_some()
                    && object.name.log_index <= log_index
            })
        };
        let mut hidden = std::mem::take(&mut self.hidden);
        self.objects.retain(|object| {
            if hidden.remove(&object.name).is_none() {
                return true;
            }
            let allowed = match is_superseded(object) && !Bug::HiddenObjectSalvaged.is_active() {
                false => HiddenUse::Any,
                true if continues(object) => HiddenUse::Replay,
                true => return false,
            };
            self.hidden.insert(object.name, allowed);
            true
        });

        // The rest of `hidden` was not read. Operators delete a damaged object on purpose.
        let newest = backups.iter().map(|(_, backup)| backup.log_index).max();
        let floor = start.map(|start| start.log_index).or(newest).unwrap_or(0);
        self.problems.retain(|problem| {
            let name = ObjectName::parse(&problem.object).filter(|name| hidden.contains_key(name));
            let Some(name) = name else { return true };
            let may_be_intact = matches!(
                problem.fault,
                JournalFault::Unreadable(_) | JournalFault::Unreachable(_) | JournalFault::Newer
            );
            may_be_intact && name.log_index > floor
                || self.objects.iter().any(|it| it.previous == Some(name))
        });
    }

    /// Drops the hidden objects that serve only for a replay.
    pub fn drop_replay_only(&mut self) {
        self.objects.retain(|it| self.hidden.get(&it.name) != Some(&HiddenUse::Replay));
    }

    /// The log index up to which the objects continue `start` without a gap.
    fn find_reached_index(&self, start: JournalStart) -> u64 {
        let own = self.objects.iter().filter(|it| it.recovery_ms == start.recovery_ms);
        let spans = own.filter_map(|it| Some((it.span.as_ref()?.after_index, it.name.log_index)));
        let mut spans = Vec::from_iter(spans);
        spans.sort_unstable();
        let mut reached = start.log_index;
        for (after_index, last_index) in spans {
            if after_index <= reached {
                reached = reached.max(last_index);
            }
        }
        reached
    }
}
