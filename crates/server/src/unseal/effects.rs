//! Carrying out what the seal's state machine asks for.

use std::sync::Arc;

use conclave_seal::Effect;
use tracing::error;

use crate::data_dir::error::DataDirError;
use crate::error::{RequestError, unavailable};
use crate::hosted::HostedDomain;

/// Carries out effects in order. Files are durable when this returns.
///
/// # Errors
/// If the disk refused: nothing may be acknowledged then.
pub(crate) fn apply_effects(
    hosted: &Arc<HostedDomain>,
    effects: Vec<Effect>,
) -> Result<(), DataDirError> {
    for effect in effects {
        match effect {
            Effect::PersistShare { epoch, bytes } => hosted.dir.put_share(epoch.0, &bytes)?,
            Effect::DeleteShare { epoch } => {
                // The root key of an older dealing stays until this node has the next one.
                if hosted.share_epochs().is_some_and(|epochs| epoch > epochs.newest().number) {
                    hosted.credentials.remove(epoch);
                }
                hosted.dir.delete_share(epoch.0)?;
            }
            Effect::DropKeyring => hosted.drop_keyring(),
            Effect::Opened { epoch, root } => {
                // The caller may hold the seal.
                let hosted = Arc::clone(hosted);
                tokio::spawn(async move { hosted.install_root(epoch, root) });
            }
        }
    }
    Ok(())
}

/// As [`carry_out`], for a caller that answers a call.
pub(crate) fn apply_effects_for_request(
    hosted: &Arc<HostedDomain>,
    effects: Vec<Effect>,
) -> Result<(), RequestError> {
    apply_effects(hosted, effects).map_err(|error| {
        error!(%error, "a share cannot be kept");
        unavailable("this node's disk refused; its log has the reason")
    })
}
