//! SearchKeys: returns a sorted and filtered page of the account's keys, after a ReadIndex.
//!
//! The search examines the outline of every key, keeps the first positions after the marker, and
//! then describes those keys. It takes as many turns as it needs, and the request keeps the progress
//! in between. Each turn is authorized again, and only the last one has a transaction.
//!
//! In the order of the ids, it begins at the marker and stops once the page is full.
//!
//! Every key is judged by the records of some moment during the call. The caller's own rights are
//! those of the commit: they have guards, and the search starts over when they change.

use std::collections::BTreeSet;
use std::fmt;

use conclave_store::RecordId;
use parking_lot::Mutex;
use prost::Message;

use super::filter::KeyFilter;
use super::sorting::{KeyOrder, Position};
use crate::engine::authorize::{DetailRights, KeyDetail};
use crate::engine::catalog::{Allowance, KeyOutline};
use crate::engine::reads::{RecordGuards, key_record_id};
use crate::model::key_state::UNAVAILABLE;
use crate::model::refusal::bounds::check_len;
use crate::operations::keys::describe_own_key;
use crate::operations::prelude::*;

/// A page ends once it has this size. A single key can have over 50 KiB of labels.
const PAGE_BYTES_MAX: usize = 1 << 20;
const NAMED_KEYS_MAX: usize = 100;
/// The ids that are listed at once.
const KEYS_PER_BATCH: usize = 256;
/// Sorting and filtering an outline costs a step for so many of its bytes.
const BYTES_PER_STEP: usize = 4;

pub(crate) struct SearchKeys {
    limit: PageLimit,
    order: KeyOrder,
    after: Option<Position>,
    /// Sorted. `None` for all keys of the account.
    named_keys: Option<Vec<KeyId>>,
    filter: KeyFilter,
    progress: Mutex<SearchProgress>,
}

#[derive(Default)]
struct SearchProgress {
    /// The caller's records when the search began.
    rights: RecordGuards,
    last_examined: Option<KeyId>,
    has_examined_all: bool,
    /// The first matches after the marker that are not on the page yet: at most one beyond the limit.
    next: BTreeSet<Position>,
    /// How many positions have left `next`, and the last of them.
    described: usize,
    last_described: Option<Position>,
    page_bytes: usize,
    page: v1::SearchKeysResponse,
}

/// What a search makes of a key.
enum Candidate {
    Match {
        is_described: bool,
    },
    Mismatch,
    /// The caller may not read what a filter asks about.
    Unsearched,
}

/// One turn of a search.
struct SearchTurn<'a, 'b> {
    search: &'a SearchKeys,
    txn: &'a mut TxnBuilder<'b>,
    rights: DetailRights,
    allowance: Allowance,
}

impl SearchKeys {
    pub(crate) fn parse(request: v1::SearchKeysRequest) -> Result<Self, Refusal> {
        let order = KeyOrder::parse(&request.sort, request.reverse)?;
        let after = match request.marker.as_str() {
            "" => None,
            marker => Some(order.parse_marker(marker).ok_or(Refusal::InvalidMarker)?),
        };
        let limit = PageLimit::parse(request.limit, 100, 1000)?;
        check_len("keyIds", request.key_ids.len(), 0, NAMED_KEYS_MAX, "")?;
        let ids: BTreeSet<_> = request.key_ids.iter().filter_map(|id| KeyId::parse(id)).collect();
        let named_keys = (!request.key_ids.is_empty()).then(|| Vec::from_iter(ids));
        let filter = KeyFilter::parse(request)?;
        Ok(Self { limit, order, after, named_keys, filter, progress: Mutex::default() })
    }
}

/// The filters and the progress contain tags and aliases.
impl fmt::Debug for SearchKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SearchKeys").field("limit", &self.limit).finish_non_exhaustive()
    }
}

impl Operation for SearchKeys {
    fn action(&self) -> Action {
        Action::SearchKeys
    }

