//! What a node does about full disks, and what it tells the operators.
//!
//! Each replica keeps a *reserve* of disk space, and releases it when its disk is full. Once no
//! majority of the voters has space, the service is *restricted*: the reserves belong to the
//! commands that free the disks or protect the keys. `execute::restriction` enforces it.

pub(crate) mod actions;
pub(crate) mod report;
