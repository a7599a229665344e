//! `conclave backup import-keys`: adds saved key material to a running domain.
//!
//! The command opens the repository with operator shares, and encrypts the keys under this domain's
//! key. That alone proves nothing, because anybody can copy old records. So k operators sign each request.
//! Their signatures also cover whether the request is a revival, and from where.

use conclave_api::error::{RequestError, invalid, precondition};
use conclave_audit::parameters::Step;
use conclave_backup::{read_restores, write_restores};
use conclave_crypto::sha256;
use conclave_history::record_salvage;
use conclave_kms::journal::Reviver;
use conclave_proto::record::StagedKeys;
use conclave_proto::seal::ImportSavedKeys;
use conclave_proto::v1::{ImportKeysRequest, ImportKeysResponse};
use conclave_seal::approval::Action;
use conclave_store::{View, public};
use prost::Message;

use super::restore::{RestoreTally, add_staged_keys};
use crate::admin::outcome::Phase;
use crate::admin::procedure::AdminProcedure;
use crate::key_journal::RestoreOutcome;
use crate::node::domain_host::DomainHost;

/// The limit of a request. A key with its policy and its aliases can exceed that of other requests.
pub(crate) const IMPORT_BYTES_MAX: usize = 1 << 20;

pub(crate) async fn import_keys(
    procedure: &AdminProcedure<'_>,
    ImportKeysRequest { keys, approvals }: ImportKeysRequest,
) -> Result<ImportKeysResponse, RequestError> {
    let AdminProcedure { node, hosted, .. } = *procedure;
    let _admin_lock = procedure.lock_and_refresh().await?;
    let action =
        Action::ImportSavedKeys(ImportSavedKeys { keys_sha256: sha256(&[&keys]).to_vec() });
    let shares = procedure.check_approvals(&action, &approvals, 0)?;
    let staged = StagedKeys::decode(&*keys).map_err(|_| invalid("the keys cannot be decoded"))?;
    let staged = StagedKeys { only_adds: true, ..staged };
    if staged.feature_level > hosted.feature_level() {
        let level = staged.feature_level;
        return Err(precondition(format!(
            "the saved keys need feature level {level}; run `conclave upgrade finalize {level}` first"
        )));
    }
    let principal = procedure.caller.principal.clone();
    let reviver = (!staged.revived_from.is_empty()).then_some(Reviver { principal, shares });
    procedure.reach(Phase::Changed);
    let RestoreTally { outcome, skipped } =
        add_staged_keys(&DomainHost::new(node, hosted), &staged, reviver.as_ref()).await?;
    let RestoreOutcome { restored_keys, restored_stored_keys, skipped_keys, lost_aliases } =
        outcome;

    let id = public::JOURNAL_RESTORES.id;
    let guards = [(id, hosted.replica.view().guard(&id))].into();
    let restores = record_salvage(read_restores(&hosted.replica.view())?, &staged.objects, skipped);
    let writes = Vec::from_iter((!staged.objects.is_empty()).then(|| write_restores(restores)));
    let mut parameters = vec![
        Step::End.to_parameter(),
        ("restoredKeys", restored_keys.to_string()),
        ("restoredStoredKeys", restored_stored_keys.to_string()),
        ("skippedKeys", skipped.to_string()),
    ];
    parameters.extend(reviver.map(|_| ("revivedFrom", staged.revived_from)));
    procedure.commit_as_audited(guards, writes, &parameters).await?;
    Ok(ImportKeysResponse { restored_keys, restored_stored_keys, skipped_keys, lost_aliases })
}
