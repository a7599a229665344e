//! A data directory of format 1: its files, its Raft log, its state machine and its keys.

mod audit;
mod files;
pub(crate) mod keyring;
pub(crate) mod log;
pub(crate) mod snapshot;
pub(crate) mod state;

use std::io;
use std::path::Path;

use conclave_audit::export::{Header, Line};
use conclave_audit::{Checkpoint, Head, Origin, VerifierKey};
use conclave_proto::audit::ChainEntry;
use conclave_proto::raft::{Entry, LogId};
use conclave_proto::record::{Domain, DomainKeys, Members, OperatorKey};
use conclave_proto::store::Command;
use conclave_store::{Kind, RecordId};
use prost::Message;
use zeroize::Zeroizing;

use self::files::DomainFolder;
use self::keyring::OldKeyring;
use self::log::Log;
use self::state::State;
use crate::error::MigrateError;

/// A node took a snapshot at least every 256 MB, and kept few entries before the snapshot.
const LOG_SEGMENTS_MAX: usize = 256;

/// The facts about a disk that need no key.
#[derive(Debug, Clone)]
pub struct DiskSummary {
    /// The name, the account and the cluster, which the new domain keeps, and the old id.
    pub domain: Domain,
    /// The node that wrote the disk.
    pub node: String,
    /// The names of all old nodes.
    pub members: Vec<String>,
    /// The log index of the snapshot, if any.
    pub snapshot_index: Option<u64>,
    /// The last entry of the Raft log.
    pub last: LogId,
    /// Later entries may or may not be committed. The migration keeps these entries, because a
    /// client may have got a success for them.
    pub committed_index: u64,
    /// Whether the log ends in an interrupted write, which the node never acknowledged.
    pub has_unfinished_write: bool,
    /// Cluster time of the last entry, in milliseconds since 1970.
    pub time_ms: u64,
    /// The end of the audit log.
    pub audit_head: Head,
}

/// An entry of the old audit log, for the operators' review.
#[derive(Debug, Clone)]
pub struct AuditedAction {
    /// Cluster time, in milliseconds since 1970.
    pub time_ms: u64,
    /// Such as `CreateKey`.
    pub action: String,
    /// The caller.
    pub principal: String,
    /// ARNs, or other names.
    pub resources: Vec<String>,
}

/// The state on an old disk. No node can start on the disk until the drop.
pub struct OldDisk {
    folder: DomainFolder,
    state: State,
    audit_at_snapshot: Head,
    summary: DiskSummary,
}

/// An old disk with its keys.
pub struct UnlockedDisk {
    disk: OldDisk,
    pub(crate) keyring: OldKeyring,
    audit_key: VerifierKey,
}

impl OldDisk {
    /// Replays the data directory of a stopped node, without a write.
    ///
    /// # Errors
    /// If the directory is in use, damaged, or not of format 1.
    pub fn read(data_dir: &Path) -> Result<Self, MigrateError> {
        let folder = DomainFolder::lock(data_dir)?;
        let snapshot_file = folder.numbered("snapshot", "snap")?.pop();
        let log = read_log(&folder, snapshot_file.as_ref().map_or(0, |(index, _)| *index))?;
        let (mut state, snapshot) = match &snapshot_file {
            None => (State::new(Head::genesis(&folder.domain_id)), None),
            Some((index, path)) => {
                let damaged = MigrateError::damaged(path);
                let file = files::read(path, files::SNAPSHOT)?;
                let (state, last) = snapshot::parse(&file, &folder.domain_id).map_err(&damaged)?;
                if last.index != *index {
                    return Err(damaged("the file was renamed".to_owned()));
                }
                (state, Some(last))
            }
        };
        let audit_at_snapshot = state.head.clone();
        let (committed_index, has_unfinished_write) =
            (log.committed_index, log.has_unfinished_batch);
        let tail = log.into_tail(snapshot).map_err(MigrateError::damaged(&folder.path))?;
        replay(&mut state, &tail).map_err(MigrateError::damaged(&folder.path))?;
        let members: Members = public_record(&state, Kind::Members, "Members")?;
        let snapshot_index = snapshot.map(|id| id.index);
        let summary = DiskSummary {
            domain: public_record(&state, Kind::Domain, "Domain")?,
            node: folder.identity.name.clone(),
            members: members.members.into_iter().map(|member| member.name).collect(),
            snapshot_index,
            last: tail.last().map_or(snapshot, |entry| entry.log_id).unwrap_or_default(),
            committed_index: committed_index.max(snapshot_index.unwrap_or(0)),
            has_unfinished_write,
            time_ms: state.time_ms,
            audit_head: state.head.clone(),
        };
        Ok(Self { folder, state, audit_at_snapshot, summary })
    }

    /// Verifies the hash chain of the whole audit log.
    ///
    /// # Errors
    /// If the audit log is damaged, or does not fit the Raft log.
    pub fn verify_audit(&mut self) -> Result<(), MigrateError> {
        let applied_index = self.read_chain(|_| Ok(()))?;
        self.summary.committed_index = self.summary.committed_index.max(applied_index);
        Ok(())
    }

    /// The facts that need no key.
    pub fn summary(&self) -> &DiskSummary {
        &self.summary
    }

