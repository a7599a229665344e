//! Joins objects into the *chain*: the unbroken sequence of changes that continues a state.
//!
//! Objects can overlap, because a leader repeats what its predecessor has not confirmed. They all have
//! committed changes, so they must agree. A difference means a forgery, and ends the chain.

use std::sync::Arc;

use conclave_pki::domain::DomainId;
use conclave_seal::OperatorKeyRecord;
use conclave_store::{SavedChange, State, public};

use super::object::{ChangeSpan, JournalObject, ObjectName};

/// The changes after a state.
#[derive(Debug)]
pub struct Chain {
    /// Oldest first.
    pub changes: Vec<Arc<SavedChange>>,
    /// The chain has every change up to this Raft log index.
    pub end_index: u64,
    /// The cluster time at `end_index`.
    pub end_ms: u64,
    /// The object that contradicts the state or another object.
    pub conflict: Option<ObjectName>,
    start_index: u64,
    start_ms: u64,
    start_checksum: u64,
    /// Each identity key, after the log index from which it signs.
    identities: Vec<(u64, DomainId)>,
}

impl Chain {
    /// Continues `state`, whose identity key has the id `identity`, with `objects` of its history.
    pub fn follow<'a>(
        state: &State,
        identity: DomainId,
        objects: impl IntoIterator<Item = &'a JournalObject>,
    ) -> Self {
        let start_index = state.applied().0;
        let mut chain = Self {
            changes: Vec::new(),
            end_index: start_index,
            end_ms: state.time().0,
            conflict: None,
            start_index,
            start_ms: state.time().0,
            start_checksum: state.checksum(),
            identities: vec![(0, identity)],
        };
        let later = objects.into_iter().filter(|object| object.name.log_index > start_index);
        let mut spans: Vec<_> = later.filter_map(|it| Some((it.span.as_ref()?, it))).collect();
        spans.sort_by_key(|(span, object)| (span.after_index, object.name));
        for (span, object) in spans {
            if span.after_index > chain.end_index {
                break;
            }
            // A node that was stolen before the last new shares must neither add nor block a change.
            if !object.signers.contains(&chain.identity_at(span.after_index)) {
                continue;
            }
            if !chain.add(object, span) {
                chain.cut_after(span.after_index);
                chain.conflict = Some(object.name);
                break;
            }
        }
        chain
    }

    /// The id of the identity key that was current after the log entry `log_index`.
    pub fn identity_at(&self, log_index: u64) -> DomainId {
        self.identities[self.identities.partition_point(|(since, _)| *since <= log_index) - 1].1
    }

    /// Drops the changes after `log_index`.
    pub fn cut_after(&mut self, log_index: u64) {
        self.end_index = log_index.clamp(self.start_index, self.end_index);
        self.changes.retain(|change| change.log_index() <= self.end_index);
        self.identities.retain(|(since, _)| *since <= self.end_index);
        self.end_ms = self.changes.last().map_or(0, |last| last.time.0).max(self.start_ms);
    }

    /// Returns whether the object agrees with the chain, and has the signature that its end requires.
    fn add(&mut self, object: &JournalObject, span: &ChangeSpan) -> bool {
        let after = span.after_index.max(self.start_index);
        let last = object.name.log_index.min(self.end_index);
        let known = || essential(&self.changes, after, last);
        let given = || essential(&span.changes, after, last);
        if known().count() != given().count()
            || !known().zip(given()).all(|(a, b)| a.agrees_with(b))
        {
            return false;
        }
        for change in span.changes.iter().filter(|it| it.log_index() > last) {
            if change.checksum_before
                != self.changes.last().map_or(self.start_checksum, |it| it.checksum)
            {
                return false;
            }
            if let Some(blob) = change.written_blob(public::OPERATOR_KEY.id) {
                let Ok(operator) = OperatorKeyRecord::parse(blob) else { return false };
                self.identities.push((change.log_index(), operator.identity.domain()));
            }
            self.changes.push(Arc::clone(change));
        }
        self.end_index = self.end_index.max(object.name.log_index);
        self.end_ms = self.end_ms.max(object.time_ms);
        [last, object.name.log_index]
            .iter()
            .all(|it| object.signers.contains(&self.identity_at(*it)))
    }
}

/// The essential changes after the log index `after`, up to `last`. A leader may lack the others.
fn essential(
    changes: &[Arc<SavedChange>],
    after: u64,
    last: u64,
) -> impl Iterator<Item = &Arc<SavedChange>> {
    let later = &changes[changes.partition_point(|it| it.log_index() <= after)..];
    later.iter().take_while(move |it| it.log_index() <= last).filter(|it| it.is_essential())
}
