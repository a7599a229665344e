//! The audit log archives itself.
//!
//! The archive is a directory, or under `scripts/with-bucket` a new prefix in a bucket of
//! SeaweedFS.

mod answers;
mod copies;
mod damage;
mod histories;
mod locations;
mod site;
mod small_disks;
mod teams;
