//! The node's part of a backup. `conclave_backup` has the format and writes to the repository.
//!
//! `source` produces the data, and `record` notes a verified backup in the replicated state. Both
//! serve `conclave backup create` through `rpc`, and the node's own job in `schedule`.
//! `journal` saves the key versions between two backups, and adds them after a restore.
//! `access` opens the repository for both jobs, and checks its identity.
//! `later_history` notices a restored copy of the domain that writes to the same repository.

pub(crate) mod access;
pub(crate) mod journal;
pub(crate) mod later_history;
pub(crate) mod record;
pub(crate) mod schedule;
pub(crate) mod source;
