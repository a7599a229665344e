//! Returns the leadership to the home region of the domain's placement.
//!
//! Raft elects a leader in any region, so that the loss of the home region costs no extra time. A
//! leader elsewhere then watches the voters at home, and hands over to a voter that has been
//! healthy for [`HEALTHY_MIN`]. A node that keeps crashing therefore never gets the leadership.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use conclave_store::ReadError;
use tracing::{info, warn};

use crate::admin::drain::{Candidate, is_leader, probe_voters};
use crate::findings::FindingKind;
use crate::hosted::HostedDomain;
use crate::node::domain_host::DomainHost;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const HEALTHY_MIN: Duration = Duration::from_secs(10);
/// A failed transfer stops all requests until the next election, so each failure doubles the wait,
/// up to about five minutes.
const DOUBLINGS_MAX: u32 = 5;
const JOB: &str = "return of the leader to the home region";

pub(super) async fn keep_leader_at_home(DomainHost { node, hosted }: DomainHost) {
    let mut watch = HomeWatch::default();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Ok(mut situation) = Situation::read(&hosted) else { continue };
        let mut candidates = Vec::new();
        if situation.should_hand_over() {
            candidates = probe_voters(&node, &hosted, |is_home| is_home).await;
            // A silent voter delays the probes by seconds.
            let Ok(later) = Situation::read(&hosted) else { continue };
            situation = later;
        }
        let mut failure = None;
        if let Some(target) = watch.choose(Instant::now(), situation, &candidates) {
            match hosted.replica.transfer_leader(target).await {
                Ok(()) => info!(target, "leadership transferred to the home region"),
                Err(error) => {
                    warn!(target, %error, "leadership transfer to the home region failed");
                    failure = Some(error.to_string());
                }
            }
        }
        if let Some(reason) = failure {
            watch.record_failure();
            node.findings.raise(FindingKind::JobFailing, JOB, reason);
        } else if watch.failures == 0 {
            node.findings.clear(FindingKind::JobFailing, JOB);
        }
    }
}

/// Where the leader is, as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leader {
    /// In the home region, or in a domain without a home region.
    InPlace,
    ThisNodeAway,
    /// Another node outside the home region, or no node.
    Other,
}

#[derive(Clone, Copy, Debug)]
struct Situation {
    leader: Leader,
    /// A transfer would falsify the drill's measurement, or move the leadership to a target.
    is_drill_running: bool,
    /// A transfer would interrupt the change, or move the leadership to a leaving node.
    is_changing_members: bool,
}

impl Situation {
    fn read(hosted: &HostedDomain) -> Result<Self, ReadError> {
        let status = hosted.replica.status();
        let placement = hosted.placement();
        let roster = hosted.roster()?;
        let region = status.leader.and_then(|id| roster.voter(id)).map(|it| it.region.as_str());
        let leader = match placement.as_ref().and_then(|placement| placement.home()) {
            None => Leader::InPlace,
            Some(home) if region == Some(home) => Leader::InPlace,
            Some(_) if is_leader(hosted) => Leader::ThisNodeAway,
            Some(_) => Leader::Other,
        };
        Ok(Self {
            leader,
            is_drill_running: hosted.running_drill()?.is_some(),
            is_changing_members: status.is_joint || !hosted.admissions()?.admissions.is_empty(),
        })
    }

    fn should_hand_over(self) -> bool {
        self.leader == Leader::ThisNodeAway && !self.is_drill_running && !self.is_changing_members
    }
}

/// Decides when a leader hands over, and to which voter. No I/O.
#[derive(Default)]
struct HomeWatch {
    /// The voters at home that were healthy in every round since the given time, by Raft id.
    healthy_since: BTreeMap<u64, Instant>,
    /// The failed transfers since the leader was last in place.
    failures: u32,
}

impl HomeWatch {
    /// Takes the observations of a round, and returns the Raft id of the next leader, if any.
    fn choose(&mut self, now: Instant, situation: Situation, voters: &[Candidate]) -> Option<u64> {
        if situation.leader == Leader::InPlace {
            self.failures = 0;
        }
        let earlier = std::mem::take(&mut self.healthy_since);
        if !situation.should_hand_over() {
            return None;
        }
        let wait = HEALTHY_MIN * (1 << self.failures.min(DOUBLINGS_MAX));
        let mut due = Vec::new();
        for voter in voters.iter().filter(|voter| voter.is_home && voter.is_healthy) {
            let since = earlier.get(&voter.raft_id).copied().unwrap_or(now);
            self.healthy_since.insert(voter.raft_id, since);
            // The lag varies with the load, so a high lag postpones the transfer by one round only.
            if now.duration_since(since) >= wait && voter.is_up_to_date() {
                due.push((voter.lag, voter.raft_id));
            }
        }
        due.into_iter().min().map(|(_, raft_id)| raft_id)
    }

    fn record_failure(&mut self) {
        self.failures = self.failures.saturating_add(1);
        self.healthy_since.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays a script with a letter for each round of 5 s, and returns the choice of each round.
    ///
    /// The leader is away, and voter 1 is at home: healthy (h), unhealthy (u), silent (s) or
    /// lagging (l). In the other rounds, voter 1 is healthy, but a drill runs (d), the members
    /// change (m), another node leads (o), the leader is in place (p), the transfer fails (f), or
    /// the home voter 2 has less lag (2). Voter 3 is always healthy, but never at home.
    fn play(script: &str) -> String {
        let (mut watch, mut now, mut choices) = (HomeWatch::default(), Instant::now(), Vec::new());
        for round in script.chars() {
            let leader = match round {
                'o' => Leader::Other,
                'p' => Leader::InPlace,
                _ => Leader::ThisNodeAway,
            };
            let (is_drill_running, is_changing_members) = (round == 'd', round == 'm');
            let situation = Situation { leader, is_drill_running, is_changing_members };
            let best = Candidate { raft_id: 2, lag: 0, is_home: true, is_healthy: true };
            let lag = if round == 'l' { 65 } else { 64 };
            let mut voters = vec![Candidate { raft_id: 3, is_home: false, ..best }];
            let first = Candidate { raft_id: 1, lag, is_healthy: round != 'u', ..best };
            voters.extend((round != 's').then_some(first));
            voters.extend((round == '2').then_some(best));
            let choice = watch.choose(now, situation, &voters);
            if round == 'f' {
                watch.record_failure();
            }
            choices.push(choice.map_or("-".to_owned(), |raft_id| raft_id.to_string()));
            now += Duration::from_secs(5);
        }
        choices.concat()
    }

    #[test]
    fn a_leader_hands_over_to_a_voter_at_home_that_was_healthy_for_ten_seconds() {
        for (script, expected) in [
            ("hhh", "--1"),
            ("222", "--2"),
            ("hh2", "--1"),
            ("ssss", "----"),
            ("hhuhhh", "-----1"),
            ("hhshhshh", "--------"),
            ("hllh", "---1"),
            ("hhdddhhh", "-------1"),
            ("hhmmmhhh", "-------1"),
            ("hhooohhh", "-------1"),
            ("pppp", "----"),
        ] {
            assert_eq!(play(script), expected, "{script}");
        }
    }

    #[test]
    fn each_failed_transfer_doubles_the_wait_until_the_leader_is_in_place() {
        assert_eq!(play("hhfohhhhfhhhhhhhhh"), "--1-----1--------1");
        assert_eq!(play("hhfphhh"), "--1---1");
    }
}
