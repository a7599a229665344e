//! Decides whether a standby may be promoted, from the answers of the other members. Pure.
//!
//! A *fenced* member takes no part in Raft, and stays fenced while the standby is stopped, unless
//! other members form a quorum. So if the silent members are no quorum, the old group commits
//! nothing more, and each committed entry is on the standby or on a member that has answered.
//!
//! A silent member may still have been promoted, and may acknowledge writes as a group of its own.
//! No rule can tell that from its loss, so only operators can rule it out.

use std::collections::BTreeSet;
use std::time::Duration;

use conclave_planted_bugs::Bug;

use super::rules::POLL_WINDOW;

/// How long the standby must have been stopped, and every answering member fenced. A fence lifts
/// if all voters answer within 2 s, so no earlier answer of the standby can lift a fence afterwards.
pub const QUIET_PERIOD: Duration = Duration::from_secs(5);
/// A later answer to a survey counts as silence. Between two answers that lie further apart, the
/// first member could join a quorum with the second, which then fences itself again.
pub const SURVEY_WINDOW: Duration = Duration::from_secs(2);

const _: () =
    assert!(POLL_WINDOW.as_millis() + SURVEY_WINDOW.as_millis() < QUIET_PERIOD.as_millis());

/// The end of a Raft log. The order is Raft's: two leaders can have the same term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The term of the last entry.
    pub term: u64,
    /// The Raft id of the leader that proposed the last entry.
    pub leader: u64,
    /// The index of the last entry.
    pub index: u64,
}

/// What a member has told the standby.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerReport {
    /// No answer in time.
    Silent,
    /// An answer without a proof of the root key, as from a sealed node. Counts as silent, because
    /// an attacker with the member's TLS key must neither block nor justify a promotion.
    Unproven {
        /// The claimed end of the log, if any.
        log: Option<LogPosition>,
    },
    /// The member shows the operators' signatures of a later recovery.
    Promoted,
    /// The member has proved the root key, and reports a quorum.
    Serving,
    /// The member has proved the root key, and has no quorum.
    Proven {
        /// The age of the member's fence. `None`: the member is not fenced.
        fenced: Option<Duration>,
        /// The end of the member's log.
        log: LogPosition,
    },
}

/// Another member, with its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub struct MemberAnswer {
    pub name: String,
    pub raft_id: u64,
    pub answer: PeerReport,
}

/// The terms of a promotion that may go ahead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All members have answered, so no acknowledged write is lost.
    Lossless,
    /// The silent members are no quorum, so the standby has all that the old group has committed.
    /// But one of them may have been promoted.
    LosslessUnlessPromoted {
        /// The names of the members that nobody must have promoted.
        silent: Vec<String>,
    },
    /// The silent members are a quorum. They may have later writes, and may still be serving.
    MayLoseWrites {
        /// The names of the members that must be switched off.
        silent: Vec<String>,
    },
}

/// Why a standby must not be promoted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum Obstacle {
    #[error(
        "{0} is already promoted. Keep this disk until `conclave standby lost-changes` shows nothing that you still need; then empty it, and run `conclave node add` at {0}"
    )]
    Promoted(String),
    #[error("{0} has a quorum, so the domain still serves. Start and unseal this node again")]
    Serving(String),
    #[error(
        "{0} has not been fenced for {seconds} s, so it may still join a quorum. A node fences itself 30 s after it has lost its quorum: repeat this command then",
        seconds = QUIET_PERIOD.as_secs()
    )]
    NotFenced(String),
    #[error(
        "{0} has a newer log, so promote {0} instead. First start this node again, and give it the root key with `conclave operator recover`; otherwise this node counts as silent"
    )]
    NewerLog(String),
}

/// Judges the promotion of the member `own_id`, whose log ends at `own_log`. `voter_sets` has the
/// Raft ids of each configuration that may still commit. A voter without an answer counts as silent.
///
/// # Errors
/// The most lasting obstacle.
pub fn judge(
    (own_id, own_log): (u64, LogPosition),
    members: &[MemberAnswer],
    voter_sets: &[BTreeSet<u64>],
) -> Result<Verdict, Obstacle> {
    if let Some(member) = members.iter().find(|member| member.answer == PeerReport::Promoted) {
        return Err(Obstacle::Promoted(member.name.clone()));
    }
    if let Some(member) = members.iter().find(|member| member.answer == PeerReport::Serving) {
        return Err(Obstacle::Serving(member.name.clone()));
    }
    let (mut stopped, mut silent) = (BTreeSet::from([own_id]), Vec::new());
    let (mut newest_log, mut newest, mut unfenced) = (own_log, None, None);
    for MemberAnswer { name, raft_id, answer } in members {
        let PeerReport::Proven { fenced, log } = *answer else {
            silent.push(name.clone());
            continue;
        };
        if fenced.is_none_or(|age| age < QUIET_PERIOD) {
            unfenced = unfenced.or(Some(name));
        }
        if log > newest_log {
            (newest_log, newest) = (log, Some(name));
        }
        stopped.insert(*raft_id);
    }
    if let Some(name) = newest {
        return Err(Obstacle::NewerLog(name.clone()));
    }
    if let Some(name) = unfenced {
        return Err(Obstacle::NotFenced(name.clone()));
    }
    let has_quorum =
        |voters: &BTreeSet<u64>| voters.difference(&stopped).count() * 2 > voters.len();
    if voter_sets.is_empty() || voter_sets.iter().any(has_quorum) {
        return Ok(Verdict::MayLoseWrites { silent });
    }
    // While the removal of a voter is unfinished, the standby has neither its name nor its address.
    let mut unasked: BTreeSet<_> = voter_sets.iter().flatten().collect();
    unasked.retain(|id| **id != own_id && members.iter().all(|member| member.raft_id != **id));
    silent.extend(unasked.iter().map(|id| format!("the voter with the Raft id {id}")));
    Ok(match silent.is_empty() || Bug::SilentSiteCalledLossless.is_active() {
        true => Verdict::Lossless,
        false => Verdict::LosslessUnlessPromoted { silent },
    })
}

