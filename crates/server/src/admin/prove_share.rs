//! `conclave operator prove`: records that an operator still has a share.

use conclave_api::error::{RequestError, invalid};
use conclave_proto::v1::{ProveShareRequest, ProveShareResponse};
use conclave_seal::operator::share_proof::{self, ShareProofError};
use conclave_seal::{OperatorKeyRecord, rules};
use conclave_store::Revision;

use crate::admin::procedure::{AdminProcedure, StepError};
use crate::hosted::dealing_inputs::dealing_inputs;
use crate::hosted::restart_readiness::millis;

/// All operators and nodes write to the same record, possibly at the same moment.
const ATTEMPTS_MAX: usize = 16;

/// Verifies the proof, and commits the signed time with an audit entry.
pub(crate) async fn prove_share(
    procedure: &AdminProcedure<'_>,
    request: ProveShareRequest,
) -> Result<(ProveShareResponse, Revision), RequestError> {
    let AdminProcedure { node, hosted, caller, .. } = procedure;
    let signed = request.proof.unwrap_or_default();
    procedure.set_resources(&[&node.name]);
    for _ in 0..ATTEMPTS_MAX {
        procedure.refresh().await?;
        let (inputs, mut guards) = dealing_inputs(hosted)?;
        let (domain, now_ms) = (hosted.domain_id(), hosted.replica.own_clock_ms());
        let proof =
            share_proof::check(&signed, &caller.principal, domain, &inputs.operator, now_ms);
        // The signature is verified before the time.
        if matches!(proof, Ok(_) | Err(ShareProofError::Time)) {
            procedure.add_shares(u8::try_from(signed.operator).ok());
        }
        let proof = proof.map_err(|error| invalid(error.to_string()))?;
        let (write, guard) = hosted.edit_share_proofs(|all| share_proof::insert(all, &proof));
        guards.extend(guard);
        let parameters = [
            ("generation", proof.generation.to_string()),
            ("share", proof.share.to_string()),
            ("signedMs", proof.signed_ms.to_string()),
        ];
        match procedure.commit_result(guards, vec![write], &parameters, &[]).await {
            Ok(revision) => {
                let age_ms_max = millis(node.config.restart_readiness.proof_age_max);
                let valid_until_ms = proof.signed_ms.saturating_add(age_ms_max);
                let OperatorKeyRecord { generation, previous, .. } = inputs.operator;
                let obsolete = rules::obsolete_generation_max(generation, previous.is_some());
                let response = ProveShareResponse {
                    share: proof.share,
                    valid_until_ms,
                    generation: generation.0,
                    obsolete_generation_max: obsolete.map_or(0, |generation| generation.0),
                };
                return Ok((response, revision));
            }
            Err(StepError::Conflict) => {}
            Err(StepError::Failed(error)) => return Err(error),
        }
    }
    Err(StepError::Conflict.into())
}