    /// Decrypts the domain's keys with k operator shares.
    ///
    /// # Errors
    /// If the shares do not fit, or the keys on the disk are not of the shares' domain.
    pub fn unlock(self, shares: &[Zeroizing<String>]) -> Result<UnlockedDisk, MigrateError> {
        let operators: OperatorKey = public_record(&self.state, Kind::OperatorKey, "OperatorKey")?;
        let wraps: DomainKeys = public_record(&self.state, Kind::DomainKeys, "DomainKeys")?;
        let domain = self.folder.domain_id;
        let keyring = OldKeyring::open(domain, (&operators, &wraps), &self.state, shares)?;
        let public = keyring.audit_signing_key()?.verifying_key();
        let audit_key = VerifierKey::new(self.origin()?.as_str(), public);
        let audit_key = audit_key.map_err(|_| MigrateError::NotInitialized("Domain"))?;
        Ok(UnlockedDisk { disk: self, keyring, audit_key })
    }

    fn origin(&self) -> Result<Origin, MigrateError> {
        let Domain { cluster, name, .. } = &self.summary.domain;
        Origin::new(cluster, name).map_err(|_| MigrateError::NotInitialized("Domain"))
    }

    fn read_chain(
        &self,
        take: impl FnMut(&ChainEntry) -> Result<(), MigrateError>,
    ) -> Result<u64, MigrateError> {
        audit::read_chain(&self.folder, (&self.audit_at_snapshot, &self.state), take)
    }
}

impl UnlockedDisk {
    /// The facts that need no key.
    pub fn summary(&self) -> &DiskSummary {
        &self.disk.summary
    }

    /// The key that verifies the old audit log.
    pub fn audit_key(&self) -> &VerifierKey {
        &self.audit_key
    }

    /// The last action that has changed a record. `None` if the action precedes the snapshot.
    pub fn last_change(&self) -> Option<AuditedAction> {
        self.changes_after(0).next_back()
    }

    /// The changes of records that may not be committed.
    pub fn uncertain_changes(&self) -> Vec<AuditedAction> {
        self.changes_after(self.summary().committed_index).collect()
    }

    /// Writes the whole old audit log as an export, signed with the old audit key. `path` names
    /// `out` in errors.
    ///
    /// # Errors
    /// If the log is damaged, or a write fails.
    pub fn export_audit(&self, out: &mut dyn io::Write, path: &Path) -> Result<(), MigrateError> {
        let disk = &self.disk;
        let mut write =
            |line: Line| out.write_all(&line.encode()).map_err(MigrateError::io("write", path));
        write(Line::Header(Header::whole(self.audit_key.clone(), disk.folder.domain_id)))?;
        disk.read_chain(|chain_entry| match self.keyring.decrypt_entry(chain_entry) {
            Some(entry) => write(Line::Entry(Box::new(entry))),
            None => Err(MigrateError::AuditDamaged {
                path: disk.folder.path.join("audit"),
                cause: format!("entry {} cannot be decrypted", chain_entry.index),
            }),
        })?;
        let checkpoint = Checkpoint::of(disk.origin()?, &disk.state.head, disk.state.time_ms);
        write(Line::Checkpoint(checkpoint.sign(&self.keyring.audit_signing_key()?)))
    }

    pub(crate) fn state(&self) -> &State {
        &self.disk.state
    }

    fn changes_after(&self, log_index: u64) -> impl DoubleEndedIterator<Item = AuditedAction> {
        let changes = self.disk.state.replayed.iter().filter(|replayed| replayed.has_writes);
        let entries = changes.map(|replayed| &replayed.chain_entry);
        entries.filter(move |it| it.log_index > log_index).map(|chain_entry| {
            let entry = self.keyring.decrypt_entry(chain_entry).map(|it| it.entry);
            let entry = entry.unwrap_or_else(|| conclave_proto::audit::Entry {
                action: "an unreadable action".to_owned(),
                ..Default::default()
            });
            AuditedAction {
                time_ms: chain_entry.time_ms,
                action: entry.action,
                principal: entry.principal,
                resources: entry.resources,
            }
        })
    }
}

fn read_log(folder: &DomainFolder, keep_from: u64) -> Result<Log, MigrateError> {
    let (dir, segments) = (folder.path.join("raft"), folder.numbered("raft", "seg")?);
    let damaged = MigrateError::damaged(&dir);
    let Some((first, _)) = segments.first().filter(|_| segments.len() <= LOG_SEGMENTS_MAX) else {
        let count = segments.len();
        return Err(damaged(format!("the log has {count} segments, not 1 to {LOG_SEGMENTS_MAX}")));
    };
    let mut log = Log::new(&folder.domain_id, folder.identity.raft_id, keep_from);
    for (offset, (number, path)) in (0..).zip(&segments) {
        let number = u32::try_from(*number).ok().filter(|_| number - first == offset);
        let number = number.ok_or_else(|| damaged("a segment is missing".to_owned()))?;
        let file = files::read(path, files::SEGMENT)?;
        if let Some(found) = log::format_of(&file).filter(|found| *found != 1) {
            return Err(MigrateError::OtherFormat { path: dir.clone(), found });
        }
        log.push_segment(number, &file).map_err(MigrateError::damaged(path))?;
    }
    Ok(log)
}

pub(crate) fn replay(state: &mut State, entries: &[Entry]) -> Result<(), String> {
    for entry in entries.iter().filter(|entry| entry.has_command) {
        let index = entry.log_id.map_or(0, |id| id.index);
        let command = Command::decode(entry.command.clone()).map_err(|error| error.to_string());
        let applied = command.and_then(|command| state.apply(index, &command));
        applied.map_err(|cause| format!("log entry {index}: {cause}"))?;
    }
    Ok(())
}

fn public_record<M: Message + Default>(
    state: &State,
    kind: Kind,
    name: &'static str,
) -> Result<M, MigrateError> {
    let record = state.records.get(&RecordId::singleton(kind).to_bytes());
    record.and_then(|it| M::decode(&*it.blob).ok()).ok_or(MigrateError::NotInitialized(name))
}
