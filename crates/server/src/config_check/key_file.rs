//! Tries the key of the seal `file` on the node's stored share.

use conclave_seal::{SealId, SealKind, StoredShare};

use super::member::read_shares;
use crate::config::{Config, KeySource, Warnings};
use crate::data_dir::peek_domain;
use crate::node::start_error::StartError;

/// Whether a key file encrypts a share in the data directory. A new key must not take the place of
/// that file.
///
/// # Errors
/// If a share file is unreadable.
pub fn has_share_under_key_file(config: &Config) -> Result<bool, StartError> {
    let Some(dir) = peek_domain(&config.data_dir)? else { return Ok(false) };
    for (_, bytes) in dir.shares()? {
        if StoredShare::parse(&bytes)?.share.wrap.kind() == SealKind::File {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Refuses a key that the node needs and could not use.
pub(super) fn check_key_file(
    config: &Config,
    node: &str,
    warnings: &mut Warnings,
) -> Result<(), StartError> {
    // Credentials exist only inside the service.
    let Some(source @ KeySource::File(_)) = &config.seal.file else { return Ok(()) };
    // `check_data_dir` has reported shares that cannot be read.
    let newest = read_shares(config, node).ok().flatten().and_then(|mut shares| shares.pop());
    let share = newest.map(|stored| stored.share).filter(|it| it.wrap.kind() == SealKind::File);
    match (source.read(), share) {
        (Ok(key), Some(share)) => {
            let decrypted = share.decrypt_with_file_key(&key, node);
            decrypted.map(drop).map_err(|error| StartError::SealKey(format!("{source}: {error}")))
        }
        (Ok(_), None) => Ok(()),
        (Err(reason), None) if config.seal.id != SealId::File => {
            warnings.add("seal.file", format!("is not needed, and does not work: {reason}"));
            Ok(())
        }
        (Err(reason), _) => Err(StartError::SealKey(reason)),
    }
}
