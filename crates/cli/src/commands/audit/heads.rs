//! Compares the audit chain head of each node with an export.
//!
//! Every node keeps the audit log as a hash chain. A *head* is the number of entries and the hash
//! at the end of the chain. An *export* is the whole log as sent by a single node, so `audit
//! verify` also asks every node for its head. The log is confirmed if no head differs from the
//! export, and a majority of the voters agrees.

use std::{collections::BTreeMap, time::Duration};

use conclave_audit::Hash;
use conclave_client::{Client, ClientError, Endpoint};
use conclave_proto::v1::{AuditHeadRequest, NodeStatus};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::{app::App, error::CliError, output::table};

/// Limits the delay that an unreachable node causes.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of requesting the chain head of one node.
#[derive(Clone, Debug)]
pub(super) struct NodeHead {
    node: String,
    voter: bool,
    /// `None` if the request failed.
    pub(super) head: Option<ClaimedHead>,
    /// The reason for a missing `head`.
    error: String,
}

/// The size and hash of the chain, as reported by a node and not yet verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClaimedHead {
    pub(super) size: u64,
    hash: Hash,
}

/// Fetches the newest head of every node, or the head at `size`. Keeps the order of `nodes`.
pub(super) async fn fetch_heads(
    app: &App,
    nodes: &[NodeStatus],
    size: Option<u64>,
) -> Result<Vec<NodeHead>, CliError> {
    // The status names only the API listeners.
    app.require_certificate()?;
    let mut requests = JoinSet::new();
    let mut node_heads = Vec::new();
    for (number, node) in nodes.iter().enumerate() {
        let mut node_head = NodeHead {
            node: node.id.clone(),
            voter: node.is_voter(),
            head: None,
            error: "unknown API address; the node is down or isolated".to_owned(),
        };
        if let Ok(endpoint) = node.api.parse::<Endpoint>() {
            let client =
                app.client_for(vec![endpoint])?.at_first().with_probe_timeout(HEAD_TIMEOUT);
            let name = node.id.clone();
            node_head.error = "the request was aborted".to_owned();
            requests.spawn(async move { (number, fetch_head(&client, &name, size).await) });
        }
        node_heads.push(node_head);
    }
    while let Some(done) = requests.join_next().await {
        let Ok((number, response)) = done else { continue };
        match response {
            Ok(head) => node_heads[number].head = Some(head),
            Err(error) => node_heads[number].error = error,
        }
    }
    Ok(node_heads)
}

async fn fetch_head(client: &Client, name: &str, size: Option<u64>) -> Result<ClaimedHead, String> {
    let request = AuditHeadRequest { at_size: size.is_some(), size: size.unwrap_or_default() };
    let reply = client.head(request).await.map_err(|error| match error {
        ClientError::Unreachable { failures, .. } => {
            failures.into_iter().map(|failure| failure.message).collect()
        }
        error => error.to_string(),
    })?;
    if reply.value.node != name {
        return Err(format!("{} answered at its address", reply.value.node));
    }
    let hash = reply.value.hash.as_slice().try_into().map_err(|_| "its hash is not 32 bytes")?;
    Ok(ClaimedHead { size: reply.value.size, hash })
}

/// Fails unless a majority of the voters has responded. A minority can neither confirm nor export
/// the log.
pub(super) fn check_majority_answers(node_heads: &[NodeHead]) -> Result<(), CliError> {
    let voters = node_heads.iter().filter(|node_head| node_head.voter).count();
    let answering = node_heads.iter().filter(|w| w.voter && w.head.is_some()).count();
    if answering * 2 > voters {
        return Ok(());
    }
    Err(CliError::NoMajority(format!(
        "only {answering} of {voters} voters answer, which is not a majority; start the others (see \
         `conclave status`) and verify again"
    )))
}

/// The result of comparing all heads with the export.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct HeadComparison {
    pub(super) voters: usize,
    /// The number of voters whose chain is a prefix of the export.
    pub(super) agreeing: usize,
    /// The number of entries that a majority of the voters has; 0 without a majority.
    pub(super) agreed_size: u64,
    /// The names of the nodes with a different chain.
    disagreeing: Vec<String>,
}

impl HeadComparison {
    /// Compares each head with the export's hash at the same size.
    pub(super) fn new(node_heads: &[NodeHead], hashes: &BTreeMap<u64, Hash>) -> Self {
        let (mut sizes, mut disagreeing) = (Vec::new(), Vec::new());
        for NodeHead { node, voter, head, .. } in node_heads {
            let Some(head) = head else { continue };
            if hashes.get(&head.size) != Some(&head.hash) {
                disagreeing.push(node.clone());
            } else if *voter {
                sizes.push(head.size);
            }
        }
        sizes.sort_unstable_by(|a, b| b.cmp(a));
        let voters = node_heads.iter().filter(|node_head| node_head.voter).count();
        Self {
            voters,
            agreeing: sizes.len(),
            // The sizes descend, so a majority (`voters / 2 + 1`) has at least this size.
            agreed_size: sizes.get(voters / 2).copied().unwrap_or_default(),
            disagreeing,
        }
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.disagreeing.is_empty() && self.agreeing > self.voters / 2
    }

