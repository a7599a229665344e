//! The I/O for the seal's state machine.
//!
//! `NodeSeal` tracks this node's Shamir shares of the root keys, one for each *epoch*, and does no
//! I/O. Its methods return *effects*: instructions to write or delete a share file, to install a
//! reconstructed root key, or to wipe the decrypted keys. Callers pass the effects to this module.

use std::sync::Arc;

use conclave_api::error::{RequestError, unavailable};
use conclave_seal::SealEffect;
use tracing::{error, warn};

use crate::data_dir::error::DataDirError;
use crate::hosted::HostedDomain;

/// Applies effects in order. Files are durable on return.
///
/// # Errors
/// If a disk write fails. The caller must then not acknowledge the share.
pub(crate) fn apply_effects(
    hosted: &Arc<HostedDomain>,
    effects: Vec<SealEffect>,
) -> Result<(), DataDirError> {
    for effect in effects {
        match effect {
            SealEffect::PersistShare { epoch, bytes } => hosted.dir.put_share(epoch.0, &bytes)?,
            SealEffect::DeleteShare { epoch } => {
                // An epoch newer than the records was never committed, so wipe its root key too.
                // The root key of an older epoch stays until this node has the next root key.
                if let Ok(Some(epochs)) = hosted.share_epochs()
                    && epoch > epochs.newest().number
                {
                    hosted.credentials.remove(epoch);
                }
                hosted.dir.delete_share(epoch.0)?;
            }
            SealEffect::DropKeyring => hosted.drop_keyring(),
            SealEffect::Close => {
                warn!("this node's root key has ended, and the node lacks the next one: closing");
                hosted.drop_keyring();
                hosted.set_detail("");
            }
            SealEffect::Opened { epoch, root } => {
                // Use a task, because the caller may hold the lock on the seal.
                let hosted = Arc::clone(hosted);
                tokio::spawn(async move { hosted.install_root(epoch, root) });
            }
        }
    }
    Ok(())
}

/// Like [`apply_effects`], but logs a disk error and returns a generic error for the caller.
pub(crate) fn apply_effects_for_request(
    hosted: &Arc<HostedDomain>,
    effects: Vec<SealEffect>,
) -> Result<(), RequestError> {
    apply_effects(hosted, effects).map_err(|error| {
        error!(%error, "cannot save this node's key share: check the disk");
        unavailable("this node cannot save its key share; see the node's log, and check the disk")
    })
}
