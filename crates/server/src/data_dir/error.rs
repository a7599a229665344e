//! Errors in the data directory.

use std::io;
use std::path::{Path, PathBuf};

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The system returned an error.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// Another process uses the directory.
    #[error(
        "{path} is in use by another process; stop that process, or set another data_dir for this node"
    )]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// A symbolic or hard link. Conclave creates no links, and following a link could delete or
    /// overwrite unrelated files.
    #[error(
        "{path} is a link (symbolic or hard): this disk was tampered with, and the node must be replaced. If you copied the directory yourself, copy the files instead of linking them"
    )]
    Link {
        /// The file or directory.
        path: PathBuf,
    },
    /// The content of a file is damaged.
    #[error(
        "{path} is damaged ({reason}); restore the file. Otherwise, if the other nodes have a quorum, move the data directory aside and run `conclave node replace`. Keep the directory: it may be the last copy of the domain"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The damage.
        reason: &'static str,
    },
    /// A part of a domain is missing.
    #[error(
        "{path} is missing; if it was only moved, put it back. Otherwise, if the other nodes have a quorum, move the data directory aside and run `conclave node replace`. Keep the directory: it may be the last copy of the domain"
    )]
    Missing {
        /// The file or directory.
        path: PathBuf,
    },
    /// A domain has appeared on the disk of a node that started without a domain.
    #[error(
        "{path} holds a domain already; restart the node to use that domain, or move the data directory aside"
    )]
    Occupied {
        /// The directory of the domain.
        path: PathBuf,
    },
    /// A recovery into this directory was not finished.
    #[error(
        "{path} holds an interrupted recovery: repeat the interrupted `conclave recover begin`, `backup restore` or `standby promote`. After a promotion, keep the directory: it also has the old files"
    )]
    Unfinished {
        /// The directory.
        path: PathBuf,
    },
    /// The directory was recovered for another node.
    #[error(
        "{path} was recovered for node {owner}, but this node is {name}: start with the configuration of {owner}, or recover again with the configuration of {name}"
    )]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// The owner of the directory.
        owner: String,
        /// The name of this node.
        name: String,
    },
    /// A path outside the data directory cannot be written.
    #[error("{1}; create this directory for the node's user, or set `{0}` in the configuration")]
    Setting(&'static str, Box<DataDirError>),
}

pub(super) fn damaged(path: &Path, reason: &'static str) -> DataDirError {
    DataDirError::Damaged { path: path.to_owned(), reason }
}

pub(super) fn io_at(path: &Path) -> impl FnOnce(io::Error) -> DataDirError + '_ {
    move |source| DataDirError::Io { path: path.to_owned(), source }
}