    fn describe(&self, audit: &mut AuditFields<'_>) {
        audit.put("Limit", &self.limit.get().to_string());
        audit.put("Sort", self.order.field.name());
        if self.order.is_reversed {
            audit.put("Reverse", "true");
        }
        if let Some(after) = &self.after {
            audit.put("After", &after.id.to_string());
        }
        // As resources, the keys would get this listing into their histories.
        if let Some(named) = &self.named_keys {
            audit.put("KeyCount", &named.len().to_string());
        }
        self.filter.describe(audit);
    }
}

impl ReadOperation for SearchKeys {
    fn perform(&self, txn: &mut TxnBuilder<'_>) -> Result<Response, Abort> {
        let mut progress = self.progress.lock();
        let rights = txn.reads.guards_of_rights();
        if progress.rights != rights {
            *progress = SearchProgress { rights, ..SearchProgress::default() };
        }
        let may_list_aliases = txn.unguarded(|txn| -> Result<bool, Abort> {
            let rights = DetailRights::read(txn)?;
            let mut turn =
                SearchTurn { search: self, txn, rights, allowance: Allowance::of_turn() };
            turn.examine_keys(&mut progress)?;
            turn.describe_page(&mut progress)?;
            Ok(turn.rights.may_list_aliases)
        })?;
        // After a conflict, the next decision starts over.
        let SearchProgress { next, last_described, mut page, .. } = std::mem::take(&mut *progress);
        if self.order.is_by_id() {
            page.total = 0;
            page.unsearched = 0;
        }
        let last = last_described.filter(|_| !next.is_empty());
        Ok(Response::SearchKeys(v1::SearchKeysResponse {
            next_marker: last.map(|position| self.order.to_marker(&position)),
            aliases_hidden: !may_list_aliases,
            read_index: txn.reads.read_index(),
            ..page
        }))
    }
}

impl SearchTurn<'_, '_> {
    fn examine_keys(&mut self, progress: &mut SearchProgress) -> Result<(), Abort> {
        let is_by_id = self.search.order.is_by_id();
        let start = self.search.after.as_ref().filter(|_| is_by_id).map(|after| after.id);
        while !progress.has_examined_all {
            let (batch, has_more) = self.list_keys(progress.last_examined.or(start));
            for record in batch {
                if self.allowance.is_spent() {
                    return Err(Abort::NeedsTurn);
                }
                let id = KeyId::new(*record.id());
                if let Some(key) = self.txn.reads.unguarded_outline(id, &mut self.allowance)? {
                    self.examine(&key, progress)?;
                }
                progress.last_examined = Some(id);
                if is_by_id && progress.next.len() > self.search.limit.get() {
                    progress.has_examined_all = true;
                    return Ok(());
                }
            }
            progress.has_examined_all = !has_more;
        }
        Ok(())
    }

    /// The next keys to examine, in the order of their ids, and whether more follow.
    fn list_keys(&self, after: Option<KeyId>) -> (Vec<RecordId>, bool) {
        let reads = &self.txn.reads;
        let Some(named) = &self.search.named_keys else {
            return reads.unguarded_page_of_keys(after, KEYS_PER_BATCH);
        };
        let rest = named.iter().filter(|id| Some(**id) > after).map(|id| key_record_id(*id));
        (rest.filter(|key| reads.unguarded_belongs_to(self.txn.account(), key)).collect(), false)
    }

    fn examine(
        &mut self,
        key: &KeyOutline,
        progress: &mut SearchProgress,
    ) -> Result<(), DecideError> {
        let search = self.search;
        let position = match self.judge(key)? {
            Candidate::Match { is_described: true } => {
                search.order.position(key, self.rights.may_list_aliases)
            }
            Candidate::Match { is_described: false } => {
                search.order.position_of_undescribed(key.id)
            }
            Candidate::Mismatch => return Ok(()),
            Candidate::Unsearched => {
                progress.page.unsearched += 1;
                return Ok(());
            }
        };
        progress.page.total += 1;
        if search.after.as_ref().is_none_or(|after| position > *after) {
            progress.next.insert(position);
            if progress.next.len() > search.limit.get() + 1 {
                progress.next.pop_last();
            }
        }
        Ok(())
    }

