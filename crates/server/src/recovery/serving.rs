//! Asks whether the group that a restore or a recovery is about to replace still serves.

use std::path::Path;
use std::sync::Arc;

use conclave_proto::peer::NodeStatusRequest;
use conclave_proto::record::Member;
use conclave_seal::{DomainId, RaftId};
use conclave_transport::call;
use futures::future::join_all;
use zeroize::Zeroizing;

use crate::peer::client::STATUS_TIMEOUT;
use crate::peer::credentials::Credentials;
use crate::peer::dialer::{Dialer, RequiredProof};
use crate::recovery::error::RecoverError;
use crate::recovery::source::SourceSummary;
use crate::recovery::target::{RecoveryOptions, Target};

/// The names of the members of `source` that claim a quorum, when the node in `config` asks them. The
/// question carries no root key and no recovery, so it changes nothing there. Silence proves nothing.
///
/// # Errors
/// If the configuration, the certificate or a share is invalid.
pub async fn find_serving_members(
    config: &Path,
    source: &SourceSummary,
    operator_shares: &[Zeroizing<String>],
    options: &RecoveryOptions,
) -> Result<Vec<String>, RecoverError> {
    let Target { name, cluster, certificates, .. } = Target::load(config, options)?;
    let credentials = Credentials::new(name);
    // The members have no record of a certificate from a backup, and accept it only with this proof.
    if certificates.active().material.identity().is_from_issuing_ca() {
        credentials.set_identity_key(source.identity_key(operator_shares)?);
    }
    let dialer = Dialer::new(certificates, cluster, Arc::new(credentials));
    let domain = DomainId(source.domain_id);
    let answers = join_all(source.voters.iter().map(|it| has_quorum(&dialer, domain, it))).await;
    let serving = source.voters.iter().zip(answers).filter(|(_, has_quorum)| *has_quorum);
    Ok(serving.map(|(member, _)| member.name.clone()).collect())
}

async fn has_quorum(dialer: &Dialer, domain: DomainId, member: &Member) -> bool {
    let to = Some((domain, RaftId(member.raft_id)));
    let Ok(mut client) = dialer.client(&member.name, &member.peer, to, RequiredProof::None) else {
        return false;
    };
    // A member refuses an id from before the last machine with this node's name.
    let request = NodeStatusRequest { requester: u64::MAX, is_survey: false };
    call(STATUS_TIMEOUT, client.node_status(request)).await.is_ok_and(|status| status.has_quorum)
}
