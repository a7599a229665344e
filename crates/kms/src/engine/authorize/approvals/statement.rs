//! The *statement*: what the approvers of a request sign.

use conclave_audit::parameters::{ROLES, is_key_version};
use conclave_crypto::sha256;
use conclave_proto::audit::{ApprovalStatement, Pair};
use conclave_store::{Kind, RecordId};
use prost::Message;

use super::demand::Demand;
use crate::engine::authorize::check::Check;
use crate::engine::authorize::subject::Subject;
use crate::engine::authorize::trust_plans;
use crate::engine::plan::DecideError;
use crate::engine::request::Request;
use crate::engine::txn_builder::TxnBuilder;
use crate::model::access::Settings;
use crate::model::action::Action;

/// The beginning of the parameters that have the SHA-256 of a requested role's policies.
pub(crate) const ROLE_POLICY_PARAMETER: &str = "PolicySha256.";

/// The id and the statement for a new approval request, and the documents that its approvers see.
pub(super) fn describe_request(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    request: &Request,
    request_digest: &[u8; 32],
    demand: &Demand<'_>,
) -> Result<(RecordId, ApprovalStatement, Vec<String>), DecideError> {
    let mut documents = demand.documents.clone();
    let mut hashes = read_given_roles(txn, &mut documents)?;
    for (name, text) in &demand.state {
        let hash = hash_parameter(name.clone(), text.as_bytes());
        if !txn.entry.parameters.contains(&hash) {
            hashes.push(hash);
        }
        if !documents.contains(text) {
            documents.push(text.clone());
        }
    }
    hashes.extend(
        request.operation().payload().map(|it| hash_parameter("PayloadSha256".to_owned(), it)),
    );
    let (id, statement) = new_statement(txn, subject, demand.checks, request_digest, hashes);
    Ok((id, statement, documents))
}

pub(super) fn lifetime_ms(settings: &Settings) -> u64 {
    u64::from(settings.info().approval_lifetime_seconds) * 1000
}

/// Reads the roles that the request gives, so a change of such a role voids the approvals. Adds the
/// policies of a temporary role to `documents`, and returns their hashes as parameters.
fn read_given_roles(
    txn: &mut TxnBuilder<'_>,
    documents: &mut Vec<String>,
) -> Result<Vec<Pair>, DecideError> {
    let names = txn.entry.parameters.iter().find(|pair| pair.name == ROLES);
    let mut hashes = Vec::new();
    for name in names.map(|pair| pair.value.clone()).unwrap_or_default().split_terminator(',') {
        let role = txn.reads.role(name)?.filter(|_| txn.entry.action == Action::RequestRole.name());
        for (name, text) in role.iter().flat_map(|role| &role.info().policies) {
            hashes.push(hash_parameter(format!("{ROLE_POLICY_PARAMETER}{name}"), text.as_bytes()));
            documents.push(text.clone());
        }
    }
    Ok(hashes)
}

fn hash_parameter(name: String, bytes: &[u8]) -> Pair {
    Pair { name, value: hex::encode(sha256(&[bytes])) }
}

fn new_statement(
    txn: &mut TxnBuilder<'_>,
    subject: &Subject,
    checks: &[Check],
    request_digest: &[u8; 32],
    hashes: Vec<Pair>,
) -> (RecordId, ApprovalStatement) {
    // The hash of a ciphertext covers its version, and an older node must derive the same id.
    let parameters = txn.entry.parameters.iter().filter(|pair| !is_key_version(pair)).cloned();
    let parameters = parameters.chain(hashes).collect();
    let mut statement = ApprovalStatement {
        domain_id: txn.keyring.domain().0.to_vec(),
        account: txn.domain.account.clone(),
        requester: subject.principal.name.clone(),
        action: txn.entry.action.clone(),
        resources: checks.iter().map(|check| check.resource.clone()).collect(),
        parameters,
        encryption_context: txn.entry.encryption_context.clone(),
        ..Default::default()
    };
    // A plain hash would let approvers and auditors guess a plaintext in the request.
    let digest = hex::encode(sha256(&[request_digest, &statement.encode_to_vec()]));
    let id = txn.keyring.name_id(Kind::Approval, &txn.domain.account, &digest);
    statement.request_mac = id.id().to_vec();
    let roles = format!("{} {}", subject.principal.rights_version, subject.role_names.join(","));
    statement.policies_digest = match trust_plans::is_plan(txn) {
        true => trust_plans::rights_digest(subject),
        false => sha256(&[&txn.reads.policies_digest(), roles.as_bytes()]).to_vec(),
    };
    statement.expires_ms = txn.now_ms + lifetime_ms(&subject.settings);
    statement.nonce = vec![0; 16];
    txn.entropy.fill(&mut statement.nonce);
    (id, statement)
}
