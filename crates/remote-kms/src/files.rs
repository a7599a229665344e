//! Reads the small files with credentials and certificates.

use std::path::Path;

use conclave_input::{Input, InputError, Limit};
use conclave_neighbour::Neighbour;
use zeroize::Zeroizing;

use crate::error::KmsError;

const FILE_BYTES_MAX: usize = 1 << 20;
const FILE: Limit = Limit::new("a file with credentials", FILE_BYTES_MAX);

/// Runs `work`, which reads `path`, off the threads that serve requests, because a file system may hang.
pub(crate) async fn blocking<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> Result<T, KmsError> + Send + 'static,
) -> Result<T, KmsError> {
    let result = Neighbour::at("the seal's file", path).call(work).await;
    result.map_err(|error| KmsError::new(error.to_string()))?
}

/// Like [`read_text`], but refuses a file that every user can open.
pub(crate) fn read_private_text(path: &Path) -> Result<Zeroizing<String>, KmsError> {
    Input::open_private(path).and_then(|input| input.text(FILE)).map_err(unusable)
}

pub(crate) fn read_text(path: &Path) -> Result<Zeroizing<String>, KmsError> {
    conclave_input::read_text(path, FILE).map_err(unusable)
}

pub(crate) fn read_pem(path: &Path) -> Result<Zeroizing<String>, KmsError> {
    conclave_input::read_pem(path).map_err(unusable)
}

fn unusable(error: InputError) -> KmsError {
    KmsError::new(error.to_string())
}
