//! The variables and files that say how to reach a cluster. The command line and
//! [`Client::from_env`](crate::Client::from_env) share them. Not part of the stable interface.

pub mod profiles;
pub mod recovery_file;
pub mod session_file;
pub mod tls_files;
pub mod variables;

use std::io;
use std::path::PathBuf;

use conclave_input::InputError;

/// Why a file of settings is unusable.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum SettingsFileError {
    #[error("cannot open {}: {source}; check the path and its permissions", path.display())]
    Open { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Input(#[from] InputError),
    /// The content is wrong. The message names the file.
    #[error("{0}")]
    Invalid(String),
}
