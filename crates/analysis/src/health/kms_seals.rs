//! Whether the nodes with the seal `kms` are independent of each other, and can open again.

use std::collections::{BTreeMap, BTreeSet};

use conclave_proto::v1::{KmsSealStatus, NodeStatus, StatusResponse};
use conclave_seal::kms::KmsKeyArn;

use super::code::Code;
use super::problem::Problem;

pub(super) fn check_kms_seals(status: &StatusResponse) -> Vec<Problem> {
    let mut problems = Vec::new();
    // The replicas of a multi-region key have different ARNs, but the same material.
    let key_id = |seal: &KmsSealStatus| {
        seal.key_arn.parse::<KmsKeyArn>().iter().map(|arn| arn.key_id().into()).collect()
    };
    for nodes in find_sharers(status, key_id) {
        let message = format!("{nodes} use the same KMS key, so one key opens several shares");
        let next = "give each node its own key, with `conclave operator change-seal`. Then run `conclave operator rotate-root`";
        problems.push(Problem::warning(Code::KmsKeyShared, &nodes, message, next));
    }
    for nodes in find_sharers(status, |seal| seal.credential_ids.clone()) {
        let message =
            format!("{nodes} use the same KMS credentials, so one theft opens several shares");
        let next = "give each node its own principal or role, which may use only the node's key";
        problems.push(Problem::warning(Code::KmsCredentialsShared, &nodes, message, next));
    }
    for (id, _) in seals(status).filter(|(_, seal)| seal.needs_own_domain) {
        let message = format!("{id} is sealed by a domain that needs this domain to open");
        let next = "change the seals of one of the domains. If both stop, neither opens without `conclave operator recover`";
        problems.push(Problem::warning(Code::KmsSealCircle, id, message, next));
    }
    for (id, _) in seals(status).filter(|(_, seal)| seal.credentials_on_data_disk) {
        let message = format!("the KMS credentials of {id} are on the disk with the node's share");
        let next = "move the credentials to a tmpfs, a systemd credential or a mounted secret, and replace them";
        problems.push(Problem::warning(Code::KmsCredentialsOnDataDisk, id, message, next));
    }
    problems
}

/// The problem of a node whose KMS has failed its last check.
pub(super) fn kms_failure(node: &NodeStatus, since: &str) -> Problem {
    let id = &node.id;
    let mut message = format!("the KMS of {id} does not unwrap the node's share, since {since}");
    if let Some(seal) = node.kms_seal.as_ref().filter(|seal| !seal.problem.is_empty()) {
        message += &format!(": {}", seal.problem);
    }
    let next = "keep the node running, and repair the KMS, the credentials or the network. If the key is lost, replace the node; see docs/guides/auto-unseal.md";
    Problem::failure(Code::KmsFailed, id, message, next)
}

fn seals(status: &StatusResponse) -> impl Iterator<Item = (&str, &KmsSealStatus)> {
    status.nodes.iter().filter_map(|node| Some((node.id.as_str(), node.kms_seal.as_ref()?)))
}

/// Each group of nodes with a common value, as a list of names.
fn find_sharers(
    status: &StatusResponse,
    values: impl Fn(&KmsSealStatus) -> Vec<Vec<u8>>,
) -> BTreeSet<String> {
    let mut users: BTreeMap<Vec<u8>, Vec<&str>> = BTreeMap::new();
    for (id, seal) in seals(status) {
        for value in values(seal) {
            users.entry(value).or_default().push(id);
        }
    }
    users.into_values().filter(|names| names.len() > 1).map(|names| names.join(", ")).collect()
}
