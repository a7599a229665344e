//! Compares the audit chain head of each node with an export.

use std::{collections::BTreeMap, time::Duration};

use conclave_audit::Hash;
use conclave_client::{Client, ClientError, Endpoint};
use conclave_proto::v1::{AuditHeadRequest, NodeStatus};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::{app::App, error::CliError, output::table};

/// Limits the delay that an unreachable node causes.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The result of requesting the chain head of one node.
#[derive(Clone, Debug)]
pub(super) struct Witness {
    node: String,
    voter: bool,
    /// `None` if the request failed.
    pub(super) head: Option<ClaimedHead>,
    /// The reason for a missing `head`.
    silence: String,
}

/// The size and hash of the chain, as reported by a node and not yet verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClaimedHead {
    pub(super) size: u64,
    hash: Hash,
}

/// Fetches the newest head of every node, or the head at `size`. Keeps the order of `nodes`.
pub(super) async fn ask(
    app: &App,
    nodes: &[NodeStatus],
    size: Option<u64>,
) -> Result<Vec<Witness>, CliError> {
    let mut asked = JoinSet::new();
    let mut witnesses = Vec::new();
    for (number, node) in nodes.iter().enumerate() {
        let mut witness = Witness {
            node: node.id.clone(),
            voter: node.role == "voter",
            head: None,
            silence: "unknown API address; the node is down or isolated".to_owned(),
        };
        if let Ok(endpoint) = node.api.parse::<Endpoint>() {
            let client = app.client_of(vec![endpoint])?.at_first().with_timeout(ANSWER_MAX);
            let name = node.id.clone();
            witness.silence = "the request was aborted".to_owned();
            asked.spawn(async move { (number, head(&client, &name, size).await) });
        }
        witnesses.push(witness);
    }
    while let Some(done) = asked.join_next().await {
        let Ok((number, answer)) = done else { continue };
        match answer {
            Ok(head) => witnesses[number].head = Some(head),
            Err(silence) => witnesses[number].silence = silence,
        }
    }
    Ok(witnesses)
}

async fn head(client: &Client, name: &str, size: Option<u64>) -> Result<ClaimedHead, String> {
    let request = AuditHeadRequest { at_size: size.is_some(), size: size.unwrap_or_default() };
    let said = client.head(request).await.map_err(|error| match error {
        ClientError::Unreachable { failures, .. } => {
            failures.into_iter().map(|failure| failure.message).collect()
        }
        error => error.to_string(),
    })?;
    if said.value.node != name {
        return Err(format!("{} answered at its address", said.value.node));
    }
    let hash = said.value.hash.as_slice().try_into().map_err(|_| "its hash is not 32 bytes")?;
    Ok(ClaimedHead { size: said.value.size, hash })
}