    /// Asks for all rights before any filter, so that no count depends on a hidden detail.
    fn judge(&mut self, key: &KeyOutline) -> Result<Candidate, DecideError> {
        let search = self.search;
        let filter = &search.filter;
        self.allowance.spend(key.bytes() / BYTES_PER_STEP);
        let is_described = self.allows(KeyDetail::Metadata, key)?;
        if filter.is_empty() {
            return Ok(Candidate::Match { is_described });
        }
        if !is_described || filter.reads_aliases() && !self.rights.may_list_aliases {
            return Ok(Candidate::Unsearched);
        }
        for detail in filter.further_details() {
            if !self.allows(detail, key)? {
                return Ok(Candidate::Unsearched);
            }
        }
        let last_use_ms = if filter.reads_last_use() { self.last_use_ms(key.id) } else { None };
        let unknown_ms = match filter.reads_last_use() {
            // A client may be using a stored key that it has fetched long ago.
            true if self.txn.reads.unguarded_count_stored_keys(key.id) > 0 => Some(u64::MAX),
            true => self.txn.reads.uses_unknown_until_ms(key.created_ms)?,
            false => None,
        };
        let mut state = key.state;
        if let Some(of_key) = key.store.as_ref().filter(|_| state == KeyState::Enabled.name()) {
            let store = self.txn.reads.key_store(of_key.id)?;
            if !store.is_some_and(|it| it.is_connected && it.account == self.txn.account()) {
                state = UNAVAILABLE;
            }
        }
        Ok(match filter.matches(key, state, last_use_ms) && !filter.doubts_disuse(unknown_ms) {
            true => Candidate::Match { is_described },
            false => Candidate::Mismatch,
        })
    }

    fn describe_page(&mut self, progress: &mut SearchProgress) -> Result<(), Abort> {
        while progress.described < self.search.limit.get()
            && progress.page_bytes < PAGE_BYTES_MAX
            && let Some(id) = progress.next.first().map(|position| position.id)
        {
            if self.allowance.is_spent() {
                return Err(Abort::NeedsTurn);
            }
            if let Some(found) = self.describe(id)? {
                progress.page_bytes += found.encoded_len();
                progress.page.keys.push(found);
            }
            progress.described += 1;
            progress.last_described = progress.next.pop_first();
        }
        Ok(())
    }

    /// Judges the key again, because it may have changed since an earlier turn. Returns `None` if it
    /// is destroyed, or no longer matches.
    fn describe(&mut self, id: KeyId) -> Result<Option<v1::FoundKey>, DecideError> {
        let Some(key) = self.txn.reads.unguarded_outline(id, &mut self.allowance)? else {
            return Ok(None);
        };
        let Candidate::Match { is_described } = self.judge(&key)? else { return Ok(None) };
        let mut found = v1::FoundKey {
            key_id: id.to_string(),
            key_arn: self.txn.domain.key_arn(id),
            tags_hidden: !(is_described && self.allows(KeyDetail::Tags, &key)?),
            last_use_hidden: !(is_described && self.allows(KeyDetail::LastUse, &key)?),
            ..Default::default()
        };
        if !found.last_use_hidden {
            found.last_use_ms = self.last_use_ms(id);
        }
        if is_described {
            let stored = self.txn.reads.unguarded_key(id, &mut self.allowance)?;
            let mut metadata = describe_own_key(self.txn, &stored, key.aliases.to_vec())?;
            if found.tags_hidden {
                metadata.tags.clear();
            }
            if !self.rights.may_list_aliases {
                metadata.aliases.clear();
            }
            found.key_metadata = Some(metadata);
        }
        Ok(Some(found))
    }

    fn allows(&mut self, detail: KeyDetail, key: &KeyOutline) -> Result<bool, DecideError> {
        self.rights.allows(self.txn, detail, key, &mut self.allowance)
    }

    fn last_use_ms(&self, id: KeyId) -> Option<u64> {
        self.txn.reads.unguarded_last_use(id).map(|last| last.time.0)
    }
}