    pub(super) fn into_result(self) -> Result<(), CliError> {
        if !self.disagreeing.is_empty() {
            return Err(CliError::Disagreement(format!(
                "{} {} another audit log than the exported log; stop each such node, keep its disk for \
                 examination, start the node with an empty data directory, and run `conclave node replace`",
                self.disagreeing.join(", "),
                if self.disagreeing.len() == 1 { "holds" } else { "hold" },
            )));
        }
        if !self.is_confirmed() {
            return Err(CliError::NoMajority(format!(
                "only {} of {} voters confirmed the log, which is not a majority; start the others \
                 (see `conclave status`) and verify again",
                self.agreeing, self.voters
            )));
        }
        Ok(())
    }
}

impl NodeHead {
    /// Drops a head among the archived entries, which no export of the cluster can confirm.
    pub(super) fn ignore_before(&mut self, first: u64) {
        if let Some(head) = self.head.take_if(|head| head.size < first) {
            self.error = format!("has only {} entries, all archived, and must catch up", head.size);
        }
    }

    pub(super) fn to_json(&self, comparison: &HeadComparison) -> Value {
        let agrees = self.head.map(|_| !comparison.disagreeing.contains(&self.node));
        json!({
            "id": self.node,
            "voter": self.voter,
            "size": self.head.map(|head| head.size),
            "hash": self.head.map(|head| hex::encode(head.hash)),
            "agrees": agrees,
            "detail": if self.head.is_some() { "" } else { self.error.as_str() },
        })
    }
}

pub(super) fn to_table(node_heads: &[NodeHead], comparison: &HeadComparison) -> comfy_table::Table {
    let rows = node_heads.iter().map(|node_head| {
        let (size, says) = match node_head.head {
            None => ("-".to_owned(), format!("no answer: {}", node_head.error)),
            Some(head) if comparison.disagreeing.contains(&node_head.node) => {
                (head.size.to_string(), "DISAGREES".to_owned())
            }
            Some(head) => (head.size.to_string(), "agrees".to_owned()),
        };
        let role = if node_head.voter { "voter" } else { "non-voter" };
        [node_head.node.clone(), role.to_owned(), size, says]
    });
    table(["NODE", "ROLE", "SIZE", "RESULT"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_head(node: &str, voter: bool, head: Option<(u64, u8)>) -> NodeHead {
        let head = head.map(|(size, byte)| ClaimedHead { size, hash: [byte; 32] });
        NodeHead { node: node.to_owned(), voter, head, error: String::new() }
    }

    /// Compares with a chain whose hash at size n consists of the byte n.
    fn comparison(node_heads: &[NodeHead]) -> HeadComparison {
        HeadComparison::new(node_heads, &(0..=9).map(|size| (size, [size as u8; 32])).collect())
    }

    #[test]
    fn each_node_is_compared_at_its_own_size_and_a_majority_must_respond() {
        let [one, two, down] = [
            node_head("n1", true, Some((9, 9))),
            node_head("n2", true, Some((7, 7))),
            node_head("n3", true, None),
        ];
        let all = comparison(&[one.clone(), two, down.clone()]);
        assert_eq!((all.voters, all.agreeing, all.agreed_size), (3, 2, 7));
        assert!(all.is_confirmed());

        let learner = node_head("n4", false, Some((9, 9)));
        let few = comparison(&[one, down.clone(), down, learner]);
        assert!(!few.is_confirmed(), "learners make no majority");
        assert!(few.into_result().unwrap_err().to_string().contains("1 of 3 voters"));
        assert!(!comparison(&[]).is_confirmed(), "nobody is no majority");
    }

    #[test]
    fn one_node_that_disagrees_is_named_and_fails_the_log() {
        let heads = [
            node_head("n1", true, Some((9, 9))),
            node_head("n2", true, Some((9, 9))),
            node_head("n3", false, Some((5, 6))),
        ];
        let comparison = comparison(&heads);
        assert!(!comparison.is_confirmed());
        assert_eq!(heads[2].to_json(&comparison)["agrees"], json!(false));
        assert!(comparison.into_result().unwrap_err().to_string().starts_with("n3 holds another"));
    }

    #[test]
    fn a_size_that_the_export_does_not_reach_agrees_with_nothing() {
        assert!(!comparison(&[node_head("n1", true, Some((10, 10)))]).is_confirmed());
    }
}