#[cfg(test)]
mod tests {
    use super::PeerReport::{Promoted, Serving, Silent, Unproven};
    use super::*;

    const OWN: LogPosition = LogPosition { term: 3, leader: 2, index: 100 };

    fn fenced(ms: u64, log: LogPosition) -> PeerReport {
        PeerReport::Proven { fenced: Some(Duration::from_millis(ms)), log }
    }

    /// The standby has the Raft id 0, and the answers are of n1, n2 and so on.
    fn judge_with(answers: &[PeerReport], other_voters: &[&[u64]]) -> Result<Verdict, Obstacle> {
        let member = |(raft_id, answer): (u64, &PeerReport)| MemberAnswer {
            name: format!("n{raft_id}"),
            raft_id,
            answer: *answer,
        };
        let members: Vec<_> = (1..).zip(answers).map(member).collect();
        let mut voter_sets = vec![(0..=answers.len() as u64).collect()];
        voter_sets.extend(other_voters.iter().map(|ids| ids.iter().copied().collect()));
        judge((0, OWN), &members, &voter_sets)
    }

    fn lossy(silent: &[&str]) -> Result<Verdict, Obstacle> {
        Ok(Verdict::MayLoseWrites { silent: silent.iter().map(|&name| name.into()).collect() })
    }

    fn conditional(silent: &[&str]) -> Result<Verdict, Obstacle> {
        let silent = silent.iter().map(|&name| name.into()).collect();
        Ok(Verdict::LosslessUnlessPromoted { silent })
    }

    #[test]
    fn the_answers_decide_the_verdict() {
        let same = fenced(5_000, OWN);
        let later = |index| fenced(9_000, LogPosition { index, ..OWN });
        let later_term = LogPosition { term: 4, leader: 1, index: 90 };
        let later_leader = LogPosition { leader: 3, index: 90, ..OWN };
        let longer_but_older = LogPosition { term: 2, leader: 3, index: 200 };
        let unfenced = PeerReport::Proven { fenced: None, log: OWN };
        let claim = Unproven { log: Some(later_term) };
        let newer = |name: &str| Err(Obstacle::NewerLog(name.into()));
        let not_fenced = |name: &str| Err(Obstacle::NotFenced(name.into()));
        for (answers, verdict) in [
            // 2+1
            (vec![Silent, Silent], lossy(&["n1", "n2"])),
            (vec![Silent, claim], lossy(&["n1", "n2"])),
            (vec![Silent, same], conditional(&["n1"])),
            (vec![same, same], Ok(Verdict::Lossless)),
            (vec![unfenced, unfenced], not_fenced("n1")),
            (vec![later(101), Serving], Err(Obstacle::Serving("n2".into()))),
            // 2+2
            (vec![Silent, Silent, same], conditional(&["n1", "n2"])),
            (vec![Silent, claim, later(99)], conditional(&["n1", "n2"])),
            (vec![Silent, Silent, fenced(9_000, longer_but_older)], conditional(&["n1", "n2"])),
            (vec![Silent, Silent, later(101)], newer("n3")),
            (vec![Silent, Silent, fenced(9_000, later_term)], newer("n3")),
            (vec![Silent, Silent, fenced(9_000, later_leader)], newer("n3")),
            (vec![Silent, Silent, fenced(4_999, OWN)], not_fenced("n3")),
            (vec![Silent, Silent, unfenced], not_fenced("n3")),
            (vec![Silent, Silent, Unproven { log: None }], lossy(&["n1", "n2", "n3"])),
            (vec![Serving, later(101), Promoted], Err(Obstacle::Promoted("n3".into()))),
            // 3+2
            (vec![Silent, Silent, Silent, same], lossy(&["n1", "n2", "n3"])),
            (vec![Silent, Silent, same, same], conditional(&["n1", "n2"])),
            (vec![Silent, later(101), later(103), later(102)], newer("n3")),
            (vec![Silent, Silent, unfenced, later(101)], newer("n4")),
        ] {
            assert_eq!(judge_with(&answers, &[]), verdict, "{answers:?}");
        }
    }

    #[test]
    fn an_unfinished_change_of_the_voters_counts_in_both_configurations() {
        let answers = [Silent, Silent, fenced(5_000, OWN)];
        assert_eq!(judge_with(&answers, &[&[0, 1, 3]]), conditional(&["n1", "n2"]));
        assert_eq!(judge_with(&answers, &[&[0, 1, 2]]), lossy(&["n1", "n2"]));
        assert_eq!(judge_with(&answers, &[&[0, 1, 2, 3, 4]]), lossy(&["n1", "n2"]));
        let leaving = conditional(&["the voter with the Raft id 3"]);
        assert_eq!(judge_with(&[fenced(5_000, OWN); 2], &[&[0, 1, 2, 3]]), leaving);
    }
}
