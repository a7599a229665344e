//! Tests whether this node could get its share of the root key after a restart.

use conclave_proto::record::ShareCheckResult;
use conclave_seal::StoredShare;

use crate::data_dir::check_start_files;
use crate::hosted::HostedDomain;

/// A failed check, with the reason for the log and the audit entry.
pub(crate) type CheckFailure = (ShareCheckResult, String);

pub(crate) fn stored_shares(hosted: &HostedDomain) -> Vec<StoredShare> {
    let seal = hosted.seal();
    let epochs = seal.stored_epochs().into_iter();
    epochs.filter_map(|(epoch, _)| seal.stored_share(epoch).cloned()).collect()
}

/// Checks the start files, compares the share files with `shares`, their copies in memory, and
/// unwraps with the HSM or the KMS.
pub(crate) async fn check_shares(
    hosted: &HostedDomain,
    shares: &[StoredShare],
) -> Result<ShareCheckResult, CheckFailure> {
    let damaged = |reason: String| (ShareCheckResult::Damaged, reason);
    let hsm_failed = |reason: String| (ShareCheckResult::HsmFailed, reason);
    let dir = hosted.dir.clone();
    let files =
        tokio::task::spawn_blocking(move || check_start_files(&dir).and_then(|()| dir.shares()))
            .await;
    let files = files.map_err(|error| damaged(error.to_string()))?;
    let files = files.map_err(|error| damaged(error.to_string()))?;
    for stored in shares {
        let epoch = stored.share.epoch;
        let file = files.iter().find(|(number, _)| *number == epoch.0);
        let on_disk = file.and_then(|(_, bytes)| StoredShare::parse(bytes).ok());
        if on_disk.is_none_or(|on_disk| on_disk.encode() != stored.encode()) {
            return Err(damaged(format!("the file shares/{epoch} is missing or changed")));
        }
    }
    let mut result = ShareCheckResult::Intact;
    for StoredShare { share, plan, .. } in shares {
        if !share.wrap.kind().is_automatic() {
            continue;
        }
        let unwrapped = hosted.auto_seals.unwrap_as_at_start(share).await;
        let unwrapped = unwrapped.map_err(|error| hsm_failed(error.to_string()))?;
        let verified = share.verify_unwrapped(&unwrapped, &plan.dealing, hosted.raft_id());
        verified.map_err(|error| hsm_failed(error.to_string()))?;
        result = ShareCheckResult::Unwrapped;
    }
    Ok(result)
}
