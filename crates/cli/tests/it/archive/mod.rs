//! The audit log archives itself.
//!
//! The archive is a directory, or with `CONCLAVE_ARCHIVE_BUCKET` a new prefix in that bucket of the
//! store on loopback that the variables `AWS_*` name. That store must allow anonymous deletions.

mod answers;
mod damage;
mod histories;
mod site;
mod small_disks;
