//! Errors in the data directory.

use std::io;
use std::path::{Path, PathBuf};

/// Why a data folder cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The system returned an error.
    #[error("{path}: {source}")]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// Another process uses the folder.
    #[error(
        "{path} is in use by another process; end that one, or give this node a folder of its own"
    )]
    InUse {
        /// The folder.
        path: PathBuf,
    },
    /// Conclave makes no links, and files behind one would be deleted or overwritten for others.
    #[error(
        "{path} is a link, or has another name: somebody changed this disk, and the node must be replaced. If you copied the folder yourself, copy the files instead of linking them"
    )]
    Link {
        /// The file or folder.
        path: PathBuf,
    },
    /// The content of a file is damaged.
    #[error(
        "{path} is damaged ({reason}); restore the file, or remove the node from the cluster, empty its folder and add it anew"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The damage.
        reason: &'static str,
    },
    /// A recovery into this folder was not finished.
    #[error(
        "{path} holds a recovery that was not finished: run `conclave recover begin` again, or empty the folder"
    )]
    Unfinished {
        /// The folder.
        path: PathBuf,
    },
    /// The folder was recovered for another node.
    #[error(
        "{path} was recovered for node {owner}, and this one is {name}: start it with that node's configuration, or recover again with this one's"
    )]
    OtherNode {
        /// The folder.
        path: PathBuf,
        /// The node that the folder belongs to.
        owner: String,
        /// The node that was started.
        name: String,
    },
    /// A path outside the data folder cannot be written.
    #[error("{1}; create this folder for the node's user, or set `{0}` in the configuration")]
    Setting(&'static str, Box<DataDirError>),
}

pub(super) fn damaged(path: &Path, reason: &'static str) -> DataDirError {
    DataDirError::Damaged { path: path.to_owned(), reason }
}

pub(super) fn io_at(path: &Path) -> impl FnOnce(io::Error) -> DataDirError + '_ {
    move |source| DataDirError::Io { path: path.to_owned(), source }
}
