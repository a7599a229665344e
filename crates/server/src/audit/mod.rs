//! The audit log of a node: listings and exports for auditors, shipping to a SIEM, and archiving.
//! `execute` writes the entries.

pub(crate) mod archive;
mod archive_files;
mod archive_list;
pub(crate) mod archiver;
pub(crate) mod cursors;
pub(crate) mod export;
pub(crate) mod index;
mod limits;
pub(crate) mod list;
pub(crate) mod read;
pub(crate) mod reader;
pub(crate) mod shipping;
pub(crate) mod signer;
