//! The changes in the audit archive that a recovery or a promotion from a disk undoes.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_analysis::change_list::{ChangeList, is_change};
use conclave_audit::Expectation;
use conclave_history::JournalSummary;
use conclave_proto::audit::Entry;
use conclave_server::recovery::SourceSummary;
use serde_json::{Value, json};

use super::saved_keys::drop_salvaged;
use crate::app::App;
use crate::error::CliError;
use crate::output::printable;
use crate::time::utc;

/// The list is advice, and the archive may have been lost together with the other nodes.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// What the archive has beyond a disk.
#[derive(Default)]
pub(crate) struct ArchivedChanges {
    /// By log index and position.
    entries: BTreeMap<(u64, u32), Entry>,
    /// The cluster time that the archive reaches. `None` if it does not continue the disk.
    until_ms: Option<u64>,
    failure: Option<String>,
}

impl ArchivedChanges {
    /// `None` if no archive is given.
    pub(crate) async fn read(app: &App, source: &SourceSummary) -> Option<Self> {
        let mut changes = Self::default();
        changes.failure = match tokio::time::timeout(READ_TIMEOUT, changes.add(app, source)).await {
            Ok(Ok(false)) => return None,
            Ok(Ok(true)) => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some(format!("it has taken more than {} s", READ_TIMEOUT.as_secs())),
        };
        Some(changes)
    }

    /// Returns whether an archive is given.
    async fn add(&mut self, app: &App, source: &SourceSummary) -> Result<bool, CliError> {
        let key = app.audit_key().unwrap_or_else(|_| source.audit_key.clone());
        let Some(archive) = app.offline_archive(key).await? else { return Ok(false) };
        let end = Expectation { size: source.audit_size, hash: source.audit_head };
        let reading =
            archive.visit_later_summaries(&end, source.time_ms, &source.audit_key, |summary| {
                self.until_ms = self.until_ms.max(Some(summary.link.last_ms));
                for (place, entry) in summary.entries() {
                    if place.index >= end.size && is_change(entry) {
                        self.entries.insert((place.log_index, place.position), entry.clone());
                    }
                }
            });
        app.wait("reading the audit archive", reading).await?;
        Ok(true)
    }

    pub(crate) fn to_text(&self, journal: Option<&JournalSummary>) -> String {
        let list = self.list(journal).to_text();
        let mut text = match self.until_ms.map(utc) {
            None if self.failure.is_some() => String::new(),
            None => "\nThe audit archive has nothing that continues this source, so it shows no undone change.\n".to_owned(),
            Some(until) if list.is_empty() => format!("\nUntil {until}, the audit archive shows no further undone change.\n"),
            Some(until) => format!("\nUntil {until}, the audit archive shows these undone changes:\n{list}"),
        };
        if let Some(reason) = self.failure.as_deref().map(printable) {
            text += &format!("\nWARNING: The audit archive was not read to its end: {reason}\n");
        }
        text
    }

    pub(crate) fn to_json(&self, journal: Option<&JournalSummary>) -> Value {
        json!({
            "known_until": self.until_ms.map(utc),
            "undone": self.list(journal).to_json(),
            "failure": self.failure,
        })
    }

    /// Leaves out what the journal replays, salvages or has listed itself.
    fn list(&self, journal: Option<&JournalSummary>) -> ChangeList {
        let saved = journal.into_iter().flat_map(|journal| {
            let replayed = journal.replay.iter().flat_map(|replay| replay.changes.keys());
            let listed = journal.left_out.iter().filter(|(_, entry)| entry.is_some());
            replayed.chain(listed.map(|(revision, _)| revision))
        });
        let mut entries: BTreeMap<_, _> = self.entries.iter().collect();
        for revision in saved {
            entries.remove(&(revision.log_index.0, revision.position));
        }
        let mut list = ChangeList::default();
        entries.into_values().for_each(|entry| list.add(entry));
        journal.inspect(|journal| drop_salvaged(&mut list, journal));
        list
    }
}
