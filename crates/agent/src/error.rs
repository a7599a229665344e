//! The reasons why the agent cannot use an address or a file.

use std::io;
use std::path::PathBuf;

use conclave_input::InputError;
use conclave_neighbour::NeighbourError;

/// An unusable address or file.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and fields")]
pub enum SetupError {
    #[error("cannot {verb} {path}: {source}; check the path and its permissions")]
    File { verb: &'static str, path: PathBuf, source: io::Error },
    #[error(transparent)]
    Input(#[from] InputError),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Unavailable(String),
}

impl SetupError {
    /// Whether a listener may open later with the same flags, such as when its directory is back.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::File { .. } | Self::Unavailable(_))
    }
}

impl From<NeighbourError> for SetupError {
    fn from(error: NeighbourError) -> Self {
        Self::Unavailable(match error {
            // Without the duration, the text stays the same and is logged once.
            NeighbourError::Hanging { name, .. } => format!("{name} does not answer"),
            NeighbourError::NoThread { .. } => error.to_string(),
        })
    }
}
