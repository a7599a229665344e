//! Reads of links and their tasks. An older node stops at a guard on these records, so a caller
//! checks the feature level first, or has found a replicated key.

use conclave_proto::Feature;
use conclave_proto::record;
use conclave_store::{ChildSet, Kind, RecordId};
use prost::Message;

use super::{DOMAIN, Reads, misplaced};
use crate::engine::plan::DecideError;
use crate::model::key_ref::KeyId;
use crate::model::replication::{KeyCopy, Link};

/// The limit on links, removed links included. A change of the residency rules visits all links in
/// one transaction.
pub(crate) const LINKS_MAX: u32 = 32;

const LINKS: ChildSet = ChildSet::new(DOMAIN, Kind::Link);

impl Reads<'_> {
    pub(crate) fn link(&mut self, name: &str) -> Result<Option<Link>, DecideError> {
        self.link_at(self.link_record_id(name))
    }

    /// All links, sorted by name.
    pub(crate) fn links(&mut self) -> Result<Vec<Link>, DecideError> {
        let mut links = Vec::new();
        if self.has(Feature::Links)? {
            for record in self.children(LINKS, LINKS_MAX as usize) {
                links.extend(self.link_at(record)?);
            }
        }
        links.sort_by(|a, b| a.name().cmp(b.name()));
        Ok(links)
    }

    /// Whether the primary must wait for `copy`. A copy in a domain without a link counts, until
    /// operators say that the domain is gone.
    pub(crate) fn counts(&mut self, copy: &KeyCopy) -> Result<bool, DecideError> {
        Ok(self.link(&copy.domain)?.is_none_or(|link| link.counts(copy)))
    }

    pub(crate) fn has_room_for_link(&mut self) -> bool {
        self.has_room(LINKS, LINKS_MAX)
    }

    /// The Unix time in milliseconds of the last theft or recovery.
    pub(crate) fn theft_ms(&mut self) -> Result<u64, DecideError> {
        Ok(self.members_record()?.theft_ms)
    }

    /// Whether the last theft or recovery was a restore from a backup.
    pub(crate) fn is_restored(&mut self) -> Result<bool, DecideError> {
        let record::Members { theft_ms, recovery_point, .. } = self.members_record()?;
        Ok(theft_ms > 0 && recovery_point.is_some_and(|point| point.restore_ms == theft_ms))
    }

    fn members_record(&mut self) -> Result<record::Members, DecideError> {
        let record = RecordId::singleton(Kind::Members);
        self.guard(record);
        let blob = self.view.blob(&record)?.ok_or(DecideError::Vanished { record })?;
        record::Members::decode(&blob[..]).map_err(|_| misplaced(record))
    }

    pub(crate) fn task(
        &mut self,
        record: RecordId,
    ) -> Result<Option<record::SyncTask>, DecideError> {
        self.read_uncached(record)
    }

    /// A page of a link's tasks, in the order of their record ids.
    pub(crate) fn unguarded_tasks(
        &self,
        domain: &str,
        after: Option<&RecordId>,
        limit: usize,
    ) -> Result<Vec<(RecordId, record::SyncTask)>, DecideError> {
        let mut tasks = Vec::new();
        for record in self.view.children(&self.task_set(domain), after, limit) {
            tasks.extend(self.unguarded_message(record)?.map(|task| (record, task)));
        }
        Ok(tasks)
    }

    pub(crate) fn unguarded_task_count(&self, domain: &str) -> u32 {
        self.view.count(&self.task_set(domain))
    }

    pub(crate) fn unguarded_exists(&self, record: RecordId) -> bool {
        self.view.digest(&record).is_some()
    }

    pub(crate) fn link_record_id(&self, name: &str) -> RecordId {
        self.keyring.name_id(Kind::Link, self.first_account, name)
    }

    /// The task of `key` for `domain`, or without a key the full pass.
    pub(crate) fn task_record_id(&self, domain: &str, key: Option<KeyId>) -> RecordId {
        let key = key.map(|key| key.to_string()).unwrap_or_default();
        self.keyring.name_id(Kind::SyncTask, self.first_account, &format!("{domain}/{key}"))
    }

    fn link_at(&mut self, record: RecordId) -> Result<Option<Link>, DecideError> {
        let Some(stored) = self.read_uncached(record)? else { return Ok(None) };
        Ok(Some(Link::new(stored, self.theft_ms()?)))
    }

    fn task_set(&self, domain: &str) -> ChildSet {
        ChildSet::new(self.link_record_id(domain), Kind::SyncTask)
    }
}
