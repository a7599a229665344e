//! The audit log archives itself.
//!
//! The archive is a directory, or under `scripts/with-bucket` a new prefix in a bucket of
//! SeaweedFS.

mod answers;
mod damage;
mod histories;
mod site;
mod small_disks;
