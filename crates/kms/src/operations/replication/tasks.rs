//! Writes the tasks of a link: one record for each key that the other domain must hear about.
//!
//! A task holds no state of the key, so many changes share one task, and a message always has the
//! newest state. A *full pass* is a task too, which writes tasks for all keys of the link.

use conclave_crypto::Secret;
use conclave_proto::record;
use conclave_store::{Kind, RecordId};
use prost::Message;

use crate::engine::reads::key_record_id;
use crate::model::replication::{KeyCopy, Replication};
use crate::operations::prelude::*;

/// The tasks that a step of a pass writes, within the store's limits on guards and writes.
const PASS_TASKS_MAX: usize = 48;
/// The records of multi-region keys that a step of a pass decrypts.
const PASS_READS_MAX: usize = 500;
/// The ids that a step of a pass visits. An id shows whether the key is a multi-region key.
const PASS_IDS_MAX: usize = 10_000;

/// Writes the task of `key` for `target`. A task that waits keeps its age, and its order to create
/// the same copy.
pub(super) fn put_task(
    txn: &mut TxnBuilder<'_>,
    key: KeyId,
    target: &KeyCopy,
    create: Option<record::NewReplica>,
) -> Result<(), DecideError> {
    let record = txn.reads.task_record_id(&target.domain, Some(key));
    let (old, to) = (txn.reads.task(record)?, Some(target.to_record()));
    let task = record::SyncTask {
        key_id: key.bytes().to_vec(),
        since_ms: old.as_ref().map_or(txn.now_ms, |old| old.since_ms),
        create: create.or(old.filter(|old| old.target == to).and_then(|old| old.create)),
        target: to,
        nonce: random_number(txn),
        ..Default::default()
    };
    write_task(txn, &target.domain, record, &task);
    Ok(())
}

/// Tells all other copies that our copy is destroyed, since any of them may be the primary by now.
pub(crate) fn announce_destruction(
    txn: &mut TxnBuilder<'_>,
    key: KeyId,
    copies: &Replication,
) -> Result<(), DecideError> {
    for target in copies.other_copies() {
        if target.domain != txn.domain.name && txn.reads.counts(target)? {
            let task = record::SyncTask {
                key_id: key.bytes().to_vec(),
                target: Some(target.to_record()),
                nonce: random_number(txn),
                since_ms: txn.now_ms,
                destroyed_copy: Some(copies.copy_id.0),
                ..Default::default()
            };
            let record = txn.reads.task_record_id(&target.domain, Some(key));
            write_task(txn, &target.domain, record, &task);
        }
    }
    Ok(())
}

/// Starts a full pass for `domain`, or starts a running pass again.
pub(crate) fn start_pass(txn: &mut TxnBuilder<'_>, domain: &str) {
    let target = record::KeyCopy { domain: domain.to_owned(), ..Default::default() };
    let task =
        record::SyncTask { target: Some(target), since_ms: txn.now_ms, ..Default::default() };
    let record = txn.reads.task_record_id(domain, None);
    write_task(txn, domain, record, &task);
}

/// Writes the tasks for the next keys of a pass, and returns their number.
///
/// The keys need no guards. The view has the record of the pass, and so every earlier change. A
/// later change of a key writes its own task.
pub(super) fn continue_pass(
    txn: &mut TxnBuilder<'_>,
    domain: &str,
    record: RecordId,
    mut pass: record::SyncTask,
) -> Result<usize, DecideError> {
    let after = pass.pass_after.as_slice().try_into().ok().map(KeyId::new).map(key_record_id);
    let (page, mut has_more) = txn.reads.unguarded_page(Kind::Key, after.as_ref(), PASS_IDS_MAX);
    let (mut read, mut written) = (0, 0);
    for key in page {
        if read == PASS_READS_MAX || written == PASS_TASKS_MAX {
            has_more = true;
            break;
        }
        pass.pass_after = key.id().to_vec();
        if !KeyId::new(*key.id()).is_multi_region() {
            continue;
        }
        read += 1;
        let key = txn.reads.unguarded_key_tags(key)?;
        let mut targets = key.copies.iter().flat_map(Replication::task_targets);
        if let Some(target) = targets.find(|copy| copy.domain == domain) {
            put_task(txn, key.id, target, None)?;
            written += 1;
        }
    }
    match has_more {
        true => write_task(txn, domain, record, &pass),
        false => txn.delete(record),
    }
    Ok(written)
}

pub(super) fn write_task(
    txn: &mut TxnBuilder<'_>,
    domain: &str,
    record: RecordId,
    task: &record::SyncTask,
) {
    let link = txn.reads.link_record_id(domain);
    txn.put_child(link, record, &Secret::from_vec(task.encode_to_vec()));
}

/// A random number other than 0.
pub(super) fn random_number(txn: &mut TxnBuilder<'_>) -> u64 {
    let mut bytes = [0; 8];
    txn.entropy.fill(&mut bytes);
    u64::from_be_bytes(bytes).max(1)
}