/// Fails unless a majority of the voters has responded. A minority can neither confirm nor export
/// the log.
pub(super) fn check_majority_answers(witnesses: &[Witness]) -> Result<(), CliError> {
    let voters = witnesses.iter().filter(|witness| witness.voter).count();
    let answering = witnesses.iter().filter(|w| w.voter && w.head.is_some()).count();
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
pub(super) struct Verdict {
    pub(super) voters: usize,
    /// The number of voters whose chain is a prefix of the export.
    pub(super) agreeing: usize,
    /// The number of entries that a majority of the voters has; 0 without a majority.
    pub(super) agreed_size: u64,
    /// The names of the nodes with a different chain.
    disagreeing: Vec<String>,
}

impl Verdict {
    /// Compares each head with the export's hash at the same size.
    pub(super) fn of(witnesses: &[Witness], hashes: &BTreeMap<u64, Hash>) -> Self {
        let agrees = |head: &ClaimedHead| hashes.get(&head.size) == Some(&head.hash);
        let mut sizes: Vec<u64> = witnesses
            .iter()
            .filter(|witness| witness.voter)
            .filter_map(|witness| witness.head.filter(agrees).map(|head| head.size))
            .collect();
        sizes.sort_unstable_by(|a, b| b.cmp(a));
        let voters = witnesses.iter().filter(|witness| witness.voter).count();
        let disagreeing = witnesses
            .iter()
            .filter(|witness| witness.head.is_some_and(|head| !agrees(&head)))
            .map(|witness| witness.node.clone())
            .collect();
        Self {
            voters,
            agreeing: sizes.len(),
            agreed_size: sizes.get(voters / 2).copied().unwrap_or_default(),
            disagreeing,
        }
    }

    pub(super) fn holds(&self) -> bool {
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
        if !self.holds() {
            return Err(CliError::NoMajority(format!(
                "only {} of {} voters confirmed the log, which is not a majority; start the others \
                 (see `conclave status`) and verify again",
                self.agreeing, self.voters
            )));
        }
        Ok(())
    }
}

impl Witness {
    pub(super) fn to_json(&self, verdict: &Verdict) -> Value {
        let agrees = self.head.map(|_| !verdict.disagreeing.contains(&self.node));
        json!({
            "id": self.node,
            "voter": self.voter,
            "size": self.head.map(|head| head.size),
            "hash": self.head.map(|head| hex::encode(head.hash)),
            "agrees": agrees,
            "detail": if self.head.is_some() { "" } else { self.silence.as_str() },
        })
    }
}

pub(super) fn to_table(witnesses: &[Witness], verdict: &Verdict) -> comfy_table::Table {
    let rows = witnesses.iter().map(|witness| {
        let (size, says) = match witness.head {
            None => ("-".to_owned(), format!("no answer: {}", witness.silence)),
            Some(head) if verdict.disagreeing.contains(&witness.node) => {
                (head.size.to_string(), "DISAGREES".to_owned())
            }
            Some(head) => (head.size.to_string(), "agrees".to_owned()),
        };
        let role = if witness.voter { "voter" } else { "non-voter" };
        [witness.node.clone(), role.to_owned(), size, says]
    });
    table(["NODE", "ROLE", "SIZE", "RESULT"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn witness(node: &str, voter: bool, head: Option<(u64, u8)>) -> Witness {
        let head = head.map(|(size, byte)| ClaimedHead { size, hash: [byte; 32] });
        Witness { node: node.to_owned(), voter, head, silence: String::new() }
    }

    /// Compares with a chain whose hash at size n consists of the byte n.
    fn verdict(witnesses: &[Witness]) -> Verdict {
        Verdict::of(witnesses, &(0..=9).map(|size| (size, [size as u8; 32])).collect())
    }

    #[test]
    fn each_node_is_held_to_its_own_size_and_a_majority_must_answer() {
        let [one, two, down] = [
            witness("n1", true, Some((9, 9))),
            witness("n2", true, Some((7, 7))),
            witness("n3", true, None),
        ];
        let all = verdict(&[one.clone(), two, down.clone()]);
        assert_eq!((all.voters, all.agreeing, all.agreed_size), (3, 2, 7));
        assert!(all.holds());

        let learner = witness("n4", false, Some((9, 9)));
        let few = verdict(&[one, down.clone(), down, learner]);
        assert!(!few.holds(), "learners make no majority");
        assert!(few.into_result().unwrap_err().to_string().contains("1 of 3 voters"));
        assert!(!verdict(&[]).holds(), "nobody is no majority");
    }

    #[test]
    fn one_node_that_disagrees_is_named_and_fails_the_log() {
        let said = [
            witness("n1", true, Some((9, 9))),
            witness("n2", true, Some((9, 9))),
            witness("n3", false, Some((5, 6))),
        ];
        let verdict = verdict(&said);
        assert!(!verdict.holds());
        assert_eq!(said[2].to_json(&verdict)["agrees"], json!(false));
        assert!(verdict.into_result().unwrap_err().to_string().starts_with("n3 holds another"));
    }

    #[test]
    fn a_size_that_the_export_does_not_reach_agrees_with_nothing() {
        assert!(!verdict(&[witness("n1", true, Some((10, 10)))]).holds());
    }
}
